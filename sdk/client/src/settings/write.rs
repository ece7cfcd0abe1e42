//! Extends a transaction on entries with the writes of their markers and backups.

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_core::metadata::{
    MAX_SIZE, path,
    settings::{EntrySettings, backup_path},
};

use super::is_cluster;
use crate::registry::port::{Node, Op, Registry, RegistryError};

/// Entries whose backups are prepared concurrently.
const PIPELINED: usize = 32;

/// A transaction that keeps the backups of its entries up to date.
///
/// Editing an entry takes no rights on its backup. Without them the entry is written alone, and an error is logged.
pub struct BackupWrites {
    /// The operations on the entries and on their backups.
    pub ops: Vec<Op>,
}

impl BackupWrites {
    /// Adds the backups to `ops`. May create empty nodes, which count as absent, and restrict the ACLs of backups.
    ///
    /// # Errors
    /// Fails if a request to the registry fails.
    pub async fn prepare(registry: &dyn Registry, ops: Vec<Op>) -> Result<Self, RegistryError> {
        let extended: Vec<_> = ops.into_iter().map(|op| with_backup(registry, op)).collect();
        Ok(Self { ops: stream::iter(extended).buffered(PIPELINED).try_concat().await? })
    }

    /// Drops the write of the backup at `denied`. Returns `false` if the transaction has no such write.
    pub fn skip(&mut self, denied: &str) -> bool {
        let index = self.ops.iter().position(|op| denied.starts_with(path::SETTINGS) && op.path() == denied);
        let Some(index) = index else { return false };
        self.ops.remove(index);
        report_denied(denied);
        true
    }
}

async fn with_backup(registry: &dyn Registry, mut op: Op) -> Result<Vec<Op>, RegistryError> {
    let (backup, needs_marker) = match backup_write(registry, &op).await {
        Ok(None) => (None, is_cluster(op.path())),
        Ok(backup) => (backup, true),
        Err(RegistryError::Denied { path }) => {
            report_denied(&path);
            (None, true)
        }
        Err(error) => return Err(error),
    };
    if !needs_marker {
        return Ok(vec![op]);
    }
    let version = if let Op::Set { version, .. } = op { version } else { 0 };
    if let Op::Create { path, data } | Op::Set { path, data, .. } = &mut op
        && let Some(entry) = EntrySettings::of_entry(path, data)
    {
        *data = entry.marked(version).encode();
    }
    [op].into_iter().chain(backup).map(check_size).collect()
}

/// Returns the write that makes the backup match the entry after `op`.
async fn backup_write(registry: &dyn Registry, op: &Op) -> Result<Option<Op>, RegistryError> {
    let entry_path = op.path();
    let Some(path) = backup_path(entry_path) else { return Ok(None) };
    let entry = match op {
        Op::Check { .. } => None,
        Op::Delete { .. } => {
            return Ok(registry.read(&path).await?.map(|Node { version, .. }| Op::Delete { path, version }));
        }
        Op::Create { data, .. } | Op::Set { data, .. } => EntrySettings::of_entry(entry_path, data),
    };
    let Some(entry) = entry else { return Ok(None) };
    let data = entry.encode_backup();
    if let Some(Node { version, .. }) = registry.read(&path).await? {
        registry.restrict_like(&path, entry_path).await?;
        return Ok(Some(Op::Set { path, data, version }));
    }
    if entry.values().is_empty() {
        return Ok(None);
    }
    if registry.read(parent(&path)).await?.is_none() {
        ensure(registry, path::SETTINGS, parent(path::SETTINGS)).await?;
        ensure(registry, parent(&path), parent(entry_path)).await?;
    }
    // A new entry and its backup both get the ACL of this connection.
    let is_new = matches!(op, Op::Create { .. });
    if !is_new {
        ensure(registry, &path, entry_path).await?;
    }
    // The write may fill an empty node that another client has created.
    registry.restrict_like(&path, entry_path).await?;
    Ok(Some(if is_new { Op::Create { path, data } } else { Op::Set { path, data, version: 0 } }))
}

async fn ensure(registry: &dyn Registry, path: &str, model: &str) -> Result<(), RegistryError> {
    match registry.create_like(path, model).await {
        Err(RegistryError::Exists { .. }) => Ok(()),
        // ZooKeeper checks the parent's ACL before it looks for the node.
        Err(RegistryError::Denied { .. }) if registry.read(path).await?.is_some() => Ok(()),
        result => result,
    }
}

/// Refuses data that the marker, or JSON's escapes, have made too large for readers.
fn check_size(op: Op) -> Result<Op, RegistryError> {
    match &op {
        Op::Create { path, data } | Op::Set { path, data, .. } if data.len() > MAX_SIZE => {
            let reason = format!("{path}: {} bytes, more than the {MAX_SIZE} accepted", data.len());
            Err(RegistryError::Invalid { reason })
        }
        _ => Ok(op),
    }
}

fn report_denied(path: &str) {
    tracing::error!(
        path,
        "no permission to update the backup of the settings or its ACL, so the ZMS console can undo this change; \
         run `zmsctl settings sync` with an identity that has it"
    );
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(parent, _)| parent)
}
