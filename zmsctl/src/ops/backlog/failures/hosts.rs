//! Finds the clusters that are known to have hosted a topic.

use std::collections::BTreeSet;

use zms_core::migration::Record;
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::admin::AdminError;

use crate::{context::Context, error::CommandError, ops::backlog::stranded::clusters_of};

/// A topic's clusters according to the registry. A manual switch is not recorded, so others can have
/// records too.
pub(crate) struct Hosts {
    /// `None` if the topic is not registered.
    pub(crate) current: Option<ClusterName>,
    /// The clusters of the entry and of the running migration.
    pub(super) active: BTreeSet<ClusterName>,
    /// Those, and the clusters of past migrations.
    pub(crate) all: BTreeSet<ClusterName>,
    /// The running migration.
    pub(super) migration: Option<Record>,
}

impl Hosts {
    pub(crate) async fn read(context: &Context, topic: &TopicName) -> Result<Self, CommandError> {
        let admin = context.admin().await?;
        let entry = match admin.topic(topic).await {
            Err(AdminError::Missing { .. }) => None,
            entry => Some(entry?),
        };
        let migration = admin.migration(topic).await?.filter(Record::is_running);
        let mut active = BTreeSet::new();
        active.extend(entry.iter().flat_map(|entry| clusters_of(&entry.cluster, entry.gate.as_ref())));
        active.extend(migration.iter().flat_map(|record| [record.from.clone(), record.to.clone()]).flatten());
        let past = context.migration_history(topic).await?.moves.into_iter().flat_map(|it| [it.from, it.to]);
        let all = past.chain(active.iter().cloned()).collect();
        Ok(Self { current: entry.map(|entry| entry.cluster), active, all, migration })
    }

    /// Returns the target of a running history copy. Until the cutover it has only copies, and the last of
    /// them are uncommitted.
    pub(crate) fn copy_target(&self) -> Option<&ClusterName> {
        self.migration.as_ref().filter(|record| record.is_copying())?.to.as_ref()
    }
}
