//! The consumer's side of the migration protocol: its placement, its acknowledgements and the switch of its group.

use std::time::Duration;

use super::{
    ack::{Ack, AckPhase, Round, producers_ack},
    coordinator::{Safeguard, without},
    group_record::{GroupRecord, GroupState},
    phase::{Mode, Phase},
    producer::end_of_round,
    record::Record,
    registration::{RegistrationData, Role},
    view::{ClusterPlacement, GroupView, Placement, member_plan},
    write::{Versioned, Write, WriteOp, Written},
};
use crate::{
    consumer::start_offset::StartRule,
    metadata::{
        GroupMeta,
        name::{ClusterName, GroupName, TopicName},
        path,
    },
};

/// How the members of a group share its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Membership {
    /// Each partition has one owner, and the broker stores the group's offsets.
    Shared,
    /// Every member consumes every partition and keeps its own offsets.
    Broadcast,
}

/// An instruction from a [`ConsumerParticipant`]. Effects must be performed in order.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum MemberEffect {
    /// Join the group on a cluster, and deliver nothing until [`MemberEffect::Handle`]. If the member has joined already,
    /// replace the start rule and apply it to the current assignment.
    Join {
        /// The cluster.
        cluster: ClusterName,
        /// Determines the start offsets at every assignment. `None` outside a migration.
        start: Option<StartRule>,
    },
    /// Deliver the records of a cluster.
    Handle {
        /// The cluster.
        cluster: ClusterName,
    },
    /// Keep polling, but pause every partition, including those assigned later, and wait for running handlers.
    Pause {
        /// The cluster.
        cluster: ClusterName,
    },
    /// Commit the assigned partitions up to these offsets; see [`ClusterPlacement::marks`](super::ClusterPlacement::marks).
    CommitMarks {
        /// The cluster.
        cluster: ClusterName,
        /// The exclusive offset of each partition. `None` cancels the instruction.
        upto: Option<Vec<i64>>,
    },
    /// Wait for running handlers, commit, and close the client.
    Leave {
        /// The cluster.
        cluster: ClusterName,
    },
    /// Stay joined, but deliver nothing from any cluster until the next [`MemberEffect::Handle`].
    HoldAll {
        /// The cause, for logs.
        reason: String,
    },
    /// Write [`ConsumerParticipant::data`] to the registration of the current session. Retry until it is stored or
    /// superseded.
    Acknowledge,
    /// Commit the write, then call [`ConsumerParticipant::wrote`].
    Write(Write),
    /// Read the view again and adopt it.
    ReadAgain,
}

/// The offsets that a group must have committed before it switches to the target.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Watch {
    /// The source cluster.
    pub from: ClusterName,
    /// The cutover offsets on the source.
    pub drain_to: Vec<i64>,
    /// The target cluster.
    pub to: ClusterName,
    /// The start offsets on the target. Every partition needs a commit.
    pub start_at: Vec<i64>,
}

/// One subscription's participation in the migrations of its topic.
///
/// It tracks the placement that the protocol prescribes, what the member has acknowledged, and when the group can switch.
/// [`ConsumerCutover`](crate::routing::cutover::ConsumerCutover) builds on it to place the subscription's clients.
///
/// Losing the registry session changes nothing by itself.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ConsumerParticipant {
    group: GroupName,
    membership: Membership,
    view: Option<GroupView>,
    placement: Placement,
    /// The migration whose target the member has joined and paused.
    joined: Option<String>,
    /// The migration whose source a broadcast member has consumed up to the cutover offsets.
    drained: Option<String>,
    /// The migration whose tail a broadcast member has consumed up to the final offsets.
    finished: Option<String>,
    /// The last acknowledgement, and its session.
    acked: Option<(u64, Ack)>,
}

impl ConsumerParticipant {
    /// Creates the participant for a member of `group`.
    pub fn new(group: GroupName, membership: Membership) -> Self {
        let placement = Placement::default();
        Self {
            group,
            membership,
            view: None,
            placement,
            joined: None,
            drained: None,
            finished: None,
            acked: None,
        }
    }

    /// Adopts a view, and returns the resulting changes to [`standing`](Self::standing). Call it for every view that is
    /// read, even an unchanged one.
    pub fn adopt(&mut self, view: GroupView) -> Vec<MemberEffect> {
        let before = self.placement.clone();
        self.set_view(view.cluster.clone(), Some(view));
        let mut effects = changes(&before, &self.placement);
        effects.extend(self.acknowledge());
        effects
    }

    /// Reports that the member has joined and paused the target of migration `id`, and has committed the start offsets of
    /// its assignment, which may be empty.
    pub fn joined(&mut self, id: &str) -> Vec<MemberEffect> {
        self.complete(AckPhase::Prepare, id);
        self.acknowledge()
    }

    /// Reports that a broadcast member has consumed the source of migration `id` up to the cutover offsets, and has its
    /// start offsets on the target.
    pub fn drained(&mut self, id: &str) -> Vec<MemberEffect> {
        let before = self.placement.clone();
        self.complete(AckPhase::Drain, id);
        let mut effects = changes(&before, &self.placement);
        effects.extend(self.acknowledge());
        effects
    }

    /// Reports that a broadcast member has consumed the tail of migration `id` up to the final offsets.
    pub fn finished(&mut self, id: &str) -> Vec<MemberEffect> {
        self.complete(AckPhase::Closing, id);
        self.acknowledge()
    }

    /// Returns the offsets that the group is waiting for, if any. The driver polls the brokers for them and calls
    /// [`committed`](Self::committed).
    pub fn watch(&self) -> Option<Watch> {
        let view = self.view.as_ref()?;
        let (record, offsets, group) = (&view.running()?.value, view.current_marks()?, view.current_part()?);
        let (from, to) = (record.from.as_ref()?, record.to.as_ref()?);
        let is_due = record.phase == Phase::Drain
            && self.membership == Membership::Shared
            && view.session.is_some()
            && view.node.value.cluster == *from
            && !group.value.is_pending()
            && !offsets.drain_to.is_empty();
        is_due.then(|| Watch {
            from: from.clone(),
            drain_to: offsets.drain_to.clone(),
            to: to.clone(),
            start_at: group.value.start_at.clone(),
        })
    }

    /// Reports the group's committed offsets on the source and the target. Returns the write that switches the group once
    /// they satisfy `watch`.
    pub fn committed(
        &mut self,
        watch: &Watch,
        from: &[Option<i64>],
        to: &[Option<i64>],
    ) -> Vec<MemberEffect> {
        self.group_switch(watch, from, to).map(MemberEffect::Write).into_iter().collect()
    }

    /// Reports the outcome of a write.
    pub fn wrote(&mut self, _outcome: Written) -> Vec<MemberEffect> {
        vec![MemberEffect::ReadAgain]
    }

    /// Returns the registration data for `session`.
    pub fn data(&self, session: u64) -> RegistrationData {
        let ack = self.acked.as_ref().filter(|(of, _)| *of == session).map(|(_, ack)| ack.clone());
        RegistrationData { ack, ..RegistrationData::new(Role::Member) }
    }

    /// Returns the placement that the protocol prescribes. While it is held, it keeps the clusters that it had before.
    pub fn standing(&self) -> &Placement {
        &self.placement
    }

    /// Returns the last acknowledgement of any session.
    pub fn acknowledged(&self) -> Option<&Ack> {
        self.acked.as_ref().map(|(_, ack)| ack)
    }

    pub(crate) fn membership(&self) -> Membership {
        self.membership
    }

    /// Changes the membership. The member's progress in a running migration must then be reported again.
    pub(crate) fn set_membership(&mut self, membership: Membership) {
        if self.membership != membership {
            *self = Self { placement: self.placement.clone(), ..Self::new(self.group.clone(), membership) };
        }
    }

    /// Replaces the view. A consumer without one is placed on `cluster`.
    pub(crate) fn set_view(&mut self, cluster: ClusterName, view: Option<GroupView>) {
        self.view = view;
        self.place(self.view.as_ref().map_or_else(|| Placement::at(cluster), member_plan));
    }

    /// Makes a consumer without a view consume a second cluster.
    pub(crate) fn add_cluster(&mut self, cluster: ClusterName) {
        self.placement.guests.push(ClusterPlacement::active(cluster));
    }

    fn place(&mut self, mut placement: Placement) {
        if placement.held.is_some() {
            self.placement.held = placement.held;
            return;
        }
        if let Some((from, drain_to)) = self.unread_source().filter(|(from, _)| placement.on(from).is_some())
        {
            for guest in &mut placement.guests {
                if guest.cluster == *from {
                    guest.marks.get_or_insert_with(|| drain_to.to_vec());
                } else {
                    guest.handled = false;
                }
            }
        }
        self.placement = placement;
    }

    /// Returns the source and its cutover offsets, while a broadcast member has to reach them before it
    /// delivers from the target. Its group may have switched before it started.
    pub(crate) fn unread_source(&self) -> Option<(&ClusterName, &[i64])> {
        let record = self.record()?;
        let drain_to = &self.view.as_ref()?.current_marks()?.drain_to;
        let has_cut_over =
            record.phase == Phase::Drain || (record.phase == Phase::Closing && record.tail == record.from);
        let is_due = has_cut_over && !drain_to.is_empty() && !without(Safeguard::OwnBroadcastDrain);
        Some((self.undrained_migration()?.from.as_ref().filter(|_| is_due)?, drain_to))
    }

    /// Returns the running migration, if it keeps the order and a broadcast member has not consumed its source
    /// up to the cutover offsets.
    pub(crate) fn undrained_migration(&self) -> Option<&Record> {
        self.record().filter(|record| {
            self.membership == Membership::Broadcast
                && matches!(record.mode, Mode::Ordered | Mode::Strict)
                && self.drained.as_ref() != Some(&record.id)
        })
    }

    /// Records that the member has done its work for a phase of migration `id`.
    pub(crate) fn complete(&mut self, phase: AckPhase, id: &str) {
        let completed = match phase {
            AckPhase::Prepare if self.has_paused_target_of(id) => &mut self.joined,
            AckPhase::Drain => &mut self.drained,
            AckPhase::Closing => &mut self.finished,
            _ => return,
        };
        *completed = Some(id.to_owned());
        if let Some(placement) = self.view.as_ref().filter(|_| phase == AckPhase::Drain).map(member_plan) {
            self.place(placement);
        }
    }

    /// Updates the acknowledgement. Returns the session whose registration must be written, if it has changed.
    pub(crate) fn update_ack(&mut self) -> Option<u64> {
        let due = self.due_ack().filter(|due| self.acked.as_ref() != Some(due))?;
        Some(self.acked.insert(due).0)
    }

    /// Returns the write that switches the group, if `watch` is current and the committed offsets satisfy it.
    pub(crate) fn group_switch(
        &self,
        watch: &Watch,
        from: &[Option<i64>],
        to: &[Option<i64>],
    ) -> Option<Write> {
        let is_current = self.watch().as_ref() == Some(watch);
        if !is_current || !reaches(from, &watch.drain_to) || !covers(to, &watch.start_at) {
            return None;
        }
        let view = self.view.as_ref()?;
        switch_group(&self.group, &view.node, view.running()?, view.current_part()?, GroupState::Moved)
    }

    /// Returns the round in which a partition increase pauses this member, and its hold limit.
    pub(crate) fn fenced_in(&self) -> Option<(Round, Duration)> {
        let record = self.record().filter(|record| record.mode.is_grow() && record.phase == Phase::Fence)?;
        Some((Round::of(record), Duration::from_millis(record.hold_limit_ms())))
    }

    /// Returns the write that ends that round for all clients.
    pub(crate) fn end_round(&self, topic: &TopicName) -> Option<Write> {
        let view = self.view.as_ref().filter(|view| view.session.is_some())?;
        Some(end_of_round(topic, view.running()?))
    }

    fn record(&self) -> Option<&Record> {
        Some(&self.view.as_ref()?.running()?.value)
    }

    /// A member can still be consuming the target, because it joined it in an earlier migration.
    fn has_paused_target_of(&self, id: &str) -> bool {
        let target = self.record().filter(|record| record.id == id).and_then(|record| record.to.as_ref());
        target.and_then(|to| self.placement.on(to)).is_some_and(|target| !target.handled)
    }

    fn acknowledge(&mut self) -> Vec<MemberEffect> {
        self.update_ack().map(|_| MemberEffect::Acknowledge).into_iter().collect()
    }

    fn due_ack(&self) -> Option<(u64, Ack)> {
        let (session, record) = (self.view.as_ref()?.session?, self.record()?);
        if record.mode.is_grow() {
            // `ConsumerBarriers` applies the same record before the next delivery, so there is no work to wait for.
            return producers_ack(&record.phase).map(|phase| (session, Ack::of(record, phase)));
        }
        let (phase, completed) = match (&record.phase, self.membership) {
            (Phase::Prepare | Phase::Fence, _) => (AckPhase::Prepare, &self.joined),
            (Phase::Drain, Membership::Broadcast) => (AckPhase::Drain, &self.drained),
            (Phase::Closing, Membership::Broadcast) => (AckPhase::Closing, &self.finished),
            _ => return None,
        };
        (completed.as_ref() == Some(&record.id)).then(|| (session, Ack::of(record, phase)))
    }
}

/// Expresses the difference between two placements as effects. Those that stop delivery come first.
fn changes(before: &Placement, after: &Placement) -> Vec<MemberEffect> {
    if let Some(reason) = &after.held {
        let hold = before.held.is_none().then(|| MemberEffect::HoldAll { reason: reason.clone() });
        return hold.into_iter().collect();
    }
    let (mut stops, mut starts) = (Vec::new(), Vec::new());
    for new in &after.guests {
        let (old, cluster) = (before.on(&new.cluster), || new.cluster.clone());
        let joins = old.is_none_or(|old| old.start != new.start);
        if joins {
            starts.push(MemberEffect::Join { cluster: cluster(), start: new.start.clone() });
        }
        if old.and_then(|old| old.marks.as_ref()) != new.marks.as_ref() {
            starts.push(MemberEffect::CommitMarks { cluster: cluster(), upto: new.marks.clone() });
        }
        match (old.map(|old| old.handled), new.handled) {
            (Some(true), true) if before.held.is_none() => {}
            (_, true) => starts.push(MemberEffect::Handle { cluster: cluster() }),
            (None, false) => starts.push(MemberEffect::Pause { cluster: cluster() }),
            (Some(false), false) if !joins => {}
            (Some(_), false) => stops.push(MemberEffect::Pause { cluster: cluster() }),
        }
    }
    let left = before.guests.iter().filter(|old| after.on(&old.cluster).is_none());
    stops.extend(left.map(|old| MemberEffect::Leave { cluster: old.cluster.clone() }));
    stops.extend(starts);
    stops
}

/// Returns whether every partition is committed up to its offset. One without a commit only reaches offset 0.
fn reaches(committed: &[Option<i64>], offsets: &[i64]) -> bool {
    let committed = |partition: usize| committed.get(partition).copied().flatten();
    offsets.iter().enumerate().all(|(partition, offset)| committed(partition).unwrap_or(0) >= *offset)
}

/// Returns whether every partition has a commit at or above its start offset. Without a commit, a Java consumer would
/// start elsewhere.
pub(super) fn covers(committed: &[Option<i64>], starts: &[i64]) -> bool {
    let committed = |partition: usize| committed.get(partition).copied().flatten();
    starts.iter().enumerate().all(|(partition, start)| committed(partition) >= Some(*start))
}

/// Returns the write that points a group at the target. It fails if the migration record has changed since it was read.
pub(super) fn switch_group(
    group: &GroupName,
    node: &Versioned<GroupMeta>,
    record: &Versioned<Record>,
    group_record: &Versioned<GroupRecord>,
    state: GroupState,
) -> Option<Write> {
    let topic = &node.value.topic;
    let mut meta = node.value.clone();
    meta.cluster = record.value.to.clone()?;
    let data = GroupRecord { state, ..group_record.value.clone() }.encode();
    let mut ops = vec![
        WriteOp::Check { path: path::migration(topic), version: record.version },
        WriteOp::Set { path: path::group(group), data: meta.encode(), version: node.version },
        WriteOp::Set { path: path::migration_group(topic, group), data, version: group_record.version },
    ];
    if without(Safeguard::CheckedGroupMove) {
        ops.remove(0);
    }
    Some(Write { purpose: format!("switch group {group} to {}", meta.cluster), ops })
}

#[cfg(test)]
mod tests {
    use super::{MemberEffect::*, *};

    #[test]
    fn placement_changes_are_reported_with_stops_first() {
        let [a, b] = ["a", "b"].map(|name| move || ClusterName::new(name).unwrap());
        let on_a = Placement::at(a());
        let paused = ClusterPlacement { handled: false, ..ClusterPlacement::active(b()) };
        let draining = ClusterPlacement { marks: Some(vec![7]), ..ClusterPlacement::active(a()) };
        let both = Placement { guests: vec![draining, paused], held: None };
        let held = Placement { held: Some("why".to_owned()), ..on_a.clone() };

        let commit = CommitMarks { cluster: a(), upto: Some(vec![7]) };
        let expected = [commit, Join { cluster: b(), start: None }, Pause { cluster: b() }];
        assert_eq!(changes(&on_a, &both), expected);
        assert_eq!(changes(&both, &both), []);
        assert_eq!(changes(&both, &Placement::at(b())), [Leave { cluster: a() }, Handle { cluster: b() }]);
        assert_eq!(changes(&Placement::at(b()), &both)[0], Pause { cluster: b() });
        assert_eq!(changes(&on_a, &held), [HoldAll { reason: "why".to_owned() }]);
        assert_eq!(changes(&held, &on_a), [Handle { cluster: a() }]);
    }
}
