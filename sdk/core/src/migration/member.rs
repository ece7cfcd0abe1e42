//! A member's part in a move.

use super::{
    Ack, AckPhase, COPY_PROTO, GroupRecord, GroupState, GroupView, Phase, Placement, Record, StartRule,
    Versioned, Write, WriteOp, Written,
    coordinator::{Safeguard, without},
    member_plan,
};
use crate::{
    metadata::{
        GroupMeta,
        name::{ClusterName, GroupName},
        path,
    },
    migration::registration::{RegistrationData, Role},
};

/// How the members of a group share its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Membership {
    /// Each partition has one owner, and the broker keeps the group's positions.
    Shared,
    /// Every member handles every partition and keeps its own positions.
    Broadcast,
}

/// What a member's driver has to do now. In the order given.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum MemberEffect {
    /// Join this cluster. `start` says how positions are found at every assignment there, from now on until the next
    /// [`MemberEffect::Join`] of it or until it is left. On a cluster that is joined already it only replaces the rule,
    /// and applies it to what is assigned now. Nothing is handled there before [`MemberEffect::Handle`]. Once joined,
    /// with an assignment (also an empty one) whose positions are committed, say [`ConsumerParticipant::joined`] if a move is
    /// stated.
    Join {
        /// The cluster.
        cluster: ClusterName,
        /// The rule of a move; `None`: as without one.
        start: Option<StartRule>,
    },
    /// Handle what comes from this cluster.
    Handle {
        /// The cluster.
        cluster: ClusterName,
    },
    /// Stay joined and poll, but deliver nothing: pause every partition, now and at every assignment, and wait for
    /// handlers that run. Only then say [`ConsumerParticipant::joined`].
    Pause {
        /// The cluster.
        cluster: ClusterName,
    },
    /// Get the positions of owned partitions up to these marks (exclusive), as [`ClusterPlacement::marks`](super::ClusterPlacement::marks)
    /// says. `None`: no more.
    CommitMarks {
        /// The cluster.
        cluster: ClusterName,
        /// The marks, for each partition.
        upto: Option<Vec<i64>>,
    },
    /// Leave this cluster: finish what runs, commit, close.
    Leave {
        /// The cluster.
        cluster: ClusterName,
    },
    /// Handle nothing anywhere until told again; stay joined where it is joined.
    HoldAll {
        /// Why, in words for logs.
        reason: String,
    },
    /// What the registration says has changed: write [`ConsumerParticipant::data`] of the current session there. Repeat until
    /// it stands or is replaced.
    Acknowledge,
    /// Commit this, then say [`ConsumerParticipant::wrote`].
    Write(Write),
    /// Read the view again and adopt it.
    ReadAgain,
}

/// What a member looks at to find out when its group can move.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Watch {
    /// The group's committed positions here …
    pub from: ClusterName,
    /// … have to reach these marks …
    pub drain_to: Vec<i64>,
    /// … and those here …
    pub to: ClusterName,
    /// … have to be at least these, in every partition.
    pub start_at: Vec<i64>,
}

/// One member's part in the moves of its group's topic: one for each subscription.
///
/// | the driver says | when |
/// |---|---|
/// | [`adopt`](Self::adopt) | a view was read, see the module's rules; also the first, and unchanged ones |
/// | [`joined`](Self::joined) | joined on the target, paused, positions of what is assigned there committed |
/// | [`committed`](Self::committed) | the group's positions were read on both clusters, as [`watch`](Self::watch) asks |
/// | [`drained`](Self::drained) | a broadcast member is done with the source up to its marks |
/// | [`finished`](Self::finished) | a broadcast member is done with the tail up to its final end |
/// | [`wrote`](Self::wrote) | a write has ended |
///
/// Each answers effects, which are the differences between [`standing`](Self::standing) before and after. Losing the
/// session changes nothing by itself.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ConsumerParticipant {
    group: GroupName,
    membership: Membership,
    view: Option<GroupView>,
    standing: Placement,
    /// The move whose target is joined and paused.
    joined: Option<String>,
    /// Broadcast: the move whose source is handled up to its marks.
    drained: Option<String>,
    /// Broadcast: the move whose tail is handled up to its final end.
    finished: Option<String>,
    acked: Option<(u64, Ack)>,
}

impl ConsumerParticipant {
    /// The part of a member of `group`.
    pub fn new(group: GroupName, membership: Membership) -> Self {
        Self {
            group,
            membership,
            view: None,
            standing: Placement::default(),
            joined: None,
            drained: None,
            finished: None,
            acked: None,
        }
    }

    /// A view was read.
    pub fn adopt(&mut self, view: GroupView) -> Vec<MemberEffect> {
        let standing = member_plan(&view);
        self.view = Some(view);
        let mut effects = Vec::new();
        self.stand(standing, &mut effects);
        self.acknowledge(&mut effects);
        effects
    }

    /// The member is joined on the target of move `id` and handles nothing there; the positions of all partitions that
    /// are assigned to it there are committed.
    pub fn joined(&mut self, id: &str) -> Vec<MemberEffect> {
        // Paused, and of this move: the target may have been joined for an earlier one, and handled.
        let is_so = self.record().is_some_and(|record| {
            let guest = record.value.to.as_ref().and_then(|to| self.standing.on(to));
            record.value.id == id && guest.is_some_and(|guest| !guest.handled)
        });
        if is_so {
            self.joined = Some(id.to_owned());
        }
        self.acknowledge_now()
    }

    /// What the member has to look at, now and then, to find out when its group can move; `None` when there is nothing
    /// to find out. Then say [`committed`](Self::committed).
    pub fn watch(&self) -> Option<Watch> {
        let view = self.view.as_ref()?;
        let (record, marks, part) = (&view.running()?.value, view.current_marks()?, view.current_part()?);
        let (from, to) = (record.from.clone()?, record.to.clone()?);
        let is_due = record.phase == Phase::Drain
            && self.membership == Membership::Shared
            && view.session.is_some()
            && view.node.value.cluster == from
            && !part.value.is_pending()
            && !marks.drain_to.is_empty();
        let start_at = part.value.start_at.clone();
        is_due.then(|| Watch { from, drain_to: marks.drain_to.clone(), to, start_at })
    }

    /// The group's committed positions, as read from the brokers for this `watch`: on its `from`, and on its `to`. The
    /// group moves when they have come far enough, by a write that also holds the record to what was read.
    pub fn committed(
        &mut self,
        watch: &Watch,
        from: &[Option<i64>],
        to: &[Option<i64>],
    ) -> Vec<MemberEffect> {
        let is_current = self.watch().as_ref() == Some(watch);
        if !is_current || !reaches(from, &watch.drain_to) || !covers(to, &watch.start_at) {
            return Vec::new();
        }
        self.group_moves().map(MemberEffect::Write).into_iter().collect()
    }

    /// A broadcast member has handled the source of move `id` up to its marks, and has its position on the target.
    pub fn drained(&mut self, id: &str) -> Vec<MemberEffect> {
        self.drained = Some(id.to_owned());
        self.acknowledge_now()
    }

    /// A broadcast member has handled the tail of move `id` up to its final end.
    pub fn finished(&mut self, id: &str) -> Vec<MemberEffect> {
        self.finished = Some(id.to_owned());
        self.acknowledge_now()
    }

    /// A write has ended, however.
    pub fn wrote(&mut self, _outcome: Written) -> Vec<MemberEffect> {
        vec![MemberEffect::ReadAgain]
    }

    /// What the registration of `session` has to say now.
    pub fn data(&self, session: u64) -> RegistrationData {
        let ack = self.acked.as_ref().filter(|(of, _)| *of == session).map(|(_, ack)| ack.clone());
        RegistrationData { proto: COPY_PROTO, ack, ..RegistrationData::new(Role::Member) }
    }

    /// Where the member stands, as the effects so far have said.
    pub fn standing(&self) -> &Placement {
        &self.standing
    }

    /// What was acknowledged last, of whatever session; for status.
    pub fn acknowledged(&self) -> Option<&Ack> {
        self.acked.as_ref().map(|(_, ack)| ack)
    }

    fn record(&self) -> Option<&Versioned<Record>> {
        self.view.as_ref()?.running()
    }

    /// Says the differences to where the member stood.
    fn stand(&mut self, standing: Placement, effects: &mut Vec<MemberEffect>) {
        if let Some(reason) = &standing.held {
            if self.standing.held.is_none() {
                effects.push(MemberEffect::HoldAll { reason: reason.clone() });
            }
            self.standing.held = standing.held;
            return;
        }
        let was_held = self.standing.held.is_some();
        // First what stops, then what begins.
        for guest in &standing.guests {
            let before = self.standing.on(&guest.cluster);
            let joins = before.is_none_or(|before| before.start != guest.start);
            if before.is_some() && !guest.handled && (before.is_some_and(|before| before.handled) || joins) {
                effects.push(MemberEffect::Pause { cluster: guest.cluster.clone() });
            }
        }
        let gone = self.standing.guests.iter().filter(|guest| standing.on(&guest.cluster).is_none());
        effects.extend(gone.map(|guest| MemberEffect::Leave { cluster: guest.cluster.clone() }));
        for guest in &standing.guests {
            let cluster = guest.cluster.clone();
            let before = self.standing.on(&cluster);
            if before.is_none_or(|before| before.start != guest.start) {
                effects.push(MemberEffect::Join { cluster: cluster.clone(), start: guest.start.clone() });
            }
            if before.and_then(|before| before.marks.as_ref()) != guest.marks.as_ref() {
                effects
                    .push(MemberEffect::CommitMarks { cluster: cluster.clone(), upto: guest.marks.clone() });
            }
            if guest.handled && (was_held || before.is_none_or(|before| !before.handled)) {
                effects.push(MemberEffect::Handle { cluster });
            } else if !guest.handled && before.is_none() {
                effects.push(MemberEffect::Pause { cluster });
            }
        }
        self.standing = standing;
    }

    fn acknowledge_now(&mut self) -> Vec<MemberEffect> {
        let mut effects = Vec::new();
        self.acknowledge(&mut effects);
        effects
    }

    /// Acknowledges what is so under the session of the view, if it does not stand there yet.
    fn acknowledge(&mut self, effects: &mut Vec<MemberEffect>) {
        let Some(due) = self.due_ack() else { return };
        if self.acked.as_ref() != Some(&due) {
            self.acked = Some(due);
            effects.push(MemberEffect::Acknowledge);
        }
    }

    fn due_ack(&self) -> Option<(u64, Ack)> {
        let session = self.view.as_ref()?.session?;
        let record = &self.record()?.value;
        let is_of = |id: &Option<String>| id.as_ref() == Some(&record.id);
        let is_broadcast = self.membership == Membership::Broadcast;
        let (phase, is_so) = match record.phase {
            Phase::Prepare | Phase::Fence => (AckPhase::Prepare, is_of(&self.joined)),
            Phase::Drain => (AckPhase::Drain, is_broadcast && is_of(&self.drained)),
            Phase::Closing => (AckPhase::Closing, is_broadcast && is_of(&self.finished)),
            _ => return None,
        };
        is_so.then(|| (session, Ack::of(record, phase)))
    }

    fn group_moves(&self) -> Option<Write> {
        let view = self.view.as_ref()?;
        let (record, part) = (view.running()?, view.current_part()?);
        group_moves(&self.group, &view.node, GroupMoves { record, part, state: GroupState::Moved })
    }
}

/// Whether every mark is reached. A partition of which nothing was ever committed has nothing below its mark only if
/// that is the very beginning.
pub(super) fn reaches(positions: &[Option<i64>], marks: &[i64]) -> bool {
    let position = |partition: usize| positions.get(partition).copied().flatten();
    let mut marks = marks.iter().enumerate();
    marks.all(|(partition, mark)| position(partition).map_or(*mark <= 0, |position| position >= *mark))
}

/// Whether every partition has a commit, and at least at its start: a client without one would begin elsewhere.
pub(super) fn covers(positions: &[Option<i64>], starts: &[i64]) -> bool {
    let position = |partition: usize| positions.get(partition).copied().flatten();
    let mut starts = starts.iter().enumerate();
    starts.all(|(partition, start)| position(partition).is_some_and(|position| position >= *start))
}

/// What the write is decided on by which a group moves.
#[derive(Clone, Copy)]
pub(super) struct GroupMoves<'a> {
    pub(super) record: &'a Versioned<Record>,
    pub(super) part: &'a Versioned<GroupRecord>,
    pub(super) state: GroupState,
}

/// The write by which a group goes to the target: its node, its part, and the record as read.
pub(super) fn group_moves(
    group: &GroupName,
    node: &Versioned<GroupMeta>,
    on: GroupMoves<'_>,
) -> Option<Write> {
    let GroupMoves { record, part, state } = on;
    let topic = &node.value.topic;
    let mut meta = node.value.clone();
    meta.cluster = record.value.to.clone()?;
    let moved = GroupRecord { state, ..part.value.clone() };
    let mut ops = vec![
        WriteOp::Check { path: path::migration(topic), version: record.version },
        WriteOp::Set { path: path::group(group), data: meta.encode(), version: node.version },
        WriteOp::Set {
            path: path::migration_group(topic, group),
            data: moved.encode(),
            version: part.version,
        },
    ];
    if without(Safeguard::CheckedGroupMove) {
        ops.remove(0);
    }
    Some(Write { purpose: format!("group {group} goes to {}", meta.cluster), ops })
}
