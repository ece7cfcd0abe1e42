//! The state of a running migration, as `inspect()` and `health()` report it.

use std::sync::Arc;

use zms_core::{consumer::commit_metadata::StartTag, metadata::name::ClusterName};

use super::{context::SubscriptionContext, inspect::inspect};
use crate::consumer::{
    partition::assigned::AssignedPartitions,
    status::inspection::{MigrationView, MigrationWait, SecondaryView},
};

/// The running migration and the subscription's secondary client, as the poll loop last published them.
#[derive(Clone, Default)]
pub(crate) struct MigrationStatus {
    /// The view lacks the state of the clients, which is added on each inspection.
    pub(crate) migration: Option<(MigrationView, Awaited)>,
    pub(crate) secondary: Option<Arc<SubscriptionContext>>,
}

/// The work that a migration expects from the subscription.
#[derive(Clone)]
pub(crate) enum Awaited {
    Nothing,
    /// Joining the target, and committing start offsets with this tag.
    Start(Option<StartTag>),
    /// Consuming a cluster up to these offsets.
    Offsets(ClusterName, Vec<i64>),
}

impl MigrationStatus {
    pub(super) fn view(&self, primary: Option<&AssignedPartitions>) -> Option<MigrationView> {
        let (view, awaited) = self.migration.as_ref()?;
        let beside = self.secondary.as_ref().map(|secondary| {
            let seen = inspect(secondary);
            SecondaryView { cluster: seen.cluster, failure: seen.failure, partitions: seen.partitions }
        });
        let secondary = self.secondary.as_ref().and_then(|secondary| secondary.view().assigned.clone());
        let on = |cluster: &ClusterName| {
            primary.into_iter().chain(secondary.as_deref()).find(|it| it.origin.cluster == *cluster)
        };
        let waits_for = match awaited {
            Awaited::Nothing => MigrationWait::Nothing,
            Awaited::Start(tag) => {
                let is_ready =
                    on(&view.to).zip(tag.as_ref()).is_some_and(|(client, tag)| client.has_started(tag));
                if is_ready { MigrationWait::Nothing } else { MigrationWait::Target }
            }
            Awaited::Offsets(cluster, offsets) => {
                let partitions = on(cluster).map_or_default(|client| client.drain_lag(offsets));
                if partitions.is_empty() {
                    MigrationWait::Nothing
                } else {
                    MigrationWait::Messages { partitions }
                }
            }
        };
        Some(MigrationView { waits_for, beside, ..view.clone() })
    }

    /// Returns the secondary's cluster and failure, if it has one.
    pub(super) fn failure(&self) -> Option<(ClusterName, String)> {
        let secondary = self.secondary.as_ref()?.view();
        Some((secondary.cluster.clone(), secondary.failure.clone()?))
    }
}
