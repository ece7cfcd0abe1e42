//! What can be seen of a move.

use std::sync::Arc;

use zms_core::{
    metadata::name::ClusterName,
    migration::{ActiveMigration, Phase},
};

use super::context::Context;
use crate::consumer::{
    partition::assigned::AssignedPartitions,
    status::inspection::{MigrationView, MigrationWait, SecondaryView},
};

/// A move that is under way, and the second client that a subscription has for it.
#[derive(Clone, Default)]
pub(crate) struct MigrationStatus {
    pub(crate) moving: Option<Arc<ActiveMigration>>,
    pub(crate) beside: Option<Arc<Context>>,
}

impl MigrationStatus {
    pub(super) fn view(&self, home: Option<&AssignedPartitions>) -> Option<MigrationView> {
        let moving = self.moving.as_ref().filter(|moving| moving.record.value.is_running())?;
        let record = &moving.record.value;
        let beside = self.beside.as_ref().map(|beside| {
            let seen = beside.inspect();
            SecondaryView { cluster: seen.cluster, failure: seen.failure, partitions: seen.partitions }
        });
        let there = self.beside.as_ref().and_then(|beside| beside.view().assigned.clone());
        Some(MigrationView {
            id: record.id.clone(),
            phase: record.phase.to_string(),
            from: record.from.clone()?,
            to: record.to.clone()?,
            waits_for: waits_for(moving, [home, there.as_deref()]),
            beside,
        })
    }

    /// Why the second client does not work, if it does not.
    pub(super) fn failure(&self) -> Option<(ClusterName, String)> {
        let beside = self.beside.as_ref()?.view();
        Some((beside.cluster.clone(), beside.failure.clone()?))
    }
}

fn waits_for(moving: &ActiveMigration, clients: [Option<&AssignedPartitions>; 2]) -> MigrationWait {
    let (record, marks) = (&moving.record.value, moving.current_marks());
    let on = |cluster: &Option<ClusterName>| {
        clients.into_iter().flatten().find(|client| Some(&client.origin.cluster) == cluster.as_ref())
    };
    let behind = |cluster, marks: Option<&Vec<i64>>| {
        let partitions =
            on(cluster).zip(marks).map(|(client, marks)| client.drain_lag(marks)).unwrap_or_default();
        if partitions.is_empty() { MigrationWait::Nothing } else { MigrationWait::Messages { partitions } }
    };
    match record.phase {
        Phase::Prepare | Phase::Fence => {
            let is_ready =
                on(&record.to).zip(record.tag()).is_some_and(|(there, tag)| there.has_started(&tag));
            if is_ready { MigrationWait::Nothing } else { MigrationWait::Target }
        }
        Phase::Drain => behind(&record.from, marks.map(|marks| &marks.drain_to)),
        Phase::Closing => behind(&record.tail, marks.map(|marks| &marks.final_to)),
        _ => MigrationWait::Nothing,
    }
}
