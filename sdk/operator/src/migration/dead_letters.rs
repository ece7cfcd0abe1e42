//! Keeps the letters readable that a migration leaves in the former copy of a dead-letter topic.
//!
//! A seal rejects reads, so it would hide them. Such a copy needs no fence either, because `zmsctl dlq` finds
//! a late letter on any cluster.

use zms_core::{
    metadata::name::TopicName,
    migration::{BrokerQuery, BrokerResponse},
};

use super::{error::MigrationError, groups::Binding, migrator::Migrator};
use crate::consumer::DEAD_LETTER_PREFIX;

impl Migrator {
    /// Reopens the copy that a finished migration has sealed, if it may hold dead letters.
    pub(super) async fn unseal_dead_letters(&self, topic: &TopicName) -> Result<(), MigrationError> {
        let record = self.record(topic).await?.map(|record| record.value);
        let Some(record) = record.filter(|record| !record.is_running()) else { return Ok(()) };
        for cluster in record.from.iter().chain(&record.to) {
            let is_sealed = record.write_fence(cluster).is_some_and(|fence| fence.seal.is_some());
            if !is_sealed || !self.is_dead_letter_topic(topic).await? {
                continue;
            }
            let has_records = match self.shared.clusters.answer(topic, BrokerQuery::ends(cluster)).await {
                BrokerResponse::Ends(ends) => ends.iter().any(|ends| ends.start < ends.high),
                // The migration may have been finished without this cluster. A reader of the copy gets an
                // error with the remedy.
                _ => false,
            };
            if has_records {
                self.reopen(topic, cluster).await?;
            }
        }
        Ok(())
    }

    async fn is_dead_letter_topic(&self, topic: &TopicName) -> Result<bool, MigrationError> {
        let default_of = topic.as_str().strip_prefix(DEAD_LETTER_PREFIX);
        Ok(self.shared.groups.read().await?.values().any(|binding| match binding {
            Binding::To(group, _, linked) => {
                linked.as_ref() == Some(topic) || default_of == Some(group.as_str())
            }
            Binding::Empty | Binding::Unreadable { .. } => false,
        }))
    }
}
