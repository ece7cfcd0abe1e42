//! Records which copies of a topic are ours. Not part of the public API.

use zms_core::{
    metadata::{
        name::{ClusterName, TopicName},
        path,
    },
    migration::{Blocker, Check, CopyNote, Record},
};

use super::{error::MigrationError, migrator::Migrator, preflight::TARGET_OWNER};
use crate::{engine::FailureKind, registry::port::RegistryError};

impl Migrator {
    /// Records that the topic on `cluster` is ours. On brokers without topic ids, the note also covers a
    /// later topic of that name, until a retirement replaces it.
    #[doc(hidden)]
    pub async fn adopt(&self, topic: &TopicName, cluster: &ClusterName) -> Result<(), MigrationError> {
        let name = topic.clone();
        let id =
            self.shared.clusters.inspect(cluster, move |brokers, timeout| brokers.topic_id(&name, timeout));
        let id = match id.await {
            Ok(id) => id,
            Err(error) if error.kind == FailureKind::Unsuited => None,
            Err(error) => {
                let detail = format!("cannot read the id of the topic on {cluster}: {error}");
                let check = Check::block(TARGET_OWNER, detail, "fix the cause, and run the command again");
                return Err(MigrationError::Refused(vec![Blocker::Check(Box::new(check))]));
            }
        };
        self.note_copy(topic, cluster, &CopyNote::Adopted(id)).await
    }

    /// Stores a note in the topic's record. Fails while a migration runs, whose coordinator owns the record.
    #[doc(hidden)]
    pub async fn note_copy(
        &self,
        topic: &TopicName,
        cluster: &ClusterName,
        note: &CopyNote,
    ) -> Result<(), MigrationError> {
        let registry = &self.shared.registry;
        let path = path::migration(topic);
        loop {
            let stored = registry.read(&path).await?;
            let mut record = stored
                .as_ref()
                .map_or(Ok(None), |stored| Record::parse(&path, &stored.data))?
                .unwrap_or_default();
            if record.copy_note(cluster).as_ref() == Some(note) {
                return Ok(());
            }
            if record.is_running() {
                let running = Blocker::AnotherMove { phase: record.phase.to_string(), id: record.id };
                return Err(MigrationError::Refused(vec![running]));
            }
            record.set_copy_note(cluster, Some(note));
            let written = match stored {
                Some(stored) => registry.set(&path, record.encode(), stored.version).await.map(drop),
                None => registry.create(&path, record.encode()).await,
            };
            if !matches!(written, Err(RegistryError::Conflict { .. } | RegistryError::Exists { .. })) {
                return Ok(written?);
            }
        }
    }
}
