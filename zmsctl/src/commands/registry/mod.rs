//! The commands that read or write many entries at once: `cluster import`, `export` and `apply`.
//!
//! They write entries through `Admin`, so every rule of `add` and `set` holds for them. A plan makes the same calls on a
//! [`crate::ops::dry_run::DryRun`].

pub(crate) mod apply;
pub(crate) mod export;
mod file;

