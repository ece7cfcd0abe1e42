//! Group members: an SDK consumer runs [`ConsumerCutover`], and a Java consumer only follows the group's entry.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{
    copy::CopyScenario,
    nodes::{GROUP, MARKS, PART, RECORD},
    producers::Status,
    scenario::Scenario,
    state::{A, B, Broker, GAP, OLD, RecordRead, State, cluster, group_name, index, topic_name},
};
use crate::{
    consumer::commit_metadata::StartTag,
    metadata::{ChangeId, ClusterSpec, SecretsMark, name::ClusterName},
    migration::{
        ActiveMigration, ClusterPlacement, ConsumerBarriers, ConsumerParticipant, Membership, Phase, Record,
        Safeguard, StartRule, Versioned, Write, registration::RegistrationData, without,
    },
    routing::{
        cutover::{
            ClientProgress, ClientTarget, ConsumerCutover, CutoverEffect, CutoverStatus, DrainCondition,
            DrainTimeouts, GroupOffsets, OffsetsQuery, PartitionOffsets,
        },
        history::Loss,
        resolve::group_target,
        route::{GroupRoute, Source},
    },
};

/// The clock stays at zero, except in the step in which a drain times out.
const NOW: Duration = Duration::ZERO;
const TIMEOUT: Duration = Duration::from_secs(60);

/// The versions of the record, the cutover offsets, the group record and the group's entry.
type Versions = [Option<i32>; 4];

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Member {
    pub(super) java: bool,
    pub(super) status: Status,
    /// `None` for a Java consumer, and before the first route.
    cutover: Option<ConsumerCutover>,
    /// The cluster of the primary client.
    primary: usize,
    /// For each cluster, whether a member that starts at the latest offset has come to it from the other.
    has_switched: [bool; 2],
    /// Offsets that a probe has read and the machine has not received yet.
    reading: Option<(OffsetsQuery, Vec<GroupOffsets>)>,
    session: u64,
    pub(super) registered: Option<RegistrationData>,
    seen: Versions,
    half_read: Option<RecordRead>,
    pub(super) joined: [Option<ClusterPlacement>; 2],
    pub(super) pending: Option<Write>,
    barriers: [ConsumerBarriers; 2],
}

impl Member {
    pub(super) fn new(java: bool) -> Self {
        Self {
            java,
            status: Status::Off,
            cutover: None,
            primary: A,
            has_switched: [false; 2],
            reading: None,
            session: 0,
            registered: None,
            seen: [None; 4],
            half_read: None,
            joined: [None, None],
            pending: None,
            barriers: Default::default(),
        }
    }

    pub(super) fn has_session(&self) -> bool {
        matches!(self.status, Status::Registered | Status::Running) && self.registered.is_some()
    }

    pub(super) fn has_read_group(&self, state: &State) -> bool {
        self.cutover.as_ref().is_some_and(|cutover| index(&cutover.route().cluster.name) == state.group_on())
    }

    pub(super) fn is_switching(&self) -> bool {
        self.cutover.as_ref().is_some_and(ConsumerCutover::is_switching)
    }

    fn is_fenced(&self) -> bool {
        let migration = self.cutover.as_ref().and_then(|cutover| cutover.route().moving.as_ref());
        migration.is_some_and(|it| it.record.value.mode.is_grow() && it.record.value.phase == Phase::Fence)
    }

    fn register(&mut self) {
        self.registered = Some(ConsumerParticipant::new(group_name(), Membership::Shared).data(self.session));
    }

    fn machine(&mut self) -> &mut ConsumerCutover {
        self.cutover.as_mut().expect("an SDK member that has read a route")
    }

    fn runs(&self) -> bool {
        matches!(self.status, Status::Running | Status::Lost)
    }
}

/// A member's client on one cluster.
struct Client<'a> {
    who: usize,
    placement: &'a ClusterPlacement,
    broker: &'a Broker,
}

impl ClientProgress for Client<'_> {
    fn cluster(&self) -> &ClusterName {
        &self.placement.cluster
    }

    /// The model commits start offsets in the step that assigns a partition.
    fn has_started(&self, tag: &StartTag) -> bool {
        self.placement.start.as_ref().is_some_and(|start| start.tag == *tag)
    }

    fn has_committed(&self, offsets: &[i64]) -> bool {
        let mut partitions = self.broker.owners.iter().zip(self.broker.committed()).zip(offsets);
        partitions.all(|((owner, committed), offset)| *owner != Some(self.who) || committed >= Some(*offset))
    }

    fn partition_count(&self) -> usize {
        self.broker.owners.iter().filter(|owner| **owner == Some(self.who)).count()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Registers,
    Reads,
    ReadsHalf,
    /// Handles the next record, by cluster and partition.
    Handles(usize, usize),
    /// Commits the handled records.
    Commits(usize, usize),
    /// Commits the cutover offset after fetching up to it.
    CommitsCutoverOffset(usize, usize),
    /// Reads the offsets for one of the machine's queries.
    Probes(usize),
    /// Passes an earlier reading to the machine.
    ReceivesOffsets,
    /// An operator gives up the dead cluster of one of the machine's queries.
    GivesUp(usize),
    /// Finds that its group has passed the first barrier on this cluster.
    PassesBarrier(usize),
    /// Finds the partitions that were added on this cluster.
    Discovers(usize),
    /// The hold limit of a partition increase expires.
    LimitIsOver,
    Writes,
    LosesSession,
    Crashes,
    Stops,
    /// Takes over a partition from another member in a rebalance.
    Takes(usize, usize),
}

impl Scenario {
    pub(super) fn members_may(&self, state: &State, out: &mut Vec<(usize, Event)>) {
        for (who, member) in state.members.iter().enumerate() {
            let mut may = |event: Event| out.push((who, event));
            match member.status {
                Status::Off if !self.copy.allows_consumer_start(state) => {}
                Status::Off | Status::Lost => may(Event::Registers),
                Status::Registered => self.member_may_read(member, &mut may),
                Status::Running => {
                    if member.seen != state.group_versions(member.java) || member.half_read.is_some() {
                        self.member_may_read(member, &mut may);
                    }
                    Self::running_member_may(state, who, &mut may);
                }
                Status::Gone => {}
            }
            if member.runs() {
                self.may_handle(state, who, &mut may);
            }
        }
    }

    fn member_may_read(&self, member: &Member, may: &mut impl FnMut(Event)) {
        may(if member.java || !self.members_read_in_halves { Event::Reads } else { Event::ReadsHalf });
    }

    fn running_member_may(state: &State, who: usize, may: &mut impl FnMut(Event)) {
        let member = &state.members[who];
        for (number, query) in state.queries(who).iter().enumerate() {
            let at = index(&query.clusters[0].name);
            let is_manual = matches!(query.condition, DrainCondition::StableLogEnd { .. });
            let is_dead = is_manual && state.down && at == A;
            if !is_dead && member.reading.is_none() {
                may(Event::Probes(number));
            }
            if is_dead {
                may(Event::GivesUp(number));
            }
        }
        if member.reading.is_some() {
            may(Event::ReceivesOffsets);
        }
        if member.pending.is_some() {
            may(Event::Writes);
        } else if state.budgets.limits > 0 && member.is_fenced() {
            may(Event::LimitIsOver);
        }
        if state.budgets.member_losses > 0 && member.has_session() {
            may(Event::LosesSession);
        }
        if state.budgets.member_crashes > 0 {
            may(Event::Crashes);
        }
        if state.budgets.stops > 0 {
            may(Event::Stops);
        }
    }

    fn may_handle(&self, state: &State, who: usize, may: &mut impl FnMut(Event)) {
        for at in [A, B] {
            let broker = &state.brokers[at];
            let Some(joined) = &state.members[who].joined[at] else { continue };
            if state.down && at == A {
                continue;
            }
            let barriers = &state.members[who].barriers[at];
            if barriers.pending().first().is_some_and(|barrier| broker.has_passed(barrier)) {
                may(Event::PassesBarrier(at));
            }
            if broker.owners.contains(&None) {
                may(Event::Discovers(at));
            }
            for partition in 0..broker.logs.len() {
                if broker.owners[partition] != Some(who) {
                    if self.rebalances && broker.owners[partition].is_some() {
                        may(Event::Takes(at, partition));
                    }
                    continue;
                }
                let limit = barriers.limit(partition).map_or(usize::MAX, |limit| limit.try_into().unwrap());
                let is_sealed = broker.read_only && broker.closed;
                if joined.handled && !is_sealed && broker.at[partition] < broker.high[partition].min(limit) {
                    may(Event::Handles(at, partition));
                }
                let committed = broker.committed()[partition].unwrap_or(-1);
                let position = i64::try_from(broker.at[partition]).unwrap();
                if joined.handled && self.commits_later && committed < position {
                    may(Event::Commits(at, partition));
                }
                let mark = joined.marks.as_ref().and_then(|offsets| offsets.get(partition).copied());
                if joined.handled && mark.is_some_and(|mark| committed < mark && position >= mark) {
                    may(Event::CommitsCutoverOffset(at, partition));
                }
            }
        }
    }

    pub(super) fn member_step(&self, state: &mut State, who: usize, event: &Event) {
        match event {
            Event::Registers => {
                let member = &mut state.members[who];
                member.session += 1;
                member.register();
                member.status = Status::Registered;
            }
            Event::Reads => {
                let record = state.record();
                self.read_route(state, who, record);
            }
            Event::ReadsHalf => self.member_reads_half(state, who),
            Event::Handles(at, partition) => self.handle(state, who, *at, *partition),
            Event::Commits(at, partition) => {
                let broker = &mut state.brokers[*at];
                broker.commits[*partition] = Some((i64::try_from(broker.at[*partition]).unwrap(), None));
            }
            Event::CommitsCutoverOffset(at, partition) => {
                let joined = state.members[who].joined[*at].as_ref();
                let mark = joined.and_then(|joined| joined.marks.as_ref()?.get(*partition).copied());
                state.brokers[*at].commits[*partition] = mark.map(|mark| (mark, None));
            }
            Event::Probes(number) => {
                let query = state.queries(who).swap_remove(*number);
                let offsets = state.group_offsets(&query);
                state.members[who].reading = Some((query, offsets));
                // A delay matters only where logs grow and drains restart; a committed offset never decreases.
                if self.budgets.switches == 0 {
                    self.receive_offsets(state, who);
                }
            }
            Event::ReceivesOffsets => self.receive_offsets(state, who),
            Event::GivesUp(number) => {
                let query = state.queries(who).swap_remove(*number);
                state.members[who].machine().give_up(&query.clusters[0].name, Loss::GivenUp);
                self.run_machine(state, who);
            }
            Event::PassesBarrier(at) => {
                let barriers = &mut state.members[who].barriers[*at];
                barriers.pass(&barriers.pending()[0].id.clone());
            }
            Event::Discovers(at) => self.assign_unowned(state, who, *at),
            Event::LimitIsOver => {
                state.budgets.limits -= 1;
                state.members[who].machine().poll(TIMEOUT, CutoverStatus::default());
                self.perform_effects(state, who);
                assert!(state.members[who].pending.is_some(), "the member ends the round");
            }
            Event::Writes => {
                let write = state.members[who].pending.take().expect("a write");
                state.commit(&write);
                state.members[who].machine().handle_write_finished();
            }
            Event::LosesSession => {
                state.budgets.member_losses -= 1;
                let member = &mut state.members[who];
                // A Java consumer keeps watching its entry.
                member.status = if member.java { Status::Running } else { Status::Lost };
                member.registered = None;
                member.half_read = None;
                if member.pending.take().is_some() {
                    member.machine().handle_write_finished();
                }
            }
            Event::Crashes => {
                state.budgets.member_crashes -= 1;
                state.dirty = true;
                self.stop_member(state, who, false);
            }
            Event::Stops => {
                state.budgets.stops -= 1;
                self.stop_member(state, who, true);
            }
            Event::Takes(at, partition) => {
                self.commit_at_release(state, *at, *partition);
                self.assign(state, who, *at, *partition);
            }
        }
    }

    fn stop_member(&self, state: &mut State, who: usize, cleanly: bool) {
        for at in [A, B] {
            if state.members[who].joined[at].is_some() {
                self.release(state, who, at, cleanly);
            }
        }
        *state.members[who] = Member::new(state.members[who].java);
    }

    fn read_route(&self, state: &mut State, who: usize, record: Option<Arc<Versioned<Record>>>) {
        let (on, seen) = (state.group_on(), state.group_versions(state.members[who].java));
        let (offsets, part) = (state.marks(), state.part());
        let part = part.filter(|part| self.copy != CopyScenario::OldConsumers || !part.value.is_pending());
        let node = state.group_node().expect("a group");
        let member = &mut state.members[who];
        member.half_read = None;
        member.seen = seen;
        member.status = Status::Running;
        if member.java {
            return self.follow_group_entry(state, who, on);
        }
        member.seen[0] = record.as_ref().map(|record| record.version);
        for (at, barriers) in member.barriers.iter_mut().enumerate() {
            barriers.adopt(record.as_ref().map(|record| &record.value), &cluster(at));
        }
        let at = index(&group_target(record.as_ref().map(|record| &record.value), &node.value, &[]).cluster);
        let route = Arc::new(GroupRoute {
            group: group_name(),
            topic: topic_name(),
            cluster: cluster_spec(at),
            consume_from: node.value.consume_from,
            broadcast: false,
            suspended: false,
            consumer: BTreeMap::new(),
            moving: record.map(|record| {
                Arc::new(ActiveMigration {
                    marks: offsets.map(|offsets| offsets.value.clone()),
                    part: part.as_deref().cloned(),
                    node: Some(Versioned::clone(&node)),
                    specs: [A, B].map(cluster_spec).into(),
                    ..ActiveMigration::new(Versioned::clone(&record))
                })
            }),
            session: Some(member.session),
            changed: ChangeId::default(),
            source: Source::Registry,
        });
        if let Some(cutover) = &mut member.cutover {
            cutover.handle_route(route, Membership::Shared);
        } else {
            let timeouts = DrainTimeouts { stalled: TIMEOUT, unreachable: TIMEOUT };
            let cutover =
                member.cutover.insert(ConsumerCutover::new(route, Membership::Shared, timeouts, None));
            let primary = cutover.primary().clone();
            self.open_primary(state, who, primary);
        }
        self.run_machine(state, who);
    }

    /// A Java consumer restarts on the cluster in the group's entry.
    fn follow_group_entry(&self, state: &mut State, who: usize, on: usize) {
        let other = 1 - on;
        if state.members[who].joined[other].is_some() {
            self.release(state, who, other, true);
            // Every restart registers the consumer again.
            state.members[who].register();
        }
        if state.members[who].joined[on].is_none() {
            self.join(state, who, ClusterPlacement::active(cluster(on)));
        }
    }

    fn member_reads_half(&self, state: &mut State, who: usize) {
        match state.members[who].half_read.take() {
            None => state.members[who].half_read = Some(RecordRead(state.record())),
            Some(RecordRead(record)) => self.read_route(state, who, record),
        }
    }

    fn receive_offsets(&self, state: &mut State, who: usize) {
        let (query, offsets) = state.members[who].reading.take().expect("a reading");
        state.members[who].machine().handle_offsets(NOW, &query, Some(&offsets));
        self.run_machine(state, who);
    }

    /// Performs the machine's effects in the order of the SDK's poll loop.
    fn run_machine(&self, state: &mut State, who: usize) {
        self.perform_effects(state, who);
        state.members[who].machine().poll(NOW, CutoverStatus::default());
        self.perform_effects(state, who);
        let mut cutover = state.members[who].cutover.take().expect("an SDK member");
        cutover.handle_progress(state.clients(who).each_ref().map(Option::as_ref));
        state.members[who].cutover = Some(cutover);
        self.perform_effects(state, who);
    }

    fn perform_effects(&self, state: &mut State, who: usize) {
        while let Some(effect) = state.members[who].machine().next_effect() {
            let member = &mut state.members[who];
            let primary = member.primary;
            match effect {
                CutoverEffect::UpdatePrimary { target, rejoin }
                | CutoverEffect::UpdateSecondary { target, rejoin } => {
                    let at = index(target.cluster());
                    if rejoin && at == primary {
                        member.machine().handle_connection(false);
                    }
                    if rejoin {
                        self.release(state, who, at, true);
                    }
                    self.join(state, who, target.placement);
                }
                CutoverEffect::RestartPrimary(target) => {
                    self.release(state, who, primary, true);
                    self.open_primary(state, who, target);
                }
                CutoverEffect::SwitchPrimary { target, .. } => {
                    member.has_switched[index(target.cluster())] = self.latest;
                    self.release(state, who, primary, true);
                    self.open_primary(state, who, target);
                }
                CutoverEffect::Promote(target) => {
                    member.has_switched[index(target.cluster())] = self.latest;
                    self.open_primary(state, who, target);
                }
                CutoverEffect::OpenSecondary(target) => {
                    member.has_switched[index(target.cluster())] =
                        self.latest && !target.starts_as_new_group();
                    self.join(state, who, target.placement);
                }
                CutoverEffect::CloseSecondary => self.release(state, who, 1 - primary, true),
                CutoverEffect::Acknowledge { session, data } => {
                    if member.has_session() && session == member.session {
                        member.registered = Some(data);
                    }
                }
                CutoverEffect::Write(write) => member.pending = Some(write),
                CutoverEffect::ReportSwitchPending(_)
                | CutoverEffect::ReportDetour { .. }
                | CutoverEffect::ReportAbandoned { .. } => {}
            }
        }
        state.members[who].machine().handle_connection(true);
    }

    fn open_primary(&self, state: &mut State, who: usize, target: ClientTarget) {
        state.members[who].primary = index(target.cluster());
        self.join(state, who, target.placement);
    }

    /// Joins the group on a cluster, or changes the placement of a client that has joined.
    fn join(&self, state: &mut State, who: usize, placement: ClusterPlacement) {
        let (at, start) = (index(&placement.cluster), placement.start.clone());
        if state.members[who].joined[at].replace(placement).is_some_and(|before| before.start == start) {
            return;
        }
        for partition in 0..state.brokers[at].logs.len() {
            if state.brokers[at].owners[partition] == Some(who) {
                Self::apply_rule(state, who, at, partition);
            }
        }
        self.assign_unowned(state, who, at);
    }

    /// Applies a new start rule to an assigned partition. The offset never moves back.
    fn apply_rule(state: &mut State, who: usize, at: usize, partition: usize) {
        let Some(ClusterPlacement { start: Some(rule), .. }) = &state.members[who].joined[at] else { return };
        if rule.is_pending() {
            return;
        }
        let broker = &mut state.brokers[at];
        let committed = broker.commits[partition].clone();
        let position =
            rule.position(partition, committed.as_ref().map(|(offset, tag)| (*offset, tag.as_ref())));
        if committed.is_none_or(|(offset, _)| offset < position) {
            broker.commits[partition] = Some((position, Some(rule.tag.clone())));
        }
        broker.at[partition] = broker.at[partition].max(usize::try_from(position).unwrap());
        state.pass_gaps((at, partition));
    }

    fn assign_unowned(&self, state: &mut State, who: usize, at: usize) {
        for partition in 0..state.brokers[at].logs.len() {
            if state.brokers[at].owners[partition].is_none() {
                self.assign(state, who, at, partition);
            }
        }
    }

    /// Assigns a partition to a member, which looks up its start offset.
    fn assign(&self, state: &mut State, who: usize, at: usize, partition: usize) {
        let member = &state.members[who];
        let rule = member.joined[at].as_ref().and_then(|joined| joined.start.clone());
        let java = member.java;
        let has_switched = member.has_switched[at];
        let broker = &mut state.brokers[at];
        broker.owners[partition] = Some(who);
        if rule.as_ref().is_some_and(StartRule::is_pending) {
            return;
        }
        // The commit of an aborted migration counts as none, so the member replaces it even at the same offset.
        let is_void = |tag: &StartTag| rule.as_ref().is_some_and(|rule| rule.voids(tag));
        let committed =
            broker.commits[partition].clone().filter(|(_, tag)| !tag.as_ref().is_some_and(is_void));
        let position = match (&rule, &committed) {
            (Some(rule), _) => {
                rule.position(partition, committed.as_ref().map(|(offset, tag)| (*offset, tag.as_ref())))
            }
            (None, Some((offset, _))) => *offset,
            // ZMS's Java client ignores `latest` here, and so does a member that comes from another cluster.
            // A partition that was added after the group's start is read from its beginning.
            (None, None) if self.latest && !java && !has_switched && partition < self.partitions[at] => {
                i64::try_from(broker.high[partition]).unwrap()
            }
            (None, None) => 0,
        };
        broker.at[partition] = usize::try_from(position).unwrap();
        if !java && committed.is_none_or(|(offset, _)| offset != position) {
            broker.commits[partition] = Some((position, rule.map(|rule| rule.tag)));
        }
        Self::check_start_offset(state, at, partition, position);
        state.pass_gaps((at, partition));
    }

    /// A start offset must not skip an unhandled record.
    fn check_start_offset(state: &mut State, at: usize, partition: usize, position: i64) {
        let is_lost = |message: u8| state.acked >> message & 1 == 1 && state.handled >> message & 1 == 0;
        let is_skipped = state.brokers[at].messages(partition, 0, position).any(is_lost);
        if is_skipped {
            state.record_violation("a start offset skips an acknowledged record");
        }
    }

    fn commit_at_release(&self, state: &mut State, at: usize, partition: usize) {
        let broker = &mut state.brokers[at];
        let position = i64::try_from(broker.at[partition]).unwrap();
        let committed = broker.committed()[partition];
        // Skipping a gap does not cause a commit.
        if self.commits_later && committed.is_some_and(|committed| committed < position) {
            broker.commits[partition] = Some((position, None));
        }
    }

    fn release(&self, state: &mut State, who: usize, at: usize, cleanly: bool) {
        state.members[who].joined[at] = None;
        for partition in 0..state.brokers[at].logs.len() {
            if state.brokers[at].owners[partition] != Some(who) {
                continue;
            }
            if cleanly {
                self.commit_at_release(state, at, partition);
            }
            state.brokers[at].owners[partition] = None;
            state.brokers[at].at[partition] = 0;
            let successor = (0..state.members.len()).find(|other| state.members[*other].joined[at].is_some());
            if let Some(successor) = successor {
                self.assign(state, successor, at, partition);
            }
        }
    }

    fn handle(&self, state: &mut State, who: usize, at: usize, partition: usize) {
        let broker = &mut state.brokers[at];
        let entry = broker.logs[partition][broker.at[partition]];
        broker.at[partition] += 1;
        if !self.commits_later {
            broker.commits[partition] = Some((i64::try_from(broker.at[partition]).unwrap(), None));
        }
        self.check_handled(state, who, at, entry);
        state.pass_gaps((at, partition));
    }

    fn check_handled(&self, state: &mut State, who: usize, at: usize, entry: u8) {
        if entry == OLD {
            if at == B {
                state.record_violation("an old message of the target was handled again");
            }
            return;
        }
        Self::check_target_is_paused(state, who, at);
        let bit = 1 << entry;
        if state.handled & bit != 0 {
            if self.checks_twice && state.unknown & bit == 0 && !state.dirty {
                state.record_violation("a message was handled twice, though nothing crashed");
            }
            return;
        }
        if self.checks_order && state.before[usize::from(entry)] & !state.handled != 0 {
            state.record_violation("a message was handled before one that precedes it");
        }
        state.handled |= bit;
        for before in &mut state.before {
            *before &= !bit;
        }
        state.before[usize::from(entry)] = 0;
    }

    /// No member with a session consumes the target before its group has switched.
    fn check_target_is_paused(state: &mut State, who: usize, at: usize) {
        let member = &state.members[who];
        let Some(record) = state.running() else { return };
        let is_target = record.value.to.as_ref().is_some_and(|to| index(to) == at);
        let fenced = matches!(record.value.phase, Phase::Fence | Phase::Cut | Phase::Drain);
        if is_target && fenced && member.has_session() && !member.java && state.group_on() != at {
            state.record_violation("a member consumed the target before its group had switched");
        }
    }
}

impl State {
    fn clients(&self, who: usize) -> [Option<Client<'_>>; 2] {
        [A, B].map(|at| {
            Some(Client { who, placement: self.members[who].joined[at].as_ref()?, broker: &self.brokers[at] })
        })
    }

    fn queries(&self, who: usize) -> Vec<OffsetsQuery> {
        let Some(cutover) = &self.members[who].cutover else { return Vec::new() };
        cutover.queries(self.clients(who).each_ref().map(Option::as_ref))
    }

    fn group_offsets(&self, query: &OffsetsQuery) -> Vec<GroupOffsets> {
        let is_manual = matches!(query.condition, DrainCondition::StableLogEnd { .. });
        let read = |broker: &Broker| {
            let offsets = |(partition, end): (usize, i64)| {
                let commit = &broker.commits[partition];
                let committed = commit.as_ref().map(|(offset, _)| *offset);
                // The SDK's probe passes over the last offsets of a log if they have no record.
                let is_gap = is_manual && !broker.remains(partition, committed.unwrap_or(0), i64::MAX);
                PartitionOffsets {
                    committed: if is_gap { committed.max(Some(end)) } else { committed },
                    tag: commit.as_ref().and_then(|(_, tag)| tag.clone()),
                    log: Some(0..end),
                }
            };
            (0..).zip(broker.ends().into_iter().enumerate().map(offsets)).collect()
        };
        query.clusters.iter().map(|spec| read(&self.brokers[index(&spec.name)])).collect()
    }

    fn group_versions(&self, java: bool) -> Versions {
        if java {
            return [None, None, None, self.version(GROUP)];
        }
        [self.version(RECORD), self.version(MARKS), self.version(PART), self.version(GROUP)]
    }

    /// Advances the owner's offset over entries that consumers never receive.
    pub(super) fn pass_gaps(&mut self, (at, partition): (usize, usize)) {
        let broker = &mut self.brokers[at];
        while broker.at[partition] < broker.high[partition]
            && broker.logs[partition].get(broker.at[partition]) == Some(&GAP)
        {
            broker.at[partition] += 1;
        }
    }
}

pub(super) fn cluster_spec(at: usize) -> Arc<ClusterSpec> {
    thread_local!(static SPECS: [Arc<ClusterSpec>; 2] = [A, B].map(|at| Arc::new(ClusterSpec {
        name: cluster(at),
        bootstrap: String::new(),
        kafka_id: None,
        properties: BTreeMap::new(),
        secrets: SecretsMark::default(),
        changed: ChangeId::default(),
    })));
    SPECS.with(|specs| Arc::clone(&specs[at]))
}

/// Returns whether a coordinator commits without joining the group, which brokers accept for any empty group.
pub(super) fn commits_plainly() -> bool {
    without(Safeguard::MemberCommit)
}
