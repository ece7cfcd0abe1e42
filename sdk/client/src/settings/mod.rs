//! Keeps the settings of entries across rewrites by ZMS's console. [`zms_core::metadata::settings`] describes the scheme.
//!
//! Every reader of settings passes the entry's node through [`restore`], or through a [`SecurityGuard`] if it keeps
//! connections. The result is the entry as it would be without the rewrite, so writing it back restores the settings.
//! A backup changes only in a transaction that also writes its entry, and therefore needs no watch.

mod guard;
mod read;
mod write;

pub use guard::SecurityGuard;
pub use read::{Backup, ReadError, RestoredEntry, read_backup, restore};
pub use write::BackupWrites;

/// Whether `path` is the entry of a cluster.
pub fn is_cluster(path: &str) -> bool {
    path.rsplit_once('/').is_some_and(|(parent, _)| parent == zms_core::metadata::path::CLUSTERS)
}
