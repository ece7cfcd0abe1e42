//! Switches the groups to the target. In `drain`, each first consumes the source up to the cutover offsets.
//!
//! A group whose consumers are all Java clients reads only the cluster in its entry.
//! Such a group receives nothing between the cutover and its own switch, so it switches as soon as the
//! brokers confirm that it has consumed every record. `closing` still waits for the final end offsets, and
//! returns the group for any record that it has missed.

use std::{net::IpAddr, time::Duration};

use super::{
    Blocker, Commit, ObservedState, Safeguard, Step,
    context::{Decision, MigratingGroup, StepContext, wait},
    memory::Memory,
    without,
};
use crate::{
    metadata::{name::GroupName, path},
    migration::{AckPhase, FenceKind, GroupKind, GroupState, Phase, member::switch_group},
};

/// ZMS's producer deletes its registration, and then flushes for at most this long.
const JAVA_FLUSH: Duration = Duration::from_secs(3);

/// How long a returned group stays on the source without visible progress or a confirmed backlog. It outlasts
/// a leader election, and the restart during which a Java consumer would miss a change of its entry.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A period in which a returned group's backlog could not be checked and its offsets did not change.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Stall {
    entry_version: i32,
    /// `None` if the offsets cannot be read either.
    commits: Option<Vec<Option<Commit>>>,
    since: Duration,
}

#[cfg(all(test, not(loom)))]
impl super::Coordinator {
    /// The time at which the first stalled group leaves the source.
    pub(crate) fn stall_deadline(&self) -> Option<Duration> {
        self.memory.stalls.values().map(|stall| stall.since + STALL_TIMEOUT).min()
    }
}

impl ObservedState {
    /// Whether the group has registered consumers, all of which are Java clients that share its partitions.
    pub fn is_java_group(&self, group: &GroupName) -> bool {
        self.groups.get(group).is_some_and(|entry| !entry.value.broadcast)
            && self.members_of(group).next().is_some()
            && self.members_of(group).all(|(_, client)| client.is_none())
    }
}

impl StepContext<'_> {
    pub(super) fn drain(&self, memory: &mut Memory) -> Decision {
        if !self.groups_without_record().is_empty() {
            return self.adopt_late_groups();
        }
        let (mut blockers, mut pending_queries) = (Vec::new(), Vec::new());
        for group in self.migrating_groups().filter(|group| group.node.value.cluster != *self.to) {
            match self.advance_group(group, memory) {
                Ok(step) => return Ok(step),
                Err(Step::Wait(found)) => blockers.extend(found),
                Err(Step::Look(queries)) => pending_queries.extend(queries),
                Err(step) => return Err(step),
            }
        }
        if !pending_queries.is_empty() {
            return Ok(Step::Look(pending_queries));
        }
        blockers.extend(self.state.unreadable_nodes());
        blockers.extend(self.group_conflicts(&[self.from, self.to]));
        blockers.extend(self.topic_conflict_with(self.to).filter(|conflict| !blockers.contains(conflict)));
        if !blockers.is_empty() {
            return Ok(Step::Wait(blockers));
        }
        let mut record = self.in_phase(Phase::Closing);
        record.tail = Some(self.from.clone());
        Ok(self.commit(self.purpose("closing"), record, vec![self.check_topic()?]))
    }

    /// Returns the next step towards switching the group, or fails with its blockers.
    fn advance_group(&self, group: MigratingGroup<'_>, memory: &mut Memory) -> Decision {
        if self.overrides.skip.contains(group.name) {
            self.ensure_start_offsets(group, memory)?;
            return self.switch_group(group, GroupState::Skipped);
        }
        self.await_broadcast_acks(group.name, AckPhase::Drain)?;
        if self.is_broadcast(group.name) {
            return self.switch_group(group, GroupState::Moved);
        }
        // Without cutover offsets, every record would count as consumed.
        let offsets = self.cutover_offsets().filter(|offsets| !offsets.drain_to.is_empty());
        let offsets = offsets.ok_or_else(|| self.incomplete("the cutover offsets"))?;
        // While the driver's placeholder is in the group, no other coordinator can commit these offsets.
        if self.state.is_java_group(group.name) {
            self.ensure_start_offsets(group, memory)?;
            // The wait for the source runs while the group consumes its backlog, not during its pause.
            if !self.overrides.accept_stragglers && !without(Safeguard::FinalEndBeforeMove) {
                self.switch_offsets(group.name, memory)?;
            }
        }
        self.await_consumed(group.name, self.from, &offsets.drain_to)?;
        if self.has_sdk_consumers(group.name) {
            self.await_consumer_starts(group)?;
            return self.switch_group(group, GroupState::Moved);
        }
        if without(Safeguard::CoordinatorMoves) {
            return Err(Step::Wait(vec![self.about_to_switch(group)]));
        }
        self.switch_without_consumers(group, memory)
    }

    /// Only SDK consumers keep reading the source after the switch, so any other group must consume all of it first.
    fn switch_without_consumers(&self, group: MigratingGroup<'_>, memory: &mut Memory) -> Decision {
        if !self.overrides.accept_stragglers && !without(Safeguard::FinalEndBeforeMove) {
            self.await_consumed(group.name, self.from, &self.switch_offsets(group.name, memory)?)?;
        }
        self.ensure_start_offsets(group, memory)?;
        self.switch_group(group, GroupState::Moved)
    }

    fn switch_group(&self, group: MigratingGroup<'_>, state: GroupState) -> Decision {
        // SDK consumers keep reading the source after the switch.
        if self.state.sdk_consumers(group.name).next().is_none() {
            self.await_topic_on_target()?;
        }
        self.switch_write(group, state)
    }

    pub(super) fn switch_write(&self, group: MigratingGroup<'_>, state: GroupState) -> Decision {
        if state != GroupState::Skipped {
            self.await_java_resumed(group)?;
        }
        switch_group(group.name, group.node, self.record, group.record, state)
            .map(Step::Commit)
            .ok_or_else(|| Step::Wait(Vec::new()))
    }

    fn about_to_switch(&self, group: MigratingGroup<'_>) -> Blocker {
        Blocker::GroupAboutToMove { group: group.name.clone(), cluster: self.to.clone() }
    }

    /// Waits for SDK consumers, which commit their own start offsets on the target.
    fn await_consumer_starts(&self, group: MigratingGroup<'_>) -> Decision<()> {
        if self.has_start_offsets(group)? {
            Ok(())
        } else {
            Err(Step::Wait(vec![self.about_to_switch(group)]))
        }
    }

    /// Returns the offsets up to which a group without SDK consumers must consume the source before it
    /// switches.
    pub(super) fn switch_offsets(&self, group: &GroupName, memory: &mut Memory) -> Decision<Vec<i64>> {
        match self.final_end(self.from, memory) {
            Ok(None) => Ok(self.cutover_offsets().map_or_default(|offsets| offsets.final_to.clone())),
            Err(Step::Wait(blockers)) if self.state.is_java_group(group) => match blockers[..] {
                [Blocker::EndsYoung { .. }] if self.may_switch_early(memory)? => self.ends_now(),
                _ => Err(Step::Wait(blockers)),
            },
            Ok(Some(step)) | Err(step) => Err(step),
        }
    }

    /// Returns whether the rest of the wait for the final offsets cannot reveal another record.
    fn may_switch_early(&self, memory: &mut Memory) -> Decision<bool> {
        // An ACL alone does not stop super users.
        let rejects_all = self.migration().write_fence(self.from).is_some_and(|fence| fence.config.is_some());
        let quiet =
            if rejects_all || without(Safeguard::JavaFlush) { self.settings.quiet } else { JAVA_FLUSH };
        Ok(memory.unchanged_for(self.now.monotonic) >= quiet && self.is_replicated(self.from, memory)?)
    }

    /// Points a Java group at the source again if it has unread records below the final end offsets, or
    /// retries there.
    pub(super) fn return_for_unread(&self, memory: &mut Memory) -> Decision<Option<Step>> {
        let Some(offsets) = self.cutover_offsets().filter(|_| !without(Safeguard::JavaGroupReturns)) else {
            return Ok(None);
        };
        let may_be_java = |group: &MigratingGroup<'_>| {
            self.state.is_java_group(group.name)
                || (self.state.members_of(group.name).next().is_none()
                    && !self.is_broadcast(group.name)
                    && !without(Safeguard::UnregisteredGroupReturns))
        };
        let mut queries = Vec::new();
        for group in self.migrating_groups().filter(may_be_java) {
            if group.node.value.cluster != *self.to || group.record.value.state == GroupState::Skipped {
                continue;
            }
            let returns = match self.await_consumed(group.name, self.from, &offsets.final_to) {
                // A Java consumer does not watch its entry while it restarts, so it has to arrive first.
                Err(Step::Wait(found)) if self.confirms_backlog(&found) => {
                    self.has_java_member_on_target(group)
                }
                Ok(()) if self.has_java_retries(group.name, memory)? => self.has_java_member_on_target(group),
                Ok(()) | Err(Step::Wait(_)) => Ok(false),
                Err(step) => Err(step),
            };
            match returns {
                Ok(true) => {
                    self.await_java_resumed(group)?;
                    return Ok(Some(self.return_to_source(group)));
                }
                Ok(false) => {}
                Err(Step::Look(more)) => queries.extend(more),
                Err(step) => return Err(step),
            }
        }
        self.state.ask(queries).map(|()| None)
    }

    /// A Java consumer whose session has expired still follows its entry, but registers again only when it
    /// restarts. Third-party consumers are unregistered too, and do not follow the entry.
    fn has_java_member_on_target(&self, group: MigratingGroup<'_>) -> Decision<bool> {
        let members = self.state.live_members(self.to, group.name);
        if self.state.is_java_group(group.name) || group.record.value.kind == GroupKind::Java {
            return Ok(members?.count > 0);
        }
        match members {
            Err(look @ Step::Look(_)) => Err(look),
            Ok(members) if !without(Safeguard::JavaClientId) => {
                Ok(members.names.iter().any(|name| has_java_client_id(name, group.name)))
            }
            _ => Ok(false),
        }
    }

    fn return_to_source(&self, group: MigratingGroup<'_>) -> Step {
        let writes = self.set_group(group, self.from).into();
        self.commit(
            self.purpose(&format!("return group {} for unread records", group.name)),
            self.migration(),
            writes,
        )
    }

    /// Switches a group again that is back on the source, by a return or by ZMS's console. It waits only for
    /// the stored offsets, so that a producer that stays on the source cannot keep the group from the target.
    pub(super) fn switch_again(&self, memory: &mut Memory) -> Decision<Option<Step>> {
        if self.await_topic_on_target().is_err() {
            memory.stalls.clear();
            return Ok(None);
        }
        for group in self.migrating_groups().filter(|group| group.node.value.cluster == *self.from) {
            let is_ready = match group.record.value.state {
                GroupState::Draining => continue,
                GroupState::Skipped => Ok(()),
                GroupState::Moved if self.has_java_retries(group.name, memory)? => continue,
                GroupState::Moved => self.await_backlog(group, memory),
            };
            match is_ready.and_then(|()| self.ensure_start_offsets(group, memory)) {
                Ok(()) => return self.switch_in_closing(group).map(Some),
                Err(Step::Wait(_)) => {}
                Err(step) => return Err(step),
            }
        }
        Ok(None)
    }

    /// Waits until the group has consumed the source or has stalled: on a source that has failed again, or
    /// before an unreadable range that may hold only transaction markers. A stalled group returns once a
    /// backlog is confirmed.
    fn await_backlog(&self, group: MigratingGroup<'_>, memory: &mut Memory) -> Decision<()> {
        let offsets = self.cutover_offsets().map_or_default(|offsets| &offsets.final_to[..]);
        let consumed = self.await_consumed(group.name, self.from, offsets);
        let is_unchecked = match &consumed {
            Ok(()) => false,
            Err(Step::Wait(blockers)) => match blockers[..] {
                [Blocker::NoAnswer { .. }] => self.is_forced(),
                [Blocker::BacklogUnchecked { .. }, ..] => !self.confirms_backlog(blockers),
                _ => false,
            },
            Err(_) => return consumed,
        };
        let previous = memory.stalls.remove(group.name);
        if !is_unchecked || without(Safeguard::StalledGroupLeaves) {
            return consumed;
        }
        let (now, entry_version) = (self.now.monotonic, group.node.version);
        let commits = self.state.committed(self.from, group.name).ok().map(<[_]>::to_vec);
        let since = previous
            .filter(|stall| stall.entry_version == entry_version && stall.commits == commits)
            .map_or(now, |stall| stall.since);
        memory.stalls.insert(group.name.clone(), Stall { entry_version, commits, since });
        if now.saturating_sub(since) >= STALL_TIMEOUT { Ok(()) } else { consumed }
    }

    /// On `RocketMQ`, a Java consumer of a suspended group does not survive the restart that a switch causes.
    pub(super) fn await_java_resumed(&self, group: MigratingGroup<'_>) -> Decision<()> {
        if group.node.value.suspend
            && self.migration().chosen_fence(self.from) == Some(FenceKind::Seal)
            && self.state.members_of(group.name).any(|(_, client)| client.is_none())
        {
            let found = "suspend=true, with which its Java consumers could not restart".to_owned();
            return Err(wait(Blocker::Conflict {
                path: path::group(group.name),
                found,
                needed: "suspend=false".to_owned(),
            }));
        }
        Ok(())
    }

    /// Java producers follow the topic's entry, so no Java group may switch while ZMS's console points it
    /// elsewhere.
    pub(super) fn await_topic_on_target(&self) -> Decision<()> {
        let conflict = self.topic_conflict_with(self.to).filter(|_| !without(Safeguard::GroupStaysWithTopic));
        conflict.map_or(Ok(()), |conflict| Err(wait(conflict)))
    }
}

/// Whether a member's name begins with the `client.id` of ZMS's Java consumer,
/// `<group>--<address>--<number>`.
fn has_java_client_id(member: &str, group: &GroupName) -> bool {
    let suffix = member.strip_prefix(group.as_str()).and_then(|rest| rest.strip_prefix("--"));
    suffix
        .and_then(|suffix| suffix.split(' ').next()?.split_once("--"))
        .is_some_and(|(address, number)| address.parse::<IpAddr>().is_ok() && number.parse::<u32>().is_ok())
}
