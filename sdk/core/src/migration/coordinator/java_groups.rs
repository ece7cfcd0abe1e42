//! Groups whose consumers are all Java clients, which read only the cluster in the group's entry.
//!
//! Such a group receives nothing between the cutover and its own switch, so it switches as soon as the brokers confirm that
//! it has consumed every record. `closing` still waits for the final end offsets, and returns the group for any record
//! that it has missed.

use std::{net::IpAddr, time::Duration};

use super::{
    Blocker, Commit, ObservedState, Safeguard, Step,
    context::{Decision, MigratingGroup, StepContext, wait},
    memory::Memory,
    without,
};
use crate::{
    metadata::{name::GroupName, path},
    migration::{FenceKind, GroupKind, GroupState},
};

/// ZMS's producer deletes its registration, and then flushes for at most this long.
const JAVA_FLUSH: Duration = Duration::from_secs(3);

/// How long a returned group stays on the source without visible progress or a confirmed backlog. It outlasts a leader
/// election, and the restart during which a Java consumer would miss a change of its entry.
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
    /// Returns the offsets up to which a group without SDK consumers must consume the source before it switches.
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

    /// A Java consumer whose session has expired still follows its entry, but registers again only when it restarts.
    /// Third-party consumers are unregistered too, and do not follow the entry.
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

    /// Switches a group again that is back on the source, by a return or by ZMS's console. It waits only for the stored
    /// offsets, so that a producer that stays on the source cannot keep the group from the target.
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

    /// Waits until the group has consumed the source or has stalled: on a source that has failed again, or before an
    /// unreadable range that may hold only transaction markers. A stalled group returns once a backlog is confirmed.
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

    /// Java producers follow the topic's entry, so no Java group may switch while ZMS's console points it elsewhere.
    pub(super) fn await_topic_on_target(&self) -> Decision<()> {
        let conflict = self.topic_conflict_with(self.to).filter(|_| !without(Safeguard::GroupStaysWithTopic));
        conflict.map_or(Ok(()), |conflict| Err(wait(conflict)))
    }
}

/// Whether a member's name begins with the `client.id` of ZMS's Java consumer, `<group>--<address>--<number>`.
fn has_java_client_id(member: &str, group: &GroupName) -> bool {
    let suffix = member.strip_prefix(group.as_str()).and_then(|rest| rest.strip_prefix("--"));
    suffix
        .and_then(|suffix| suffix.split(' ').next()?.split_once("--"))
        .is_some_and(|(address, number)| address.parse::<IpAddr>().is_ok() && number.parse::<u32>().is_ok())
}
