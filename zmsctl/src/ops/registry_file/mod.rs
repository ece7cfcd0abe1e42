//! Exports the registry as a file, and applies such a file.

pub(crate) mod apply;
pub(crate) mod export;
pub(crate) mod file;
