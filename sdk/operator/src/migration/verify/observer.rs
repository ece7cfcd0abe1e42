//! Stores which groups have consumers before the cutover, and which of them reach the target.

use dashmap::{DashMap, DashSet};
use futures_util::future::join_all;
use tokio::time::Instant;
use zms_core::{
    metadata::{
        name::{GroupName, TopicName},
        path,
    },
    migration::{GroupRecord, GroupState, NodeState, ObservedConsumers, ObservedState, Phase, Versioned},
    text::escaped,
};

use super::{
    Migration, POLL_INTERVAL,
    consumers::{describe_member, describe_registration},
};
use crate::migration::shared::Shared;

/// Keeps its observations in the group records, where they survive the coordinator.
#[derive(Default)]
pub(in crate::migration) struct ConsumerObserver {
    /// The groups for which the source has reported no members.
    empty: DashSet<GroupName>,
    /// When each group's resume offsets last changed.
    offsets_changed: DashMap<GroupName, Instant>,
    source_is_dead: bool,
}

impl ConsumerObserver {
    pub(in crate::migration) fn new(source_is_dead: bool) -> Self {
        Self { source_is_dead, ..Self::default() }
    }

    /// Observes a running migration, except in the phases in which clients wait for the coordinator.
    pub(in crate::migration) async fn observe(
        &mut self,
        shared: &Shared,
        topic: &TopicName,
        state: &mut ObservedState,
    ) {
        let phase = state.migration().map(|record| &record.phase);
        if matches!(phase, Some(Phase::Init | Phase::Prepare | Phase::Drain | Phase::Closing)) {
            self.update(shared, topic, state).await;
        }
    }

    /// Writes new observations to the registry and to `state`. The next call repeats a write that failed.
    pub(super) async fn update(&mut self, shared: &Shared, topic: &TopicName, state: &mut ObservedState) {
        let Some(migration) = Migration::new(shared, topic, state) else { return };
        let groups: Vec<_> =
            state.groups.keys().filter(|group| migration.group_record(group).is_some()).cloned().collect();
        let group_records =
            join_all(groups.iter().map(|group| self.updated_group_record(&migration, group))).await;
        for (group, group_record) in groups.into_iter().zip(group_records) {
            let Some(Versioned { value, version }) = group_record else {
                continue;
            };
            match shared.registry.set(&path::migration_group(topic, &group), value.encode(), version).await {
                Ok(_) => {
                    state.parts.insert(group, NodeState::There(Versioned::new(value, version + 1)));
                }
                Err(error) => {
                    tracing::debug!(%topic, %group, error = %escaped(&error),
                        "cannot store the group's consumers yet");
                }
            }
        }
    }

    async fn updated_group_record(
        &self,
        migration: &Migration<'_>,
        group: &GroupName,
    ) -> Option<Versioned<GroupRecord>> {
        let stored = migration.group_record(group)?;
        let mut group_record = stored.value.clone();
        if group_record.consumers().is_none()
            && let Some(names) = self.on_source(migration, group).await
        {
            group_record.set_consumers(ObservedConsumers::new(names));
        }
        // SDK consumers join the target earlier, but stay paused there until the group's entry changes.
        if migration.state.groups.get(group)?.value.cluster == *migration.target {
            observe_arrivals(migration, group, &mut group_record).await;
        } else if migration.record.phase != Phase::Idle {
            let mut java = migration.java_registrations(group).count();
            if group_record.state != GroupState::Draining {
                // The return to the source restarts the consumers too, so some may be unregistered.
                java = java.max(group_record.awaited_java_consumers());
                self.observe_offsets(migration, group, &mut group_record).await;
            }
            if java != group_record.awaited_java_consumers() {
                group_record.set_awaited_java_consumers(java);
            }
        }
        let has_admin =
            migration.shared.clusters.query(migration.target, |client, _| Ok(client.admin().is_some()));
        (group_record != stored.value && has_admin.await.ok()?)
            .then(|| Versioned::new(group_record, stored.version))
    }

    /// Notes how far a group that is back on the source has consumed the target.
    async fn observe_offsets(
        &self,
        migration: &Migration<'_>,
        group: &GroupName,
        group_record: &mut GroupRecord,
    ) {
        // Each write wakes the coordinator, which would spin while a consumer still commits on the target.
        if self.offsets_changed.get(group).is_some_and(|changed| changed.elapsed() < POLL_INTERVAL) {
            return;
        }
        let Some(commits) = migration.commits(group).await else { return };
        let mut offsets = group_record.resume_offsets();
        for (offset, commit) in offsets.iter_mut().zip(commits) {
            *offset = commit.map_or(*offset, |commit| commit.offset);
        }
        if offsets != group_record.resume_offsets() {
            group_record.set_resume_offsets(offsets);
            self.offsets_changed.insert(group.clone(), Instant::now());
        }
    }

    /// Names the group's consumers; `None` if it has none, or after the cutover.
    async fn on_source(&self, migration: &Migration<'_>, group: &GroupName) -> Option<Vec<String>> {
        if !matches!(migration.record.phase, Phase::Init | Phase::Prepare) {
            return None;
        }
        let mut names: Vec<_> =
            migration.registrations(group).map(|(node, _)| describe_registration(node)).collect();
        if names.is_empty() && !(self.source_is_dead || migration.is_forced() || self.empty.contains(group)) {
            let members = migration.members(migration.source, group).await.ok()??;
            names.extend(members.iter().filter(|member| !member.partitions.is_empty()).map(describe_member));
            if names.is_empty() {
                self.empty.insert(group.clone());
            }
        }
        (!names.is_empty()).then_some(names)
    }
}

/// Notes when the first consumer, and when the last Java consumer, has joined the target.
async fn observe_arrivals(migration: &Migration<'_>, group: &GroupName, group_record: &mut GroupRecord) {
    let pending = group_record.consumers().filter(|consumers| !consumers.reached_target);
    let awaited = group_record.awaited_java_consumers();
    let are_registered = awaited > 0 && migration.java_registrations(group).count() >= awaited;
    if pending.is_none() && !are_registered {
        return;
    }
    let Ok(Some(members)) = migration.members(migration.target, group).await else { return };
    if let Some(mut consumers) = pending.filter(|_| !members.is_empty()) {
        consumers.reached_target = true;
        group_record.set_consumers(consumers);
    }
    if are_registered && members.len() >= migration.registrations(group).count() {
        group_record.set_awaited_java_consumers(0);
    }
}
