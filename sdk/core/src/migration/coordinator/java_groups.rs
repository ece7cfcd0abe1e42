//! Groups whose consumers are all Java clients, which read only the cluster in the group's entry.
//!
//! Such a group receives nothing between the cutover and its own switch, so it switches as soon as the brokers confirm that
//! it has consumed every record. `closing` still waits for the final end offsets, and returns the group for any record
//! that it has missed.

use std::time::Duration;

use super::{
    Coordinator, Fact, Fix, Obstacle, Step, World,
    drain::Mover,
    memory::Memory,
    scene::{Decision, Scene, wait},
    without,
};
use crate::{
    migration::{GroupKind, GroupPart, GroupState, WriteOp},
    name::{ClusterName, GroupName},
    path,
};

/// ZMS's producer deletes its registration, and then flushes for at most this long.
const JAVA_FLUSH: Duration = Duration::from_secs(3);

/// Asks whether every partition leader's log ends at the high watermark. If so, no record awaits replication.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct ReplicationQuery {
    /// The cluster.
    pub cluster: ClusterName,
    /// The high watermark of each partition.
    pub high_watermarks: Vec<i64>,
}

impl Coordinator {
    /// The query that belongs to the last [`Step::Look`], if there is one. Requires
    /// [`choosing_fence`](Self::choosing_fence).
    pub fn replication_query(&self) -> Option<ReplicationQuery> {
        self.memory.fence_inputs.replication_query.clone()
    }

    /// Supplies the response to [`replication_query`](Self::replication_query): `false` unless every leader confirmed it.
    pub fn replication_answered(&mut self, is_replicated: bool) {
        let inputs = &mut self.memory.fence_inputs;
        (inputs.replication_query, inputs.is_replicated) = (None, Some(is_replicated));
    }
}

impl World {
    /// Whether the group has registered consumers, all of which are Java clients that share its partitions.
    pub fn is_java_group(&self, group: &GroupName) -> bool {
        self.groups.get(group).is_some_and(|entry| !entry.value.broadcast)
            && self.members_of(group).next().is_some()
            && self.members_of(group).all(|(_, client)| client.is_none())
    }
}

impl Scene<'_> {
    /// Returns the offsets up to which a group without SDK consumers must consume the source before it switches.
    pub(super) fn switch_offsets(&self, group: &GroupName, memory: &mut Memory) -> Decision<Vec<i64>> {
        match self.final_end(self.from, memory) {
            Ok(None) => Ok(self.marks().map(|marks| marks.final_to.clone()).unwrap_or_default()),
            Err(Step::Wait(obstacles)) if self.world.is_java_group(group) => match obstacles[..] {
                [Obstacle::EndsYoung { left, .. }] => self.replicated_ends(left, memory),
                _ => Err(Step::Wait(obstacles)),
            },
            Ok(Some(step)) | Err(step) => Err(step),
        }
    }

    /// Returns the source's end offsets if the rest of the replica lag, `left`, cannot reveal another record.
    fn replicated_ends(&self, left: Duration, memory: &mut Memory) -> Decision<Vec<i64>> {
        // An ACL alone does not stop super users.
        let rejects_all = self.move_().write_fence(self.from).is_some_and(|fence| fence.config.is_some());
        let quiet = if rejects_all || without(Fix::JavaFlush) { self.settings.quiet } else { JAVA_FLUSH };
        let (cluster, inputs) = (self.from.clone(), &mut memory.fence_inputs);
        let is_due = inputs.is_enabled && self.settings.lag.saturating_sub(left) >= quiet;
        let high_watermarks = self.ends_now()?;
        match inputs.is_replicated {
            Some(is_replicated) if is_replicated || without(Fix::ReplicatedEnds) => Ok(high_watermarks),
            None if is_due => {
                inputs.replication_query =
                    Some(ReplicationQuery { cluster: cluster.clone(), high_watermarks });
                Err(Step::Look(vec![Fact::Ends { cluster }]))
            }
            _ => Err(wait(Obstacle::EndsYoung { cluster, left })),
        }
    }

    /// Points a Java group at the source again if it has unread records below the final end offsets.
    pub(super) fn return_for_unread(&self) -> Decision<Option<Step>> {
        let Some(marks) = self.marks().filter(|_| !without(Fix::JavaGroupReturns)) else { return Ok(None) };
        // A Java consumer whose session has expired still follows its entry, but does not register again.
        let is_java = |group: &Mover<'_>| {
            self.world.is_java_group(group.name)
                || (group.part.value.kind == GroupKind::Java
                    && self.world.members_of(group.name).next().is_none())
        };
        for group in self.movers().filter(is_java) {
            if group.node.value.cluster != *self.to || group.part.value.state == GroupState::Skipped {
                continue;
            }
            let has_unread = match self.handled(group.name, self.from, &marks.final_to) {
                Ok(()) => false,
                Err(Step::Wait(obstacles)) => matches!(obstacles[..], [Obstacle::GroupBehind { .. }, ..]),
                Err(step) => return Err(step),
            };
            // A Java consumer does not watch its entry while it restarts, so it has to arrive first.
            if has_unread && self.world.live_members(self.to, group.name)?.count > 0 {
                return Ok(Some(self.return_to_source(group)));
            }
        }
        Ok(None)
    }

    fn return_to_source(&self, group: Mover<'_>) -> Step {
        let mut entry = group.node.value.clone();
        entry.cluster = self.from.clone();
        let part = GroupPart { state: GroupState::Moved, ..group.part.value.clone() };
        let writes = vec![
            WriteOp::Set { path: path::group(group.name), data: entry.encode(), version: group.node.version },
            self.put_part(group.name, &part),
        ];
        self.commit(
            self.purpose(&format!("return group {} for unread records", group.name)),
            self.move_(),
            writes,
        )
    }

    /// Switches a group again that is back on the source, by a return or by ZMS's console. It waits only for the stored
    /// offsets, so that a producer that stays on the source cannot keep the group from the target.
    pub(super) fn switch_again(&self, memory: &mut Memory) -> Decision<Option<Step>> {
        if self.topic_elsewhere(self.to).is_some() {
            return Ok(None);
        }
        let offsets = self.marks().map(|marks| &marks.final_to[..]).unwrap_or_default();
        for group in self.movers().filter(|group| group.node.value.cluster == *self.from) {
            let is_ready = match group.part.value.state {
                GroupState::Draining => continue,
                GroupState::Skipped => Ok(()),
                GroupState::Moved => match self.handled(group.name, self.from, offsets) {
                    // The source has failed again. The group returns once more when it is back.
                    Err(Step::Wait(found))
                        if self.is_forced() && matches!(found[..], [Obstacle::NoAnswer { .. }]) =>
                    {
                        Ok(())
                    }
                    handled => handled,
                },
            };
            match is_ready.and_then(|()| self.starts_committed(group, memory)) {
                Ok(()) => return self.goes_late(group).map(Some),
                Err(Step::Wait(_)) => {}
                Err(step) => return Err(step),
            }
        }
        Ok(None)
    }
}
