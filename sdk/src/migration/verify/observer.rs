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
};

use super::{
    Migration, POLL_INTERVAL,
    consumers::{describe_member, describe_registration},
};
use crate::migration::Shared;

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
        world: &mut ObservedState,
    ) {
        let phase = world.current().map(|record| &record.value.phase);
        if matches!(phase, Some(Phase::Init | Phase::Prepare | Phase::Drain | Phase::Closing)) {
            self.update(shared, topic, world).await;
        }
    }

    /// Writes new observations to the registry and to `observed`. The next call repeats a write that failed.
    pub(super) async fn update(&mut self, shared: &Shared, topic: &TopicName, world: &mut ObservedState) {
        let Some(migration) = Migration::new(shared, topic, world) else { return };
        let groups: Vec<_> =
            world.groups.keys().filter(|group| migration.part(group).is_some()).cloned().collect();
        let parts = join_all(groups.iter().map(|group| self.updated_part(&migration, group))).await;
        for (group, part) in groups.into_iter().zip(parts) {
            let Some(Versioned { value, version }) = part else {
                continue;
            };
            match shared.registry.set(&path::migration_group(topic, &group), value.encode(), version).await {
                Ok(_) => {
                    drop(world.parts.insert(group, NodeState::There(Versioned::new(value, version + 1))))
                }
                Err(error) => {
                    tracing::debug!(%topic, %group, %error, "cannot store the group's consumers yet");
                }
            }
        }
    }

    async fn updated_part(
        &self,
        migration: &Migration<'_>,
        group: &GroupName,
    ) -> Option<Versioned<GroupRecord>> {
        let stored = migration.part(group)?;
        let mut part = stored.value.clone();
        if part.consumers().is_none()
            && let Some(names) = self.on_source(migration, group).await
        {
            part.set_consumers(ObservedConsumers::new(names));
        }
        // SDK consumers join the target earlier, but stay paused there until the group's entry changes.
        if migration.world.groups.get(group)?.value.cluster == *migration.target {
            observe_arrivals(migration, group, &mut part).await;
        } else if migration.record.phase != Phase::Idle {
            let mut java = migration.java_registrations(group).count();
            if part.state != GroupState::Draining {
                // The return to the source restarts the consumers too, so some may be unregistered.
                java = java.max(part.awaited_java_consumers());
                self.observe_offsets(migration, group, &mut part).await;
            }
            if java != part.awaited_java_consumers() {
                part.set_awaited_java_consumers(java);
            }
        }
        let has_admin =
            migration.shared.clusters.query(migration.target, |client, _| Ok(client.admin().is_some()));
        (part != stored.value && has_admin.await.ok()?).then(|| Versioned::new(part, stored.version))
    }

    /// Notes how far a group that is back on the source has consumed the target.
    async fn observe_offsets(&self, migration: &Migration<'_>, group: &GroupName, part: &mut GroupRecord) {
        // Each write wakes the coordinator, which would spin while a consumer still commits on the target.
        if self.offsets_changed.get(group).is_some_and(|changed| changed.elapsed() < POLL_INTERVAL) {
            return;
        }
        let Some(commits) = migration.commits(group).await else { return };
        let mut offsets = part.resume_offsets();
        for (offset, commit) in offsets.iter_mut().zip(commits) {
            *offset = commit.map_or(*offset, |commit| commit.offset);
        }
        if offsets != part.resume_offsets() {
            part.set_resume_offsets(offsets);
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
async fn observe_arrivals(migration: &Migration<'_>, group: &GroupName, part: &mut GroupRecord) {
    let pending = part.consumers().filter(|consumers| !consumers.reached_target);
    let awaited = part.awaited_java_consumers();
    let are_registered = awaited > 0 && migration.java_registrations(group).count() >= awaited;
    if pending.is_none() && !are_registered {
        return;
    }
    let Ok(Some(members)) = migration.members(migration.target, group).await else { return };
    if let Some(mut consumers) = pending.filter(|_| !members.is_empty()) {
        consumers.reached_target = true;
        part.set_consumers(consumers);
    }
    if are_registered && members.len() >= migration.registrations(group).count() {
        part.set_awaited_java_consumers(0);
    }
}
