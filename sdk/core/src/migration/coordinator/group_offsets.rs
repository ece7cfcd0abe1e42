//! Checks the progress of groups on the source, and commits their start offsets on the target.

use super::{
    Blocker, BrokerAction, BrokerQuery, Step,
    context::{Decision, MigratingGroup, StepContext, is_broadcast, wait, wait_for_all},
    memory::Memory,
};
use crate::{
    consumer::start_offset::unread_offsets,
    metadata::name::{ClusterName, GroupName},
    migration::{AckPhase, member::covers},
};

impl StepContext<'_> {
    /// Succeeds if the group has consumed `cluster` up to `offsets`, and otherwise waits for the lagging partitions.
    ///
    /// SDK consumers commit the cutover offsets themselves, even across gaps in the log. For other groups, the range
    /// between the committed offset and the cutover offset is read to see whether it holds a record.
    pub(super) fn await_consumed(
        &self,
        group: &GroupName,
        cluster: &ClusterName,
        offsets: &[i64],
    ) -> Decision<()> {
        let mut behind = Vec::new();
        let mut pending_queries = Vec::new();
        let mut read_error = None;
        for (partition, mark) in offsets.iter().enumerate() {
            let position = self.resume_offset(group, cluster, partition, *mark)?;
            if position.is_some_and(|position| position >= *mark) || *mark <= 0 {
                continue;
            }
            let suspended = self.state.groups.get(group).is_some_and(|node| node.value.suspend);
            let lag = || Blocker::GroupBehind {
                group: group.clone(),
                cluster: cluster.clone(),
                partition,
                position,
                mark: *mark,
                suspended,
            };
            match self.has_no_records_left(group, cluster, partition, position, *mark) {
                Ok(true) => {}
                Ok(false) => behind.push(lag()),
                Err(Step::Look(queries)) => pending_queries.extend(queries),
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
        if !pending_queries.is_empty() {
            pending_queries.dedup();
            return Err(Step::Look(pending_queries));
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
    pub(super) fn confirms_backlog(&self, blockers: &[Blocker]) -> bool {
        blockers.iter().any(|blocker| match blocker {
            Blocker::GroupBehind { group, cluster, partition, position, mark, .. } => {
                matches!(self.has_no_records_left(group, cluster, *partition, *position, *mark), Ok(false))
            }
            _ => false,
        })
    }

    /// Registered Java consumers use only the group's current cluster. Unregistered ones are known only to the brokers.
    fn may_have_members(&self, group: &GroupName, cluster: &ClusterName) -> Decision<bool> {
        let is_current = self.state.groups.get(group).is_some_and(|node| node.value.cluster == *cluster);
        if is_current && self.state.members_of(group).next().is_some() {
            return Ok(true);
        }
        match self.state.live_members(cluster, group) {
            Ok(members) => Ok(members.count > 0),
            Err(look @ Step::Look(_)) => Err(look),
            Err(_) => Ok(true),
        }
    }

    /// Returns `true` if there is no record between the committed offset and the cutover offset.
    fn has_no_records_left(
        &self,
        group: &GroupName,
        cluster: &ClusterName,
        partition: usize,
        position: Option<i64>,
        mark: i64,
    ) -> Decision<bool> {
        if self.has_sdk_consumers(group) {
            return Ok(false);
        }
        let start = self.state.ends(cluster)?.get(partition).map_or(0, |ends| ends.start);
        let from =
            if position.is_some() { position } else { self.initial_offset(group, cluster, partition)? };
        if from.is_none_or(|from| from >= mark) {
            return Ok(true);
        }
        let from = unread_offsets(from, start..mark).start;
        if from >= mark {
            return Ok(true);
        }
        let query = BrokerQuery::Remainder { cluster: cluster.clone(), partition, from, to: mark };
        Ok(!self.state.has_remainder(query)?)
    }

    /// Succeeds once every broadcast consumer of the group has acknowledged `phase`. One that does not
    /// support migrations never does: it must be stopped, or the group skipped.
    pub(super) fn await_broadcast_acks(&self, group: &GroupName, phase: AckPhase) -> Decision<()> {
        let record = self.migration();
        let cluster = if phase == AckPhase::Closing { record.tail.as_ref() } else { record.from.as_ref() };
        let cluster = cluster.unwrap_or(self.from);
        let has_acknowledged = |client: &super::Client| {
            let ack = client.as_ref().and_then(|data| data.ack.as_ref());
            ack.is_some_and(|ack| ack.phase == phase && ack.round.id == record.id)
        };
        let all = self.is_broadcast(group);
        let members = self.state.members_of(group).filter(|(_, client)| all || is_broadcast(client));
        let late = members.filter(|(_, client)| !has_acknowledged(client));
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
    pub(super) fn has_start_offsets(&self, group: MigratingGroup<'_>) -> Decision<bool> {
        if self.without_offsets.contains(group.name) {
            return Ok(true);
        }
        let committed = self.state.committed(self.to, group.name)?;
        let valid = committed
            .iter()
            .map(|commit| commit.as_ref().filter(|commit| self.is_valid(commit)).map(|commit| commit.offset));
        Ok(covers(&valid.collect::<Vec<_>>(), &group.record.value.start_at))
    }

    /// Commits the start offsets of a group without SDK consumers. This precedes its switch, because a Java
    /// consumer without a committed offset reads from the log start.
    pub(super) fn ensure_start_offsets(
        &self,
        group: MigratingGroup<'_>,
        memory: &mut Memory,
    ) -> Decision<()> {
        if self.is_broadcast(group.name) || self.has_start_offsets(group)? {
            return Ok(());
        }
        let members = self.state.live_members(self.to, group.name)?;
        if members.count > 0 {
            return Err(wait(Blocker::GroupBusy {
                group: group.name.clone(),
                cluster: self.to.clone(),
                count: members.count,
                names: members.names.join(", "),
            }));
        }
        let mut offsets = Vec::new();
        for (partition, start) in group.record.value.start_at.iter().enumerate() {
            offsets.push(self.committed_offset(group.name, self.to, partition)?.unwrap_or(*start));
        }
        let (cluster, group) = (self.to.clone(), group.name.clone());
        let (tag, aborted) = (self.migration().tag(), self.migration().aborted());
        let action = BrokerAction::CommitAsMember { cluster, group, offsets, tag, aborted };
        Err(self.act(action, memory))
    }
}
