//! Applies the backup to an entry that the console has rewritten.

use zms_core::metadata::{
    ChangeId, MetaError,
    settings::{EntrySettings, backup_path},
};

use super::is_cluster;
use crate::registry::port::{Node, Registry, RegistryError};

/// Why the settings of an entry are unknown.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The registry could not be read.
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// Treat the entry as unreadable.
    #[error(transparent)]
    Unreadable(#[from] MetaError),
}

/// The backup of an entry.
#[derive(Debug)]
pub enum Backup {
    /// The entry has no backup.
    Absent,
    /// The backup belongs to the entry.
    Valid {
        /// The settings that it holds.
        settings: EntrySettings,
        /// The backup's last change.
        changed: ChangeId,
    },
    /// It was not written together with this entry, typically because the entry was deleted and created again.
    Orphaned(EntrySettings),
    /// It is malformed, but was created after the entry's last write, so the entry does not depend on it.
    Ignored(MetaError),
}

/// An entry with the settings that the console erased.
pub struct RestoredEntry {
    /// The entry, with the erased settings added.
    pub node: Node,
    /// The keys that came from the backup.
    pub erased: Vec<String>,
    /// The entry as the registry has it.
    pub(super) stored: Node,
    /// `Absent` also if the entry did not need it.
    pub(super) backup: Backup,
}

impl RestoredEntry {
    pub(super) fn unchanged(node: Node) -> Self {
        Self { stored: node.clone(), node, erased: Vec::new(), backup: Backup::Absent }
    }

    /// See [`Backup::shows_downgrade`].
    pub fn is_downgraded(&self, path: &str) -> bool {
        matches!(self.backup, Backup::Orphaned(_))
            && EntrySettings::of_entry(path, &self.stored.data)
                .is_some_and(|it| self.backup.shows_downgrade(&it))
    }
}

/// Completes the `node` that was read at `path`. Makes no request unless it is an entry that the console may have
/// written. If the entry changes meanwhile, the result may be its later state.
///
/// # Errors
/// [`ReadError`] if the entry depends on a backup that cannot be read.
pub async fn restore(
    registry: &dyn Registry,
    path: &str,
    mut node: Node,
) -> Result<RestoredEntry, ReadError> {
    loop {
        let Some(entry) = EntrySettings::of_entry(path, &node.data).filter(EntrySettings::may_be_rewritten)
        else {
            return Ok(RestoredEntry::unchanged(node));
        };
        let backup = read_backup(registry, path, &node, &entry).await?;
        let mut result = RestoredEntry { backup, ..RestoredEntry::unchanged(node) };
        match &result.backup {
            Backup::Absent => {}
            Backup::Valid { settings, .. } => {
                let restored = entry.restored_from(settings).marked(result.node.version);
                (result.erased, result.node.data) = (restored.differences(&entry), restored.encode());
            }
            Backup::Orphaned(_) | Backup::Ignored(_) => {
                // A writer may have replaced both nodes between the two reads.
                if let Some(later) = registry.read(path).await?.filter(|it| it.changed > result.node.changed)
                {
                    node = later;
                    continue;
                }
                // A migration writes topics and groups back as it read them. Without the marker, that write would pass
                // for a rewrite by the console and make the backup apply.
                if !is_cluster(path) {
                    result.node.data = entry.marked(result.node.version).encode();
                }
            }
        }
        return Ok(result);
    }
}

/// Reads the backup of `entry`, which was parsed from `node`.
///
/// # Errors
/// [`ReadError`] if the backup cannot be read.
pub async fn read_backup(
    registry: &dyn Registry,
    path: &str,
    node: &Node,
    entry: &EntrySettings,
) -> Result<Backup, ReadError> {
    let unreadable = |error: &dyn std::error::Error| MetaError::SettingsLost {
        path: path.to_owned(),
        reason: format!("the backup of its settings cannot be read ({error})"),
    };
    let Some(backup_path) = backup_path(path) else { return Ok(Backup::Absent) };
    let backup = match registry.read(&backup_path).await {
        Ok(Some(backup)) => backup,
        Ok(None) => return Ok(Backup::Absent),
        Err(error @ RegistryError::Denied { .. }) => return Err(unreadable(&error).into()),
        Err(error) => return Err(error.into()),
    };
    let is_recreated = match registry.created(path).await? {
        Some(created) => created > backup.changed,
        None => node.version == 0 && node.changed > backup.changed,
    };
    // A rewrite follows the backup. The right to create a backup later must not amount to the right to edit the entry.
    let is_later = entry.may_be_rewritten() && backup.changed > node.changed;
    match entry.parse_backup(&backup_path, &backup.data) {
        Ok(Some(settings)) if is_recreated || is_later => Ok(Backup::Orphaned(settings)),
        Ok(Some(settings)) => Ok(Backup::Valid { settings, changed: backup.changed }),
        Err(error) if !is_recreated => {
            // A backup that was only damaged later may have held settings that the console erased.
            let is_created_later = is_later
                && registry.created(&backup_path).await?.map_or(backup.version == 0, |it| it > node.changed);
            let error = unreadable(&error);
            if is_created_later { Ok(Backup::Ignored(error)) } else { Err(error.into()) }
        }
        Ok(None) | Err(_) => Ok(Backup::Absent),
    }
}

impl Backup {
    /// Whether the console has created `entry` without a `security.protocol` in place of a secured cluster.
    pub fn shows_downgrade(&self, entry: &EntrySettings) -> bool {
        matches!(self, Self::Orphaned(earlier) if entry.has_lost_security(earlier, 0))
    }
}
