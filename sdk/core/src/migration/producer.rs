//! A producer's part in a move.

use std::time::Duration;

use super::{
    Ack, AckPhase, Mode, PROTO, Phase, ProducerRoute, Record, Round, TopicView, Versioned, Write, WriteOp,
    Written, ack::producers_ack, producer_route,
};
use crate::{
    metadata::{
        name::{ClusterName, TopicName},
        path,
    },
    migration::registration::{RegistrationData, Role},
};

/// What a producer's driver has to do now. In the order given.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ProducerEffect {
    /// Hold new sends of the topic; what was accepted before goes on. When `round` is stated: as soon as nothing of the
    /// topic is in flight any more, on any cluster and by any profile, say [`ProducerParticipant::quiet`]; and when `limit` has
    /// passed since holding began (by the own monotonic clock) say [`ProducerParticipant::hold_limit_over`]. Holding again
    /// while holding only replaces round, limit and reason; the count in flight has to be looked at again.
    Hold {
        /// The fence, if it is one that is acknowledged.
        round: Option<Round>,
        /// How long to hold before the round is to be ended. `None`: until the record says otherwise, or the sends'
        /// own deadlines.
        limit: Option<Duration>,
        /// Why, in words for logs and errors.
        reason: String,
    },
    /// Send to this cluster: first wait until nothing of the topic is in flight on another, then send what was held,
    /// then let new sends pass.
    Release {
        /// The cluster.
        cluster: ClusterName,
    },
    /// Make ready to send to this cluster: open it, fetch the topic's metadata, check the right to write. Then say
    /// [`ProducerParticipant::warmed`].
    Warm {
        /// The move.
        id: String,
        /// Its target.
        cluster: ClusterName,
    },
    /// Say [`ProducerParticipant::left`] as soon as nothing of the topic is in flight on this cluster, and new sends go
    /// elsewhere.
    ReportLeft {
        /// The round to say it of.
        round: Round,
        /// The cluster.
        cluster: ClusterName,
    },
    /// The source is dead: take back what is not acknowledged there and send it to `to`, in order, before anything else.
    /// What `from` still reports of it counts for nothing. Comes before the [`ProducerEffect::Release`] of `to`.
    TakeBack {
        /// The dead cluster.
        from: ClusterName,
        /// Where it goes.
        to: ClusterName,
    },
    /// What the registration says has changed: write [`ProducerParticipant::data`] of the current session there. Repeat until
    /// it stands or is replaced.
    Acknowledge,
    /// Commit this, then say [`ProducerParticipant::wrote`].
    Write(Write),
    /// Read the view again and adopt it.
    ReadAgain,
}

/// One producer's part in the moves of one topic: one for each topic that a client sends to, over all profiles.
///
/// | the driver says | when |
/// |---|---|
/// | [`adopt`](Self::adopt) | a view was read, see the module's rules; also the first, and unchanged ones |
/// | [`warmed`](Self::warmed) | the target is open |
/// | [`quiet`](Self::quiet) | it holds and nothing is in flight |
/// | [`left`](Self::left) | nothing is in flight on the cluster that was to be left |
/// | [`hold_limit_over`](Self::hold_limit_over) | the limit of a [`Hold`](ProducerEffect::Hold) has passed |
/// | [`oldest_in_flight`](Self::oldest_in_flight) | from time to time while a move runs: the age of the oldest send |
/// | [`wrote`](Self::wrote) | a write has ended |
///
/// Each answers effects. Before the first view nothing may be sent. Losing the session changes nothing by itself: the
/// route stays as it is, and [`data`](Self::data) of the next session acknowledges nothing until a view was read
/// under it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ProducerParticipant {
    topic: TopicName,
    delivery_timeout_ms: u64,
    view: Option<TopicView>,
    /// What the driver was told last.
    told: Option<Told>,
    /// The move whose target the driver was told to open, and whether it is open.
    warm: Option<(String, bool)>,
    /// The fence in which nothing is in flight: true as long as it holds.
    quiet: Option<Round>,
    /// The round in which the source has been left.
    left: Option<Round>,
    /// The round whose limit has passed.
    over: Option<Round>,
    /// The move whose dead source the driver was told to take sends back from.
    took_back: Option<String>,
    acked: Option<Acked>,
    max_acked: Vec<i64>,
    oldest_in_flight_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Told {
    Hold { round: Option<Round>, limit: Option<Duration>, reason: String },
    Release(ClusterName),
}

/// What stands in the registration, and of which session.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Acked {
    session: u64,
    ack: Ack,
    slow: bool,
}

impl ProducerParticipant {
    /// The part of a producer whose sends take at most `delivery_timeout`.
    pub fn new(topic: TopicName, delivery_timeout: Duration) -> Self {
        Self {
            topic,
            delivery_timeout_ms: u64::try_from(delivery_timeout.as_millis()).unwrap_or(u64::MAX),
            view: None,
            told: None,
            warm: None,
            quiet: None,
            left: None,
            over: None,
            took_back: None,
            acked: None,
            max_acked: Vec::new(),
            oldest_in_flight_ms: 0,
        }
    }

    /// A view was read.
    pub fn adopt(&mut self, view: TopicView) -> Vec<ProducerEffect> {
        self.view = Some(view);
        let mut effects = Vec::new();
        self.route(&mut effects);
        self.warm_up(&mut effects);
        self.acknowledge(&mut effects);
        self.end_round(&mut effects);
        effects
    }

    /// The target of move `id` is open and may be written to.
    pub fn warmed(&mut self, id: &str) -> Vec<ProducerEffect> {
        if let Some((warming, done)) = &mut self.warm {
            *done |= warming == id;
        }
        self.settle()
    }

    /// New sends are held as told for `round`, and nothing of the topic is in flight. `max_acked`: for each partition of
    /// the source the offset after the highest that was acknowledged to this producer, as far as it sent there; 0: none.
    pub fn quiet(&mut self, round: &Round, max_acked: &[i64]) -> Vec<ProducerEffect> {
        if matches!(&self.told, Some(Told::Hold { round: Some(told), .. }) if told == round) {
            self.quiet = Some(round.clone());
            self.note_acked(max_acked);
        }
        self.settle()
    }

    /// New sends go to another cluster than the one that was to be left in `round`, and nothing is in flight there.
    /// `max_acked` as in [`quiet`](Self::quiet).
    pub fn left(&mut self, round: &Round, max_acked: &[i64]) -> Vec<ProducerEffect> {
        if self.record().is_some_and(|record| Round::of(&record.value) == *round) {
            self.left = Some(round.clone());
            self.note_acked(max_acked);
        }
        self.settle()
    }

    /// The limit of holding for `round` has passed: the round is ended for everybody, and sends go on at the source.
    pub fn hold_limit_over(&mut self, round: &Round) -> Vec<ProducerEffect> {
        self.over = Some(round.clone());
        let mut effects = Vec::new();
        self.end_round(&mut effects);
        effects
    }

    /// The age of the oldest send in flight, 0 if there is none. A coordinator does not begin a fence while it is large.
    pub fn oldest_in_flight(&mut self, age: Duration) -> Vec<ProducerEffect> {
        self.oldest_in_flight_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        self.settle()
    }

    /// A write has ended, however.
    pub fn wrote(&mut self, _outcome: Written) -> Vec<ProducerEffect> {
        vec![ProducerEffect::ReadAgain]
    }

    /// What the registration of `session` has to say now.
    pub fn data(&self, session: u64) -> RegistrationData {
        let acked = self.acked.as_ref().filter(|acked| acked.session == session);
        RegistrationData {
            proto: PROTO,
            role: Role::Producer,
            broadcast: false,
            ack: acked.map(|acked| acked.ack.clone()),
            max_acked: if acked.is_some() { self.max_acked.clone() } else { Vec::new() },
            delivery_timeout_ms: self.delivery_timeout_ms,
            oldest_in_flight_ms: self.oldest_in_flight_ms,
        }
    }

    /// Where sends go now; `None` before the first view.
    pub fn current_route(&self) -> Option<ProducerRoute> {
        self.view.as_ref().map(route_of)
    }

    /// What was acknowledged last, of whatever session; for status.
    pub fn acknowledged(&self) -> Option<&Ack> {
        self.acked.as_ref().map(|acked| &acked.ack)
    }

    /// The round that is held for, if holding has a limit.
    #[cfg(all(test, not(loom)))]
    pub(crate) fn holds_for(&self) -> Option<Round> {
        match &self.told {
            Some(Told::Hold { round, limit: Some(_), .. }) => round.clone(),
            _ => None,
        }
    }

    /// The cluster of the topic's node as it was seen.
    #[cfg(all(test, not(loom)))]
    pub(crate) fn seen_cluster(&self) -> Option<ClusterName> {
        self.view.as_ref().map(|view| view.cluster.clone())
    }

    fn record(&self) -> Option<&Versioned<Record>> {
        self.view.as_ref()?.record.as_deref()
    }

    fn settle(&mut self) -> Vec<ProducerEffect> {
        let mut effects = Vec::new();
        self.acknowledge(&mut effects);
        effects
    }

    fn note_acked(&mut self, max_acked: &[i64]) {
        self.max_acked = max_acked.to_vec();
    }

    /// Tells the driver where sends go, if it does not know.
    fn route(&mut self, effects: &mut Vec<ProducerEffect>) {
        let Some(view) = &self.view else { return };
        let told = match route_of(view) {
            ProducerRoute::To(cluster) => Told::Release(cluster),
            ProducerRoute::Hold { reason } => hold_of(view, reason),
        };
        // Also where sends go to the target already: what is on its way to a source that dies after the flip.
        effects.extend(self.take_back(&told));
        if self.told.as_ref() == Some(&told) {
            return;
        }
        // What was quiet may not be so any more: the driver looks again when it is told to hold again.
        self.quiet = self.quiet.take().filter(|round| told.is_in(round));
        effects.push(match told.clone() {
            Told::Release(cluster) => ProducerEffect::Release { cluster },
            Told::Hold { round, limit, reason } => ProducerEffect::Hold { round, limit, reason },
        });
        effects.extend(self.report_left());
        self.told = Some(told);
    }

    fn take_back(&mut self, told: &Told) -> Option<ProducerEffect> {
        let record = &self.record()?.value;
        let is_dead = record.mode == Mode::Forced && record.phase == Phase::Closing;
        if !is_dead || self.took_back.as_ref() == Some(&record.id) {
            return None;
        }
        let (id, from) = (record.id.clone(), record.from.clone()?);
        let Told::Release(to) = told else { return None };
        self.took_back = Some(id);
        (*to != from).then(|| ProducerEffect::TakeBack { from, to: to.clone() })
    }

    fn report_left(&self) -> Option<ProducerEffect> {
        let record = &self.record()?.value;
        let cluster = record.from.clone().filter(|_| record.phase == Phase::Settle)?;
        Some(ProducerEffect::ReportLeft { round: Round::of(record), cluster })
    }

    fn warm_up(&mut self, effects: &mut Vec<ProducerEffect>) {
        let Some(record) = self.record().map(|record| &record.value) else { return };
        let is_time = matches!(record.phase, Phase::Prepare | Phase::Fence | Phase::Cut);
        let Some(cluster) = record.to.clone().filter(|_| is_time) else { return };
        let id = record.id.clone();
        if self.warm.as_ref().is_none_or(|(warm, _)| *warm != id) {
            self.warm = Some((id.clone(), false));
            effects.push(ProducerEffect::Warm { id, cluster });
        }
    }

    /// Acknowledges what is so under the session of the view, if it does not stand there yet.
    fn acknowledge(&mut self, effects: &mut Vec<ProducerEffect>) {
        let Some((session, ack)) = self.due_ack() else { return };
        let slow = self.is_slow();
        let acked = Acked { session, ack, slow };
        if self.acked.as_ref() == Some(&acked) {
            return;
        }
        self.acked = Some(acked);
        effects.push(ProducerEffect::Acknowledge);
    }

    fn due_ack(&self) -> Option<(u64, Ack)> {
        let session = self.view.as_ref()?.session?;
        let record = &self.record()?.value;
        let round = Round::of(record);
        let phase = producers_ack(&record.phase)?;
        let is_so = match phase {
            AckPhase::Prepare => self.warm.as_ref().is_some_and(|(id, done)| *id == record.id && *done),
            AckPhase::Fence => self.quiet.as_ref() == Some(&round),
            AckPhase::Settle => self.left.as_ref() == Some(&round),
            AckPhase::Drain | AckPhase::Closing => false,
        };
        is_so.then(|| (session, Ack::of(record, phase)))
    }

    /// Whether sends take so long that a fence would likely run into its limit.
    fn is_slow(&self) -> bool {
        let limit =
            self.record().map_or(Record::DEFAULT_HOLD_LIMIT_MS, |record| record.value.hold_limit_ms());
        RegistrationData::is_slow(self.oldest_in_flight_ms, limit)
    }

    fn end_round(&self, effects: &mut Vec<ProducerEffect>) {
        let Some(record) = self.record() else { return };
        let is_over = self.over.as_ref() == Some(&Round::of(&record.value));
        if is_over && record.value.phase == Phase::Fence {
            effects.push(ProducerEffect::Write(end_of_round(&self.topic, record)));
        }
    }
}

impl Told {
    fn is_in(&self, round: &Round) -> bool {
        matches!(self, Self::Hold { round: Some(told), .. } if told == round)
    }
}

fn route_of(view: &TopicView) -> ProducerRoute {
    producer_route(view.record.as_ref().map(|record| &record.value), &view.cluster)
}

fn hold_of(view: &TopicView, reason: String) -> Told {
    let record = view.record.as_ref().map(|record| &record.value);
    let round = record.filter(|record| matches!(record.phase, Phase::Fence | Phase::Cut)).map(Round::of);
    let limit = record.filter(|record| record.phase == Phase::Fence);
    Told::Hold { round, limit: limit.map(|record| Duration::from_millis(record.hold_limit_ms())), reason }
}

/// The write by which a fence ends without a flip: everybody resumes on the source, and the next fence counts up.
pub(super) fn end_of_round(topic: &TopicName, record: &Versioned<Record>) -> Write {
    let data = Record { phase: Phase::Prepare, ..record.value.clone() }.encode();
    let set = WriteOp::Set { path: path::migration(topic), data, version: record.version };
    Write { purpose: format!("end round {} of move {}", record.value.round, record.value.id), ops: vec![set] }
}
