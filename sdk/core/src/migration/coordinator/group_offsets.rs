//! Checks the progress of groups on the source, and commits their start offsets on the target.

use super::{
    Blocker, BrokerAction, BrokerQuery, Step,
    context::{Decision, Mover, StepContext, is_broadcast, wait, wait_for_all},
    memory::Memory,
};
use crate::{
    metadata::name::{ClusterName, GroupName},
    migration::{AckPhase, member::covers},
};

impl StepContext<'_> {
    /// Succeeds if the group has consumed `cluster` up to `offsets`, and otherwise waits for the lagging
    /// partitions.
    ///
    /// SDK consumers commit the cutover offsets themselves, even across gaps in the log. For other groups,
    /// the range between the committed offset and the cutover offset is read to see whether it holds a
    /// record.
    pub(super) fn handled(&self, group: &GroupName, cluster: &ClusterName, marks: &[i64]) -> Decision<()> {
        let mut behind = Vec::new();
        let mut looks = Vec::new();
        let mut read_error = None;
        for (partition, mark) in marks.iter().enumerate() {
            let position = self.resume_offset(group, cluster, partition, *mark)?;
            if position.is_some_and(|position| position >= *mark) || *mark <= 0 {
                continue;
            }
            let suspended = self.world.groups.get(group).is_some_and(|node| node.value.suspend);
            let lag = || Blocker::GroupBehind {
                group: group.clone(),
                cluster: cluster.clone(),
                partition,
                position,
                mark: *mark,
                suspended,
            };
            match self.is_past(group, cluster, partition, position, *mark) {
                Ok(true) => {}
                Ok(false) => behind.push(lag()),
                Err(Step::Look(facts)) => looks.extend(facts),
                Err(Step::Wait(found)) => {
                    let [Blocker::NoAnswer { fact: BrokerQuery::Remainder { .. }, reason }] = &found[..]
                    else {
                        return Err(Step::Wait(found));
                    };
                    read_error.get_or_insert_with(|| reason.clone());
                    behind.push(lag());
                }
                Err(step) => return Err(step),
            }
        }
        if !looks.is_empty() {
            looks.dedup();
            return Err(Step::Look(looks));
        }
        if let Some(reason) = read_error {
            let has_members = self.may_have_members(group, cluster)?;
            let (group, cluster) = (group.clone(), cluster.clone());
            behind.insert(0, Blocker::BacklogUnchecked { group, cluster, reason, has_members });
        }
        wait_for_all(behind)
    }

    /// Returns `true` if the blockers from [`await_consumed`](Self::await_consumed) prove an unread record,
    /// rather than an unreadable range.
    pub(super) fn confirms_backlog(&self, obstacles: &[Blocker]) -> bool {
        obstacles.iter().any(|obstacle| match obstacle {
            Blocker::GroupBehind { group, cluster, partition, position, mark, .. } => {
                matches!(self.is_past(group, cluster, *partition, *position, *mark), Ok(false))
            }
            _ => false,
        })
    }

    /// Registered Java consumers use only the group's current cluster. Unregistered ones are known only to the brokers.
    fn may_have_members(&self, group: &GroupName, cluster: &ClusterName) -> Decision<bool> {
        let is_current = self.world.groups.get(group).is_some_and(|node| node.value.cluster == *cluster);
        if is_current && self.world.members_of(group).next().is_some() {
            return Ok(true);
        }
        match self.world.live_members(cluster, group) {
            Ok(members) => Ok(members.count > 0),
            Err(look @ Step::Look(_)) => Err(look),
            Err(_) => Ok(true),
        }
    }

    /// Returns `true` if there is no record between the committed offset and the cutover offset.
    fn is_past(
        &self,
        group: &GroupName,
        cluster: &ClusterName,
        partition: usize,
        position: Option<i64>,
        mark: i64,
    ) -> Decision<bool> {
        if self.has_parties(group) {
            return Ok(false);
        }
        let start = self.world.ends(cluster)?.get(partition).map_or(0, |ends| ends.start);
        let from =
            if position.is_some() { position } else { self.initial_offset(group, cluster, partition)? };
        let Some(from) = from else { return Ok(true) };
        let from = from.max(start);
        if from >= mark {
            return Ok(true);
        }
        let fact = BrokerQuery::Remainder { cluster: cluster.clone(), partition, from, to: mark };
        Ok(!self.world.has_remainder(fact)?)
    }

    /// Succeeds once every broadcast consumer of the group has acknowledged `phase`. One that does not
    /// support migrations never does: it must be stopped, or the group skipped.
    pub(super) fn all_broadcast(&self, group: &GroupName, phase: AckPhase) -> Decision<()> {
        let record = self.move_();
        let cluster = if phase == AckPhase::Closing { record.tail.as_ref() } else { record.from.as_ref() };
        let cluster = cluster.unwrap_or(self.from);
        let has_said = |client: &super::Client| {
            let ack = client.as_ref().and_then(|data| data.ack.as_ref());
            ack.is_some_and(|ack| ack.phase == phase && ack.round.id == record.id)
        };
        let all = self.is_broadcast(group);
        let members = self.world.members_of(group).filter(|(_, client)| all || is_broadcast(client));
        let late = members.filter(|(_, client)| !has_said(client));
        let behind: Vec<_> = late
            .map(|(client, _)| Blocker::BroadcastBehind {
                group: group.clone(),
                client: client.clone(),
                cluster: cluster.clone(),
            })
            .collect();
        wait_for_all(behind)
    }

    /// Returns `true` if the group has committed at least its start offset in every partition of the target.
    pub(super) fn has_starts(&self, group: Mover<'_>) -> Decision<bool> {
        if self.without_offsets.contains(group.name) {
            return Ok(true);
        }
        let committed = self.world.committed(self.to, group.name)?;
        let valid = committed
            .iter()
            .map(|commit| commit.as_ref().filter(|commit| self.is_valid(commit)).map(|commit| commit.offset));
        Ok(covers(&valid.collect::<Vec<_>>(), &group.part.value.start_at))
    }

    /// Commits the start offsets of a group without SDK consumers. This precedes its switch, because a Java
    /// consumer without a committed offset reads from the log start.
    pub(super) fn starts_committed(&self, group: Mover<'_>, memory: &mut Memory) -> Decision<()> {
        if self.is_broadcast(group.name) || self.has_starts(group)? {
            return Ok(());
        }
        let members = self.world.live_members(self.to, group.name)?;
        if members.count > 0 {
            return Err(wait(Blocker::GroupBusy {
                group: group.name.clone(),
                cluster: self.to.clone(),
                count: members.count,
                names: members.names.join(", "),
            }));
        }
        let mut offsets = Vec::new();
        for (partition, start) in group.part.value.start_at.iter().enumerate() {
            offsets.push(self.position(group.name, self.to, partition)?.unwrap_or(*start));
        }
        let (cluster, group) = (self.to.clone(), group.name.clone());
        let (tag, aborted) = (self.move_().tag(), self.move_().aborted());
        let action = BrokerAction::CommitAsMember { cluster, group, offsets, tag, aborted };
        Err(self.act(action, memory))
    }
}
