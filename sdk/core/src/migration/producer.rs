//! The producer's state machine for migrations.

use std::time::Duration;

use super::{
    Ack, AckPhase, AckedRanges, Mode, Phase, ProducerRoute, Record, Round, TopicView, Versioned, Write,
    WriteOp, Written, ack::producers_ack, producer_route, record::within_delivery_timeout,
};
use crate::{
    metadata::{
        name::{ClusterName, TopicName},
        path,
    },
    migration::registration::{RegistrationData, Role},
};

/// A published age up to this is not corrected.
const NOTABLE_AGE_MS: u64 = 50;

/// An instruction to a producer's driver. Effects must be executed in order.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ProducerEffect {
    /// Hold new sends to the topic, and let accepted ones complete.
    ///
    /// If `round` is set, call [`ProducerParticipant::quiet`] once no send to the topic is in flight on any cluster or
    /// profile, and [`ProducerParticipant::hold_limit_over`] once `limit` has elapsed since the hold began. A second
    /// `Hold` replaces the round, limit and reason, and the driver must check the sends in flight again.
    Hold {
        /// The round to acknowledge, if any.
        round: Option<Round>,
        /// The time after which the producer ends the round. With `None`, sends wait for a change of the
        /// record or for their own deadlines.
        limit: Option<Duration>,
        /// The reason, for logs and errors.
        reason: String,
    },
    /// Send to this cluster. Wait until no send to the topic is in flight elsewhere, then submit the held
    /// sends, then admit new ones.
    Release {
        /// The cluster.
        cluster: ClusterName,
    },
    /// Connect to this cluster, fetch the topic's metadata and check the permission to write. Then call
    /// [`ProducerParticipant::warmed`].
    Warm {
        /// The migration id.
        id: String,
        /// The target cluster.
        cluster: ClusterName,
    },
    /// Call [`ProducerParticipant::left`] once new sends go elsewhere and none is in flight on this cluster.
    ReportLeft {
        /// The round to report.
        round: Round,
        /// The cluster.
        cluster: ClusterName,
    },
    /// The source is dead. Resend its unacknowledged records to `to`, in order and before any others, and
    /// ignore later delivery reports from `from`. Precedes the [`ProducerEffect::Release`] of `to`.
    TakeBack {
        /// The dead cluster.
        from: ClusterName,
        /// The target cluster.
        to: ClusterName,
    },
    /// Write [`ProducerParticipant::data`] of the current session to the registration. Retry until the write
    /// succeeds or is superseded.
    Acknowledge,
    /// Commit this write, and then call [`ProducerParticipant::wrote`].
    Write(Write),
    /// Read the view again and pass it to [`ProducerParticipant::adopt`].
    ReadAgain,
}

/// A producer's state machine for the migrations of one topic. All profiles of a client share it.
///
/// | the driver calls | when |
/// |---|---|
/// | [`adopt`](Self::adopt) | it has read a view, even an unchanged one |
/// | [`warmed`](Self::warmed) | it has connected to the target |
/// | [`quiet`](Self::quiet) | it holds new sends and none is in flight |
/// | [`left`](Self::left) | no send is in flight on the source |
/// | [`hold_limit_over`](Self::hold_limit_over) | the limit of a [`Hold`](ProducerEffect::Hold) has elapsed |
/// | [`oldest_in_flight`](Self::oldest_in_flight) | periodically during a migration |
/// | [`wrote`](Self::wrote) | a write has finished |
///
/// Each call returns effects. The driver must not send before the first view. The route survives a session
/// loss, but [`data`](Self::data) acknowledges nothing in the new session until a view has been read in it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ProducerParticipant {
    topic: TopicName,
    delivery_timeout_ms: u64,
    view: Option<TopicView>,
    instruction: Option<Instruction>,
    /// The migration whose target the driver is connecting to, and whether it has connected.
    warm: Option<(String, bool)>,
    /// The round in which no send is in flight. Valid for as long as the hold lasts.
    quiet: Option<Round>,
    /// The round in which the producer has left the source.
    left: Option<Round>,
    expired: Option<Round>,
    /// The readiness check whose answer waits for earlier sends.
    withheld: Option<Round>,
    /// The forced migration for which [`ProducerEffect::TakeBack`] was issued.
    resent_for: Option<String>,
    acked: Option<PublishedAck>,
    max_acked: Vec<i64>,
    acked_ranges: AckedRanges,
    /// The ranges in the answer to a readiness check.
    checked_ranges: AckedRanges,
    oldest_in_flight_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Instruction {
    Hold { round: Option<Round>, limit: Option<Duration>, reason: String },
    Release(ClusterName),
}

/// The acknowledgement in the registration of one session.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct PublishedAck {
    session: u64,
    ack: Ack,
    slow: bool,
    oldest_in_flight_ms: u64,
}

impl ProducerParticipant {
    /// Creates the state machine for a producer whose sends take at most `delivery_timeout`.
    pub fn new(topic: TopicName, delivery_timeout: Duration) -> Self {
        Self {
            topic,
            delivery_timeout_ms: u64::try_from(delivery_timeout.as_millis()).unwrap_or(u64::MAX),
            view: None,
            instruction: None,
            warm: None,
            quiet: None,
            left: None,
            expired: None,
            withheld: None,
            resent_for: None,
            acked: None,
            max_acked: Vec::new(),
            acked_ranges: AckedRanges::default(),
            checked_ranges: AckedRanges::default(),
            oldest_in_flight_ms: 0,
        }
    }

    /// Applies a view that the driver has read.
    pub fn adopt(&mut self, view: TopicView) -> Vec<ProducerEffect> {
        self.view = Some(view);
        let mut effects = Vec::new();
        self.route(&mut effects);
        self.warm_up(&mut effects);
        self.acknowledge(&mut effects);
        self.end_round(&mut effects);
        effects
    }

    /// Reports that the target of migration `id` is connected and writable.
    pub fn warmed(&mut self, id: &str) -> Vec<ProducerEffect> {
        if let Some((warming, done)) = &mut self.warm {
            *done |= warming == id;
        }
        self.updated_ack()
    }

    /// Reports that new sends are held for `round` and none is in flight.
    ///
    /// `max_acked` has, for each source partition, the offset after this producer's last acknowledged record, or 0.
    pub fn quiet(&mut self, round: &Round, max_acked: &[i64]) -> Vec<ProducerEffect> {
        self.quiet_with(round, max_acked, AckedRanges::default())
    }

    /// Like [`quiet`](Self::quiet), with the offsets that [`ranges_source`](Self::ranges_source) has recently acknowledged.
    /// They let the coordinator end the pause without waiting.
    pub fn quiet_with(
        &mut self,
        round: &Round,
        max_acked: &[i64],
        ranges: AckedRanges,
    ) -> Vec<ProducerEffect> {
        if matches!(&self.instruction, Some(Instruction::Hold { round: Some(instruction), .. }) if instruction == round)
        {
            self.quiet = Some(round.clone());
            self.acked_ranges = ranges;
            self.max_acked = max_acked.to_vec();
        }
        self.updated_ack()
    }

    /// Reports that new sends go to the target and none is in flight on the source. `max_acked` is as in
    /// [`quiet`](Self::quiet).
    pub fn left(&mut self, round: &Round, max_acked: &[i64]) -> Vec<ProducerEffect> {
        if self.record().is_some_and(|record| Round::of(&record.value) == *round) {
            self.left = Some(round.clone());
            self.max_acked = max_acked.to_vec();
        }
        self.updated_ack()
    }

    /// Reports that the hold limit has elapsed. This ends `round` for all producers, which resume on the source.
    pub fn hold_limit_over(&mut self, round: &Round) -> Vec<ProducerEffect> {
        self.expired = Some(round.clone());
        let mut effects = Vec::new();
        self.end_round(&mut effects);
        effects
    }

    /// Reports the age of the oldest send in flight, or zero. The coordinator does not pause producers while
    /// it is high.
    pub fn oldest_in_flight(&mut self, age: Duration) -> Vec<ProducerEffect> {
        self.oldest_in_flight_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        self.updated_ack()
    }

    /// Returns the round of a readiness check that `view` begins. Call it before [`adopt`](Self::adopt), and
    /// call [`answer_check`](Self::answer_check) once the sends that are in flight now have ended.
    pub fn withhold_answer(&mut self, view: &TopicView) -> Option<Round> {
        let round = Round::of(&view.record.as_ref().filter(|record| record.value.is_checking())?.value);
        let is_new = self.record().is_none_or(|known| Round::of(&known.value) != round);
        is_new.then(|| self.withheld.insert(round).clone())
    }

    /// Answers the readiness check of `round`. `age` is the age that the awaited sends have reached. Once an
    /// attempt has failed, the answer includes `ranges`, as in [`quiet_with`](Self::quiet_with).
    pub fn answer_check(&mut self, round: &Round, age: Duration, ranges: AckedRanges) -> Vec<ProducerEffect> {
        self.withheld.take_if(|withheld| withheld == round);
        let has_failed = self.record().is_some_and(|record| record.value.attempts() > 0);
        self.checked_ranges = if has_failed { ranges } else { AckedRanges::default() };
        self.oldest_in_flight(age)
    }

    /// Replaces the delivery timeout, which the topic's settings in the registry can change.
    pub fn set_delivery_timeout(&mut self, timeout: Duration) {
        self.delivery_timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    }

    /// Reports that a write has finished, with any outcome.
    pub fn wrote(&mut self, _outcome: Written) -> Vec<ProducerEffect> {
        vec![ProducerEffect::ReadAgain]
    }

    /// Returns the registration data for `session`.
    pub fn data(&self, session: u64) -> RegistrationData {
        let acked = self.acked.as_ref().filter(|acked| acked.session == session);
        RegistrationData {
            proto: super::PROTO,
            role: Role::Producer,
            broadcast: false,
            ack: acked.map(|acked| acked.ack.clone()),
            max_acked: if acked.is_some() { self.max_acked.clone() } else { Vec::new() },
            delivery_timeout_ms: self.delivery_timeout_ms,
            oldest_in_flight_ms: self.oldest_in_flight_ms,
        }
    }

    /// Returns the ranges to store with the [`data`](Self::data) of `session`.
    pub fn acked_ranges(&self, session: u64) -> Option<&AckedRanges> {
        let acked = self.acked.as_ref().filter(|acked| acked.session == session)?;
        match acked.ack.phase {
            AckPhase::Fence => Some(&self.acked_ranges),
            AckPhase::Prepare if !self.checked_ranges.is_empty() => Some(&self.checked_ranges),
            _ => None,
        }
    }

    /// Returns the cluster whose acknowledged offsets the driver should collect for [`quiet_with`](Self::quiet_with).
    /// Collection must start before the effects of the same view are executed.
    pub fn ranges_source(&self) -> Option<&ClusterName> {
        let record = &self.record()?.value;
        let is_used = record.mode == Mode::Ordered || record.mode.is_grow();
        record.from.as_ref().filter(|_| is_used && matches!(record.phase, Phase::Prepare | Phase::Fence))
    }

    /// Returns the latest acknowledgement of any session, for status output.
    pub fn acknowledged(&self) -> Option<&Ack> {
        self.acked.as_ref().map(|acked| &acked.ack)
    }

    /// Returns the round of the current hold if the hold has a limit.
    #[cfg(all(test, not(loom)))]
    pub(crate) fn holds_for(&self) -> Option<Round> {
        match &self.instruction {
            Some(Instruction::Hold { round, limit: Some(_), .. }) => round.clone(),
            _ => None,
        }
    }

    /// Returns the cluster in the topic's entry, as last read.
    #[cfg(all(test, not(loom)))]
    pub(crate) fn seen_cluster(&self) -> Option<ClusterName> {
        self.view.as_ref().map(|view| view.cluster.clone())
    }

    fn record(&self) -> Option<&Versioned<Record>> {
        self.view.as_ref()?.record.as_deref()
    }

    fn updated_ack(&mut self) -> Vec<ProducerEffect> {
        let mut effects = Vec::new();
        self.acknowledge(&mut effects);
        effects
    }

    fn route(&mut self, effects: &mut Vec<ProducerEffect>) {
        let Some(view) = &self.view else { return };
        let instruction = match route_of(view) {
            ProducerRoute::To(cluster) => Instruction::Release(cluster),
            ProducerRoute::Hold { reason } => hold_of(view, reason, self.delivery_timeout_ms),
        };
        // Checked even if the route is unchanged: the source can die after the cutover with sends still in flight.
        effects.extend(self.take_back(&instruction));
        if self.instruction.as_ref() == Some(&instruction) {
            return;
        }
        // A new round needs a new report that nothing is in flight.
        self.quiet = self.quiet.take().filter(|round| instruction.is_in(round));
        if self.quiet.is_none() {
            self.acked_ranges = AckedRanges::default();
        }
        effects.push(match instruction.clone() {
            Instruction::Release(cluster) => ProducerEffect::Release { cluster },
            Instruction::Hold { round, limit, reason } => ProducerEffect::Hold { round, limit, reason },
        });
        effects.extend(self.report_left());
        self.instruction = Some(instruction);
    }

    fn take_back(&mut self, instruction: &Instruction) -> Option<ProducerEffect> {
        let record = &self.record()?.value;
        let is_dead = record.mode == Mode::Forced && record.phase == Phase::Closing;
        if !is_dead || self.resent_for.as_ref() == Some(&record.id) {
            return None;
        }
        let (id, from) = (record.id.clone(), record.from.clone()?);
        let Instruction::Release(to) = instruction else { return None };
        self.resent_for = Some(id);
        (*to != from).then(|| ProducerEffect::TakeBack { from, to: to.clone() })
    }

    fn report_left(&self) -> Option<ProducerEffect> {
        let record = &self.record()?.value;
        let cluster = record.from.clone().filter(|_| record.phase == Phase::Settle)?;
        Some(ProducerEffect::ReportLeft { round: Round::of(record), cluster })
    }

    fn warm_up(&mut self, effects: &mut Vec<ProducerEffect>) {
        let Some(record) = self.record().map(|record| &record.value) else { return };
        let is_due = matches!(record.phase, Phase::Prepare | Phase::Fence | Phase::Cut)
            || (record.phase == Phase::Init && record.mode == Mode::Forced);
        let Some(cluster) = record.to.clone().filter(|_| is_due) else { return };
        let id = record.id.clone();
        if self.warm.as_ref().is_none_or(|(warm, _)| *warm != id) {
            self.warm = Some((id.clone(), false));
            effects.push(ProducerEffect::Warm { id, cluster });
        }
    }

    /// Emits [`ProducerEffect::Acknowledge`] if the acknowledgement for the view's session has changed.
    fn acknowledge(&mut self, effects: &mut Vec<ProducerEffect>) {
        let Some((session, ack)) = self.due_ack() else { return };
        let slow = self.is_slow();
        let oldest_in_flight_ms = self.oldest_in_flight_ms;
        // Another producer's delivery timeout may have lowered the coordinator's hold limit, so an age that
        // has fallen by half is published too.
        let is_current = |acked: &PublishedAck| {
            let has_recovered =
                acked.oldest_in_flight_ms > NOTABLE_AGE_MS.max(oldest_in_flight_ms.saturating_mul(2));
            acked.session == session && acked.ack == ack && acked.slow == slow && !has_recovered
        };
        if self.acked.as_ref().is_some_and(is_current) {
            return;
        }
        self.acked = Some(PublishedAck { session, ack, slow, oldest_in_flight_ms });
        effects.push(ProducerEffect::Acknowledge);
    }

    fn due_ack(&self) -> Option<(u64, Ack)> {
        let session = self.view.as_ref()?.session?;
        let record = &self.record()?.value;
        let round = Round::of(record);
        let phase = producers_ack(&record.phase)?;
        let is_met = match phase {
            AckPhase::Prepare => self.warm.as_ref().is_some_and(|(id, done)| *id == record.id && *done),
            AckPhase::Fence => self.quiet.as_ref() == Some(&round),
            AckPhase::Settle => self.left.as_ref() == Some(&round),
            AckPhase::Drain | AckPhase::Closing => false,
        };
        let mut ack = Ack::of(record, phase);
        if phase == AckPhase::Prepare && self.withheld == Some(round) {
            ack.round.round = record.round.wrapping_sub(1);
        }
        is_met.then_some((session, ack))
    }

    /// Returns `true` if sends are so slow that a pause would probably exceed the hold limit.
    fn is_slow(&self) -> bool {
        let limit =
            self.record().map_or(Record::DEFAULT_HOLD_LIMIT_MS, |record| record.value.hold_limit_ms());
        RegistrationData::is_slow(self.oldest_in_flight_ms, limit)
    }

    fn end_round(&self, effects: &mut Vec<ProducerEffect>) {
        let Some(record) = self.record() else { return };
        let is_over = self.expired.as_ref() == Some(&Round::of(&record.value));
        if is_over && record.value.phase == Phase::Fence {
            effects.push(ProducerEffect::Write(end_of_round(&self.topic, record)));
        }
    }
}

impl Instruction {
    fn is_in(&self, round: &Round) -> bool {
        matches!(self, Self::Hold { round: Some(instruction), .. } if instruction == round)
    }
}

fn route_of(view: &TopicView) -> ProducerRoute {
    producer_route(view.record.as_ref().map(|record| &record.value), &view.cluster)
}

fn hold_of(view: &TopicView, reason: String, delivery_timeout_ms: u64) -> Instruction {
    let record = view.record.as_ref().map(|record| &record.value);
    let round = record.filter(|record| matches!(record.phase, Phase::Fence | Phase::Cut)).map(Round::of);
    let limit = record.filter(|record| record.phase == Phase::Fence);
    Instruction::Hold {
        round,
        limit: limit.map(|record| {
            Duration::from_millis(within_delivery_timeout(record.hold_limit_ms(), delivery_timeout_ms))
        }),
        reason,
    }
}

/// Returns the write that abandons a cutover attempt. Producers resume on the source.
pub(super) fn end_of_round(topic: &TopicName, record: &Versioned<Record>) -> Write {
    let data = Record { phase: Phase::Prepare, ..record.value.clone() }.encode();
    let set = WriteOp::Set { path: path::migration(topic), data, version: record.version };
    Write {
        purpose: format!("end round {} of migration {}", record.value.round, record.value.id),
        ops: vec![set],
    }
}
