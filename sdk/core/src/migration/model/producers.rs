//! Producer actors: a [`ProducerParticipant`] and its driver, or a Java client that only follows the topic's entry.

use std::{sync::Arc, time::Duration};

use super::{
    nodes::{RECORD, TOPIC},
    scenario::{Scenario, is_in},
    state::{A, RecordRead, State, cluster, index, topic_name},
    unknown_writers::QuietPeriod,
};
use crate::migration::{
    AckedRanges, Mode, Phase, ProducerEffect, ProducerParticipant, Record, Round, Safeguard, TopicView,
    Versioned, Write, registration::RegistrationData, without,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Status {
    Off,
    /// Registered, but has not read a view yet.
    Registered,
    Running,
    /// Has lost its session, and keeps its last route.
    Lost,
    Gone,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Send {
    pub(super) message: u8,
    pub(super) cluster: usize,
    /// The number of added partitions that the producer knew.
    added: usize,
    /// The offset, once the broker has appended it.
    pub(super) stored: Option<usize>,
    /// The producer has kept its session since the send.
    pub(super) bound: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(super) struct Producer {
    pub(super) java: bool,
    /// A Java client that reads its route before it sets its watch and registers.
    pub(super) registers_late: bool,
    /// The version of the topic's entry when such a client registered.
    pub(super) watches_since: Option<i32>,
    /// It states an earlier protocol version.
    pub(super) is_outdated: bool,
    pub(super) status: Status,
    pub(super) part: ProducerParticipant,
    session: u64,
    pub(super) registered: Option<RegistrationData>,
    /// The registration is out of date.
    is_unpublished: bool,
    /// The versions of the record and the topic's entry in its view.
    seen: (Option<i32>, Option<i32>),
    /// A record that was read while the entry has not been yet.
    half_read: Option<RecordRead>,
    /// The current cluster, or `None` while sends are held.
    pub(super) route: Option<usize>,
    /// The round in which it holds sends and has not yet reported that none is in flight.
    holding: Option<Round>,
    leaving: Option<(Round, usize)>,
    pub(super) pending: Option<Write>,
    pub(super) next: u8,
    pub(super) flight: Vec<Send>,
    max_acked: [Vec<i64>; 2],
    /// The cluster whose acknowledged offsets it collects, and those offsets.
    collected: Option<(usize, AckedRanges)>,
    pub(super) published_ranges: AckedRanges,
    /// When a broker last stored one of its records, if the scenario has a quiet period.
    pub(super) stored_at: Option<Duration>,
    /// The number of added partitions that its client knows on each cluster. A late starter meets a stale broker.
    added: [usize; 2],
    /// The partition count that the record requires on the current cluster.
    required: usize,
    /// The round in which it stopped running.
    pub(super) frozen_in: Option<u64>,
    /// The readiness check that it has yet to answer.
    withheld: Option<Round>,
}

impl Producer {
    pub(super) fn new(java: bool) -> Self {
        Self {
            java,
            registers_late: false,
            watches_since: None,
            is_outdated: false,
            status: Status::Off,
            part: ProducerParticipant::new(topic_name(), Duration::ZERO),
            session: 0,
            registered: None,
            is_unpublished: false,
            seen: (None, None),
            half_read: None,
            route: None,
            holding: None,
            leaving: None,
            pending: None,
            next: 0,
            flight: Vec::new(),
            max_acked: [Vec::new(), Vec::new()],
            collected: None,
            published_ranges: AckedRanges::default(),
            stored_at: None,
            added: [0; 2],
            required: 0,
            frozen_in: None,
            withheld: None,
        }
    }

    pub(super) fn has_session(&self) -> bool {
        matches!(self.status, Status::Registered | Status::Running)
    }

    pub(super) fn has_watch_event(&self, state: &State) -> bool {
        if self.registers_late {
            self.seen.1 != state.version(TOPIC)
        } else {
            self.seen != state.topic_seen()
        }
    }

    fn runs(&self) -> bool {
        matches!(self.status, Status::Running | Status::Lost)
    }

    fn publish(&mut self) {
        let mut data = self.part.data(self.session);
        data.proto -= u32::from(self.is_outdated);
        self.registered = Some(data);
        self.published_ranges = self.part.acked_ranges(self.session).cloned().unwrap_or_default();
        self.is_unpublished = false;
    }

    /// Returns `true` if the producer never lost its session, and has an acknowledged record at or above `offsets`.
    pub(super) fn has_acked_above(&self, at: usize, offsets: &[i64]) -> bool {
        let is_above = self.max_acked[at].iter().zip(offsets).any(|(acked, mark)| acked > mark);
        // A Java producer reports no offsets and has no ordering guarantee.
        !self.java && self.session == 1 && self.has_session() && is_above
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// Creates its session and registration.
    Registers,
    /// Reads its route without a watch.
    ReadsEarly,
    /// Reads and applies a whole view.
    Reads,
    /// Reads one half of a view.
    ReadsHalf,
    /// Its client receives current metadata from this cluster.
    Refreshes(usize),
    Sends,
    /// The broker appends, rejects or acknowledges the send with this index in flight.
    Stored(usize),
    Refused(usize),
    Acked(usize),
    /// The response is lost, and the application may or may not send again.
    TimesOut(usize, bool),
    /// Updates its registration.
    Acknowledges,
    SaysQuiet,
    SaysLeft,
    LimitIsOver,
    Writes,
    LosesSession,
    Leaves,
    Freezes,
    Thaws,
    AnswersCheck,
    /// Its registration is replaced by one with the current protocol version.
    Upgrades,
}

impl Scenario {
    pub(super) fn producers_may(&self, state: &State, out: &mut Vec<(usize, Event)>) {
        for (who, producer) in state.producers.iter().enumerate() {
            let mut may = |event: Event| out.push((who, event));
            if producer.frozen_in.is_some() {
                may(Event::Thaws);
                continue;
            }
            match producer.status {
                Status::Off if producer.registers_late && producer.route.is_none() => may(Event::ReadsEarly),
                Status::Off | Status::Lost => may(Event::Registers),
                Status::Registered => self.may_read(producer, &mut may),
                Status::Running => {
                    if producer.has_watch_event(state) || producer.half_read.is_some() {
                        self.may_read(producer, &mut may);
                    }
                    self.running_may(state, producer, &mut may);
                }
                Status::Gone => {}
            }
            if producer.runs() {
                self.may_send(producer, &mut may);
                let is_stale =
                    |at: &usize| self.partitions[*at] + producer.added[*at] < state.brokers[*at].logs.len();
                (0..2).filter(is_stale).for_each(|at| may(Event::Refreshes(at)));
            }
            Self::flight_may(state, producer, &mut may);
        }
    }

    fn may_read(&self, producer: &Producer, may: &mut impl FnMut(Event)) {
        if producer.java || !self.reads_in_halves {
            may(Event::Reads);
        } else {
            may(Event::ReadsHalf);
        }
    }

    fn running_may(&self, state: &State, producer: &Producer, may: &mut impl FnMut(Event)) {
        let is_idle = producer.flight.is_empty();
        if producer.holding.is_some() && is_idle && !producer.java {
            may(Event::SaysQuiet);
        }
        if let Some((_, from)) = &producer.leaving
            && producer.flight.iter().all(|send| send.cluster != *from)
        {
            may(Event::SaysLeft);
        }
        let waits = producer.route.is_none() && producer.next < self.messages;
        if waits
            && state.budgets.limits > 0
            && producer.pending.is_none()
            && producer.part.holds_for().is_some()
        {
            may(Event::LimitIsOver);
        }
        if state.budgets.freezes > 0 && state.is_in(&Phase::Prepare) {
            may(Event::Freezes);
        }
        if producer.withheld.is_some() && is_idle {
            may(Event::AnswersCheck);
        }
        if producer.is_outdated && self.mode != Mode::Forced {
            may(Event::Upgrades);
        }
        if producer.is_unpublished {
            may(Event::Acknowledges);
        }
        if producer.pending.is_some() {
            may(Event::Writes);
        }
        if state.budgets.losses > 0 {
            may(Event::LosesSession);
        }
        if state.budgets.leaves > 0 && (is_idle || without(Safeguard::LeavingLast)) && !producer.java {
            may(Event::Leaves);
        }
    }

    fn may_send(&self, producer: &Producer, may: &mut impl FnMut(Event)) {
        let Some(route) = producer.route else { return };
        // A producer waits for its sends to another cluster.
        let is_free = producer.flight.len() < self.in_flight
            && producer.flight.iter().all(|send| send.cluster == route);
        let stops = self.lost_stop && producer.status == Status::Lost && !producer.java;
        let is_stale = self.partitions[route] + producer.added[route] < producer.required
            && !without(Safeguard::RefreshedProducers);
        if producer.next < self.messages && is_free && !stops && !is_stale {
            may(Event::Sends);
        }
    }

    fn flight_may(state: &State, producer: &Producer, may: &mut impl FnMut(Event)) {
        let mut behind = [false; 2];
        for (place, send) in producer.flight.iter().enumerate() {
            if state.down && send.cluster == A {
                continue;
            }
            if send.stored.is_some() {
                may(Event::Acked(place));
            } else if std::mem::replace(&mut behind[send.cluster], true) {
                continue;
            } else if state.brokers[send.cluster].closed {
                may(Event::Refused(place));
            } else {
                may(Event::Stored(place));
            }
            if state.budgets.timeouts > 0 {
                may(Event::TimesOut(place, false));
                may(Event::TimesOut(place, true));
            }
        }
    }

    /// Returns `false` if the action is not possible.
    pub(super) fn producer_step(&self, state: &mut State, who: usize, event: &Event) -> bool {
        match event {
            Event::Registers => {
                let version = state.version(TOPIC);
                let producer = &mut state.producers[who];
                producer.session += 1;
                producer.publish();
                producer.status = Status::Registered;
                if producer.registers_late {
                    producer.status = Status::Running;
                    producer.seen = (None, version);
                    producer.watches_since = version;
                }
            }
            Event::Freezes => {
                state.budgets.freezes -= 1;
                state.producers[who].frozen_in = state.record().map(|record| record.value.round);
            }
            Event::Upgrades => {
                state.producers[who].is_outdated = false;
                state.producers[who].publish();
            }
            Event::Thaws => state.producers[who].frozen_in = None,
            Event::AnswersCheck => {
                let round = state.producers[who].withheld.take().expect("a check");
                let producer = &mut state.producers[who];
                let ranges = producer.collected.clone().map_or_default(|(_, ranges)| ranges);
                let effects = producer.part.answer_check(&round, Duration::ZERO, ranges);
                self.producer_effects(state, who, effects);
            }
            Event::ReadsEarly => state.producers[who].route = Some(state.topic_on()),
            Event::Acknowledges => state.producers[who].publish(),
            Event::Reads => self.read_topic(state, who),
            Event::ReadsHalf => self.read_half(state, who),
            Event::Refreshes(at) => {
                state.producers[who].added[*at] = state.brokers[*at].logs.len() - self.partitions[*at];
            }
            Event::Sends => self.send(state, who),
            Event::Stored(place) => self.store(state, who, *place),
            Event::Refused(place) => Self::refuse(state, who, *place),
            Event::Acked(place) => self.acknowledge(state, who, *place),
            Event::TimesOut(place, again) => return self.time_out(state, who, *place, *again),
            Event::SaysQuiet => {
                let source = state.source();
                let producer = &mut state.producers[who];
                let round = producer.holding.take().expect("holding");
                let acked = producer.max_acked[source].clone();
                let ranges = producer.collected.clone().map_or_default(|(_, ranges)| ranges);
                let effects = producer.part.quiet_with(&round, &acked, ranges);
                self.producer_effects(state, who, effects);
            }
            Event::SaysLeft => {
                let producer = &mut state.producers[who];
                let (round, from) = producer.leaving.take().expect("leaving");
                let acked = producer.max_acked[from].clone();
                let effects = producer.part.left(&round, &acked);
                self.producer_effects(state, who, effects);
            }
            Event::LimitIsOver => {
                state.budgets.limits -= 1;
                let producer = &mut state.producers[who];
                let round = producer.part.holds_for().expect("holding");
                let effects = producer.part.hold_limit_over(&round);
                self.producer_effects(state, who, effects);
            }
            Event::Writes => {
                let write = state.producers[who].pending.take().expect("a write");
                let written = state.commit(&write);
                let effects = state.producers[who].part.wrote(written);
                self.producer_effects(state, who, effects);
            }
            Event::LosesSession => {
                state.budgets.losses -= 1;
                let producer = &mut state.producers[who];
                (producer.status, producer.registered) = (Status::Lost, None);
                producer.is_unpublished = false;
                (producer.half_read, producer.pending) = (None, None);
                for send in &mut producer.flight {
                    send.bound = false;
                }
            }
            Event::Leaves => {
                state.budgets.leaves -= 1;
                let flight = std::mem::take(&mut state.producers[who].flight);
                let producer = Producer::new(false);
                *state.producers[who] =
                    Producer { status: Status::Gone, next: self.messages, flight, ..producer };
            }
        }
        true
    }

    fn read_topic(&self, state: &mut State, who: usize) {
        let version = state.version(TOPIC);
        let producer = &mut state.producers[who];
        producer.half_read = None;
        producer.status = Status::Running;
        if producer.java {
            producer.seen = (None, version);
            state.producers[who].route = Some(state.topic_on());
            return;
        }
        let record = state.record();
        self.adopt_topic(state, who, record);
    }

    fn adopt_topic(&self, state: &mut State, who: usize, record: Option<Arc<Versioned<Record>>>) {
        let on = cluster(state.topic_on());
        let producer = &mut state.producers[who];
        producer.seen = (
            record.as_ref().map(|record| record.version),
            state.nodes[TOPIC].as_ref().map(|node| node.version),
        );
        producer.status = Status::Running;
        let growth = record.as_ref().and_then(|record| record.value.last_growth_on(&on));
        producer.required = growth.map_or(0, |barrier| barrier.partitions);
        let view = TopicView { session: Some(producer.session), record, cluster: on };
        if self.withholds_answers
            && let Some(round) = producer.part.withhold_answer(&view)
        {
            producer.withheld = Some(round);
        }
        let effects = producer.part.adopt(view);
        let collects = self.quiet != QuietPeriod::Zero && !is_in(self.producers_without_ranges, who);
        let source = producer.part.ranges_source().map(index).filter(|_| collects);
        if producer.collected.as_ref().map(|(at, _)| *at) != source {
            producer.collected = source.map(|at| (at, AckedRanges::default()));
        }
        self.producer_effects(state, who, effects);
    }

    /// Reads the record and then the entry, and applies both together.
    fn read_half(&self, state: &mut State, who: usize) {
        if without(Safeguard::ReadingOrder) {
            return self.read_apart(state, who);
        }
        match state.producers[who].half_read.take() {
            None => state.producers[who].half_read = Some(RecordRead(state.record())),
            Some(RecordRead(record)) => self.adopt_topic(state, who, record),
        }
    }

    /// Applies the record and the entry independently, as two separate watchers would.
    fn read_apart(&self, state: &mut State, who: usize) {
        let (record, version) = (state.record(), state.version(TOPIC));
        let producer = &mut state.producers[who];
        let is_new_record = producer.seen.0 != record.as_ref().map(|record| record.version);
        if is_new_record && producer.status == Status::Running {
            // The record alone: the node stays as it was seen.
            let on = producer.part.seen_cluster().unwrap_or_else(|| cluster(A));
            producer.seen.0 = record.as_ref().map(|record| record.version);
            let view = TopicView { session: Some(producer.session), record, cluster: on };
            let effects = producer.part.adopt(view);
            return self.producer_effects(state, who, effects);
        }
        producer.seen.1 = version;
        self.adopt_topic(state, who, record);
    }

    fn producer_effects(&self, state: &mut State, who: usize, effects: Vec<ProducerEffect>) {
        for effect in effects {
            let producer = &mut state.producers[who];
            match effect {
                ProducerEffect::Hold { round, .. } => {
                    producer.route = None;
                    producer.holding = round;
                }
                ProducerEffect::Release { cluster } => {
                    (producer.route, producer.holding) = (Some(index(&cluster)), None);
                }
                ProducerEffect::Warm { id, .. } => {
                    let effects = producer.part.warmed(&id);
                    self.producer_effects(state, who, effects);
                }
                ProducerEffect::ReportLeft { round, cluster } => {
                    producer.leaving = Some((round, index(&cluster)));
                }
                ProducerEffect::TakeBack { from, to } => {
                    Self::take_back(state, who, index(&from), index(&to));
                }
                ProducerEffect::Acknowledge => {
                    producer.is_unpublished = producer.has_session();
                    if producer.is_unpublished && !self.acknowledges_later {
                        producer.publish();
                    }
                }
                ProducerEffect::Write(write) => {
                    producer.pending = (producer.status == Status::Running).then_some(write);
                }
                // The model can read at any time.
                ProducerEffect::ReadAgain => {}
            }
        }
    }

    fn take_back(state: &mut State, who: usize, from: usize, to: usize) {
        for place in 0..state.producers[who].flight.len() {
            let send = &mut state.producers[who].flight[place];
            if send.cluster != from {
                continue;
            }
            let (message, was_stored) = (send.message, send.stored.is_some());
            (send.cluster, send.stored) = (to, None);
            state.unknown |= 1 << message;
            if !was_stored {
                state.add_late_send(message, from);
            }
        }
    }

    fn send(&self, state: &mut State, who: usize) {
        let producer = &state.producers[who];
        let message = u8::try_from(who).unwrap() * self.messages + producer.next;
        let route = producer.route.expect("a route");
        let own: u8 = producer.flight.iter().map(|send| 1 << send.message).sum();
        let before = (state.acked | own) & !state.handled & self.same_key(message) & !(1 << message);
        let is_known = (state.handled | state.unknown) >> message & 1 == 1;
        state.before[usize::from(message)] = if is_known { 0 } else { before };
        let producer = &mut state.producers[who];
        let bound = producer.has_session() && !producer.java;
        let added = producer.added[route];
        producer.flight.push(Send { message, cluster: route, added, stored: None, bound });
        producer.next += 1;
    }

    fn store(&self, state: &mut State, who: usize, place: usize) {
        let send = state.producers[who].flight[place].clone();
        let offset = self.append(state, send.message, send.cluster, send.added);
        state.producers[who].flight[place].stored = Some(offset);
        if self.quiet != QuietPeriod::Zero && send.cluster == state.source() {
            state.producers[who].stored_at = Some(state.clock.now);
        }
        self.check_stored(state, &send, offset);
    }

    fn check_stored(&self, state: &mut State, send: &Send, offset: usize) {
        let Some(record) = state.running().filter(|record| !record.value.mode.is_grow()) else { return };
        let is_source = record.value.from.as_ref().is_some_and(|from| index(from) == send.cluster);
        let is_bound = match record.value.mode {
            Mode::Ordered => send.bound,
            Mode::Strict => true,
            _ => false,
        };
        let left = matches!(record.value.phase, Phase::Drain | Phase::Closing)
            && record.value.tail.as_ref() != record.value.to.as_ref();
        let offsets = state.marks().filter(|offsets| offsets.value.id == record.value.id);
        let partition = self.partition(send.message, send.cluster, send.added);
        let mark = offsets.and_then(|offsets| offsets.value.drain_to.get(partition).copied());
        let is_target = record.value.to.as_ref().is_some_and(|to| index(to) == send.cluster);
        if is_target && is_bound && record.value.phase.is_before_the_flip() {
            state.record_violation("a message was stored on the target before the topic was there");
        }
        if is_source && is_bound && left && mark.is_some_and(|mark| i64::try_from(offset).unwrap() >= mark) {
            state.record_violation("a message was stored on the source at or above the cutover offsets");
        }
    }

    fn refuse(state: &mut State, who: usize, place: usize) {
        let send = state.producers[who].flight.remove(place);
        state.forget(send.message);
        if state.topic_on() == send.cluster && !state.is_in(&Phase::Cut) {
            state.record_violation("a send to the topic's own cluster was refused");
        }
    }

    fn acknowledge(&self, state: &mut State, who: usize, place: usize) {
        let partitions = [A, 1].map(|at| state.brokers[at].logs.len());
        let send = state.producers[who].flight.remove(place);
        state.acked |= 1 << send.message;
        let partition = self.partition(send.message, send.cluster, send.added);
        let end = i64::try_from(send.stored.expect("stored")).unwrap() + 1;
        if let Some((_, ranges)) =
            state.producers[who].collected.as_mut().filter(|(at, _)| *at == send.cluster)
        {
            ranges.insert(partition, end - 1..end);
        }
        if self.acks_one {
            let acked = &mut state.producers[who].max_acked[send.cluster];
            acked.resize(partitions[send.cluster], 0);
            acked[partition] = acked[partition].max(end);
        }
        let is_read = state.group_on() == send.cluster || state.running().is_some();
        if !is_read
            && !self.accepts_stragglers
            && state.handled >> send.message & 1 == 0
            && state.topic_on() != send.cluster
        {
            state.record_violation("a message was acknowledged on an abandoned cluster");
        }
    }

    fn time_out(&self, state: &mut State, who: usize, place: usize, again: bool) -> bool {
        let send = state.producers[who].flight[place].clone();
        if again && state.producers[who].next != send.message % self.messages + 1 {
            return false;
        }
        state.budgets.timeouts -= 1;
        state.producers[who].flight.remove(place);
        state.unknown |= 1 << send.message;
        state.forget(send.message);
        if send.stored.is_none() {
            state.add_late_send(send.message, send.cluster);
        }
        if again {
            state.producers[who].next -= 1;
        }
        true
    }
}

impl State {
    pub(super) fn topic_seen(&self) -> (Option<i32>, Option<i32>) {
        (self.version(RECORD), self.version(TOPIC))
    }

    fn source(&self) -> usize {
        self.running().and_then(|record| record.value.from.as_ref().map(index)).unwrap_or(A)
    }

    /// Adds a timed-out send that may still arrive.
    fn add_late_send(&mut self, message: u8, cluster: usize) {
        if self.late_sends.len() < 2 {
            self.late_sends.push((message, cluster));
            self.late_sends.sort_unstable();
        }
    }

    /// Removes the ordering constraints of a message that was not delivered.
    pub(super) fn forget(&mut self, message: u8) {
        for before in &mut self.before {
            *before &= !(1 << message);
        }
        self.before[usize::from(message)] = 0;
    }
}
