//! The commands that read and write the registry as a file: `export` and `apply`.
//!
//! `apply` writes entries through `Admin`, so every rule of `add` and `set` holds for it. A plan makes the same
//! calls on a [`crate::ops::dry_run::DryRun`].

pub(crate) mod apply;
pub(crate) mod export;
mod file;
