//! Finds and fixes entries whose settings differ from their backup.

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_core::metadata::{ClusterMeta, GroupMeta, TopicMeta, name::TopicName, settings::EntrySettings};
use zms_sdk_client::{
    registry::port::{Op, RegistryError},
    settings::{self, Backup, ReadError},
};

use super::{
    Admin,
    error::AdminError,
    store::{ATTEMPTS, CONCURRENT_READS, EntryKind, migration_running},
};

/// An entry whose settings ZMS's console has erased, or could erase permanently.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnsyncedEntry {
    /// `cluster`, `topic` or `group`.
    pub kind: &'static str,
    /// The name of the entry.
    pub name: String,
    /// How the entry and its backup differ.
    pub state: BackupState,
    /// The keys concerned, as `.properties` text spells them.
    pub keys: Vec<String>,
    path: String,
}

/// How an entry differs from the backup of its settings.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum BackupState {
    /// The entry has settings and no backup.
    Missing,
    /// A tool that writes no backups has changed the settings.
    Outdated,
    /// The console has erased settings. Clients take them from the backup.
    Erased,
    /// The backup belongs to an earlier entry of this name and is ignored.
    Orphaned,
    /// The console has replaced a secured cluster with one without `security.protocol`. Clients refuse plaintext.
    Downgraded,
    /// The entry or its backup cannot be read, for this reason.
    Unreadable(String),
}

impl Admin {
    /// Lists the entries whose settings differ from their backup.
    ///
    /// # Errors
    /// [`AdminError::Registry`].
    pub async fn unsynced_settings(&self) -> Result<Vec<UnsyncedEntry>, AdminError> {
        let mut entries = self.unsynced::<ClusterMeta>().await?;
        entries.extend(self.unsynced::<TopicMeta>().await?);
        entries.extend(self.unsynced::<GroupMeta>().await?);
        Ok(entries)
    }

    /// Writes erased settings back to an entry, updates its backup, and verifies that both agree.
    ///
    /// # Errors
    /// [`AdminError::Unreadable`] if erased settings cannot be recovered; [`AdminError::Invalid`] for
    /// [`BackupState::Downgraded`], and if the backup cannot be written; [`AdminError::Moving`] for a topic whose
    /// migration has not reached the cutover, because the write could abort it.
    pub async fn sync_settings(&self, entry: &UnsyncedEntry) -> Result<(), AdminError> {
        let UnsyncedEntry { kind, name, path, .. } = entry;
        let registry = &*self.store.registry;
        let refused = |reason| AdminError::invalid(&format!("{kind} {name}"), reason);
        for _ in 0..ATTEMPTS {
            let Some(node) = registry.read(path).await? else { return Ok(()) };
            match self.backup_state(path).await? {
                None => return Ok(()),
                Some((BackupState::Downgraded, _)) => {
                    return Err(refused("it replaces a secured cluster; set its security.protocol first"));
                }
                Some(_) => {}
            }
            if *kind == TopicMeta::LABEL
                && let Ok(topic) = TopicName::new(name)
                && let Some(record) = self.store.abortable_migration(&topic).await?
            {
                return Err(migration_running(&topic, &record));
            }
            let version = node.version;
            let data = settings::restore(registry, path, node).await?.node.data;
            if self.store.commit(vec![Op::Set { path: path.clone(), data, version }]).await? {
                return match self.backup_state(path).await? {
                    None => Ok(()),
                    Some(_) => Err(refused("the backup still differs; check the ACLs below /zms/settings")),
                };
            }
        }
        Err(AdminError::Contended { what: kind, name: name.clone(), attempts: ATTEMPTS })
    }

    async fn unsynced<K: EntryKind>(&self) -> Result<Vec<UnsyncedEntry>, RegistryError> {
        let names = self.store.registry.children(K::ROOT).await?.unwrap_or_default();
        let entries = stream::iter(names).map(|name| async move {
            let path = K::path(&name);
            let state = self.backup_state(&path).await?;
            Ok(state.map(|(state, keys)| UnsyncedEntry { kind: K::LABEL, name, state, keys, path }))
        });
        entries
            .buffered(CONCURRENT_READS)
            .try_filter_map(|entry| std::future::ready(Ok(entry)))
            .try_collect()
            .await
    }

    /// Returns how an entry differs from its backup, and in which keys.
    async fn backup_state(&self, path: &str) -> Result<Option<(BackupState, Vec<String>)>, RegistryError> {
        let unreadable = |reason| Ok(Some((BackupState::Unreadable(reason), Vec::new())));
        let registry = &*self.store.registry;
        let node = match registry.read(path).await {
            Err(error @ RegistryError::Denied { .. }) => return unreadable(error.to_string()),
            node => node?,
        };
        let Some(node) = node else { return Ok(None) };
        let Some(entry) = EntrySettings::of_entry(path, &node.data) else { return Ok(None) };
        match settings::read_backup(registry, path, &node, &entry).await {
            Ok(Backup::Ignored(error)) | Err(ReadError::Unreadable(error)) => unreadable(error.to_string()),
            Ok(backup) => Ok(Some(compare(&entry, &backup)).filter(|(_, keys)| !keys.is_empty())),
            Err(ReadError::Registry(error)) => Err(error),
        }
    }
}

fn compare(entry: &EntrySettings, backup: &Backup) -> (BackupState, Vec<String>) {
    let keys = |settings: &EntrySettings| settings.values().into_keys().collect();
    match backup {
        Backup::Orphaned(earlier) if backup.shows_downgrade(entry) => {
            (BackupState::Downgraded, keys(earlier))
        }
        Backup::Orphaned(earlier) if entry.values().is_empty() => (BackupState::Orphaned, keys(earlier)),
        Backup::Absent | Backup::Orphaned(_) | Backup::Ignored(_) => (BackupState::Missing, keys(entry)),
        Backup::Valid { settings, .. } => {
            let erased = entry.restored_from(settings).differences(entry);
            if entry.may_be_rewritten() && !erased.is_empty() {
                (BackupState::Erased, erased)
            } else {
                (BackupState::Outdated, entry.differences(settings))
            }
        }
    }
}

impl From<ReadError> for AdminError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Registry(error) => error.into(),
            ReadError::Unreadable(error) => error.into(),
        }
    }
}
