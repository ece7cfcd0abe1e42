//! Stores which groups have consumers before the cutover, and which of them reach the target.

use dashmap::DashSet;
use futures_util::future::join_all;
use zms_core::{
    migration::{Found, GroupPart, ObservedConsumers, Phase, Versioned, World},
    name::{GroupName, TopicName},
    path,
};

use super::{
    Migration,
    consumers::{describe_member, describe_registration},
};
use crate::moves::Shared;

/// Keeps its observations in the groups' parts, where they survive the coordinator.
#[derive(Default)]
pub(in crate::moves) struct ConsumerObserver {
    /// The groups for which the source has reported no members.
    empty: DashSet<GroupName>,
    source_is_dead: bool,
}

impl ConsumerObserver {
    pub(in crate::moves) fn new(source_is_dead: bool) -> Self {
        Self { source_is_dead, ..Self::default() }
    }

    /// Observes a running migration, except in the phases in which clients wait for the coordinator.
    pub(in crate::moves) async fn observe(&mut self, shared: &Shared, topic: &TopicName, world: &mut World) {
        let phase = world.current().map(|record| &record.value.phase);
        if matches!(phase, Some(Phase::Init | Phase::Prepare | Phase::Drain | Phase::Closing)) {
            self.update(shared, topic, world).await;
        }
    }

    /// Writes new observations to the registry and to `world`. The next call repeats a write that failed.
    pub(super) async fn update(&mut self, shared: &Shared, topic: &TopicName, world: &mut World) {
        let Some(migration) = Migration::new(shared, topic, world) else { return };
        let groups: Vec<_> =
            world.groups.keys().filter(|group| migration.part(group).is_some()).cloned().collect();
        let parts = join_all(groups.iter().map(|group| self.updated_part(&migration, group))).await;
        for (group, part) in groups.into_iter().zip(parts) {
            let Some(Versioned { value, version }) = part else {
                continue;
            };
            match shared.registry.set(&path::migration_group(topic, &group), value.encode(), version).await {
                Ok(_) => drop(world.parts.insert(group, Found::There(Versioned::new(value, version + 1)))),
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
    ) -> Option<Versioned<GroupPart>> {
        let part = migration.part(group)?;
        let stored = part.value.consumers();
        let mut consumers = match stored.clone() {
            Some(consumers) => consumers,
            None => ObservedConsumers::new(self.on_source(migration, group).await?),
        };
        // SDK consumers join the target earlier, but stay paused there until the group's entry changes.
        let has_switched = migration.world.groups.get(group)?.value.cluster == *migration.target;
        if !consumers.reached_target && has_switched {
            let members = migration.members(migration.target, group).await;
            consumers.reached_target = matches!(members, Ok(Some(members)) if !members.is_empty());
        }
        (stored.as_ref() != Some(&consumers)).then(|| {
            let mut part = part.clone();
            part.value.set_consumers(consumers);
            part
        })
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
        let has_admin =
            migration.shared.clusters.query(migration.target, |client, _| Ok(client.admin().is_some()));
        (!names.is_empty() && has_admin.await.ok()?).then_some(names)
    }
}
