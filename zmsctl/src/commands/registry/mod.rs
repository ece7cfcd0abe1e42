//! The commands that read and write the registry as a file: `export` and `apply`.

pub(crate) mod apply;
pub(crate) mod export;
