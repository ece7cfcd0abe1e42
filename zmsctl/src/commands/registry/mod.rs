//! The commands that read or write many entries at once: `cluster import`, `export` and `apply`.
//!
//! They write entries through `Admin`, so every rule of `add` and `set` holds for them. A plan makes the same calls on a
//! [`dry_run::DryRun`].

pub(crate) mod apply;
pub(crate) mod brokers;
pub(crate) mod dry_run;
pub(crate) mod export;
mod file;
pub(crate) mod import;
pub(crate) mod migration;
pub(crate) mod problem;
pub(crate) mod snapshot;

/// The number of entries that are read, checked or written at a time.
pub(crate) const CONCURRENCY: usize = 32;
