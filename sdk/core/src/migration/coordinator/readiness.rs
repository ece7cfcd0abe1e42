//! Decides whether a pause is about to succeed, and how long it may wait for its acknowledgements.
//!
//! A dead or frozen client keeps its registration until its session expires. The coordinator therefore has
//! the clients acknowledge a new round just before it pauses them. That takes the same round trips as the
//! pause.

use std::{collections::BTreeMap, time::Duration};

use super::{
    Blocker, Coordinator, Safeguard, Step,
    context::{Decision, StepContext, wait_for_all},
    memory::Memory,
    without,
};
use crate::migration::{Record, record::within_delivery_timeout, registration::RegistrationData};

/// Clients have at least this long to acknowledge. It leaves a held send the time to finish within a second.
const MIN_LIMIT: Duration = Duration::from_millis(600);
/// How long the answers to a check count. It doubles with each check that has expired, so that slow brokers
/// cannot postpone the attempt forever.
const VALIDITY: Duration = Duration::from_secs(1);
/// A producer that takes longer than this to connect to the target is noted in the record.
const CONNECT_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct ReadinessMemory {
    /// `None` until this coordinator begins a check, because it does not know the age of an earlier one.
    check: Option<ReadinessCheck>,
    expired_checks: u32,
    /// Since when each client has been awaited, by registration name.
    awaited: BTreeMap<String, Duration>,
    /// The time that clients have to acknowledge the current check or pause.
    limit: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct ReadinessCheck {
    round: u64,
    began: Duration,
    /// How long the first answer took.
    quickest: Option<Duration>,
    /// The greatest age that a send has reached before its producer answered.
    oldest_send: Duration,
    /// When an answer was last found missing.
    awaited_at: Duration,
    completed_at: Option<Duration>,
}

impl ReadinessCheck {
    fn new(round: u64, began: Duration) -> Self {
        Self { round, began, ..Self::default() }
    }

    /// Returns the time of the last answer, if none was late. A coordinator that was busy, for example with a
    /// history copy, finds the answers later than they were given.
    fn completed_within(&self, limit: Duration) -> Option<Duration> {
        let due = self.began.saturating_add(limit);
        self.completed_at.filter(|_| self.awaited_at < due).map(|at| at.min(due))
    }
}

impl Coordinator {
    /// Reports that the driver is about to write the record that begins a readiness check.
    pub fn check_begins(&mut self, now: Duration) {
        self.memory.readiness.check.iter_mut().for_each(|check| check.began = now);
    }

    /// Reports that the driver is about to write `record`, which pauses clients. Returns the time that they
    /// have to acknowledge it.
    pub fn pause_begins(&mut self, record: &Record, now: Duration) -> Duration {
        self.memory.pause_written = Some((record.round, now));
        self.memory.readiness.limit
    }

    /// Returns the time until the answers to a readiness check are late. The driver reads the state again
    /// then.
    pub fn check_ends_in(&self, now: Duration) -> Option<Duration> {
        let ReadinessMemory { check, limit, .. } = &self.memory.readiness;
        let check = check.as_ref().filter(|check| check.completed_at.is_none())?;
        check.began.saturating_add(*limit).checked_sub(now).filter(|left| !left.is_zero())
    }
}

impl StepContext<'_> {
    pub(super) fn hold_limit_ms(&self) -> u64 {
        let requested = Some(self.migration().requested_hold_limit_ms()).filter(|limit| *limit > 0);
        let timeouts = self.state.sdk_producers().map(|(_, data)| data.delivery_timeout_ms);
        timeouts.fold(requested.unwrap_or(Record::DEFAULT_HOLD_LIMIT_MS), within_delivery_timeout)
    }

    pub(super) fn hold_limit(&self) -> Duration {
        Duration::from_millis(self.hold_limit_ms())
    }

    /// Returns the time that clients have to acknowledge a pause.
    pub(super) fn ack_limit(&self, memory: &Memory) -> Duration {
        if self.migration().requested_hold_limit_ms() > 0 {
            return self.hold_limit();
        }
        // Only the quickest answer counts, because a slow one may come from a process that was frozen.
        let check = memory.readiness.check.clone().unwrap_or_default();
        let round_trips = check.quickest.unwrap_or_default().saturating_add(check.oldest_send);
        round_trips.saturating_mul(2).max(MIN_LIMIT).min(self.hold_limit())
    }

    /// Returns whether a client has acknowledged the current round.
    pub(super) fn is_of_round(&self, data: &RegistrationData) -> bool {
        self.is_ready(data) && data.ack.as_ref().is_some_and(|ack| ack.round.round == self.migration().round)
    }

    /// Returns the clients that a cutover attempt pauses.
    fn pausing_clients(&self) -> impl Iterator<Item = &RegistrationData> {
        let groups = self.state.groups.keys().filter(|_| self.migration().mode.is_grow());
        let members = groups.flat_map(|group| self.state.sdk_consumers(group));
        self.state.sdk_producers().chain(members).map(|(_, data)| data)
    }

    /// Waits for `blockers`, times the answers to the current check, and notes the clients that take long.
    pub(super) fn await_clients(&self, blockers: Vec<Blocker>, memory: &mut Memory) -> Decision<()> {
        self.time_check(&blockers, &mut memory.readiness);
        let limit = self.ack_limit(memory);
        memory.readiness.limit = limit;
        let now = self.now.monotonic;
        let earlier = std::mem::take(&mut memory.readiness.awaited);
        let mut late = Vec::new();
        for blocker in &blockers {
            let Some(client) = blocker.awaited_client() else { continue };
            let since = earlier.get(client).copied().unwrap_or(now);
            memory.readiness.awaited.insert(client.to_owned(), since);
            let is_connecting = matches!(blocker, Blocker::ProducerNotReady { .. });
            if now.saturating_sub(since) > if is_connecting { CONNECT_TIME } else { limit / 2 } {
                late.push(client);
            }
        }
        let is_in_time = |check: &ReadinessCheck| now.saturating_sub(check.began) < limit;
        if !memory.readiness.check.as_ref().is_some_and(is_in_time)
            && let Some(record) = self.migration().with_delays(late.into_iter())
        {
            return Err(self.commit(self.purpose("note the late clients"), record, Vec::new()));
        }
        wait_for_all(blockers)
    }

    fn time_check(&self, blockers: &[Blocker], memory: &mut ReadinessMemory) {
        let Some(check) = memory.check.as_mut().filter(|_| self.migration().is_checking()) else { return };
        let now = self.now.monotonic;
        let round = self.migration().round;
        if check.round == self.migration().next_round() {
            // The write was not applied, so the answers are those of the previous check.
            return;
        } else if check.round != round {
            // Another coordinator has begun this check since the last step.
            *check = ReadinessCheck::new(round, now);
        }
        if self.pausing_clients().any(|data| self.is_of_round(data)) {
            check.quickest.get_or_insert(now.saturating_sub(check.began));
        }
        let answers = self.pausing_clients().filter(|data| self.is_of_round(data));
        let ages = answers.map(|data| Duration::from_millis(data.oldest_in_flight_ms));
        check.oldest_send = ages.fold(check.oldest_send, Duration::max);
        let is_unanswered = |blocker: &Blocker| {
            blocker.awaited_client().is_some() && !matches!(blocker, Blocker::ProducerNotReady { .. })
        };
        if !blockers.iter().any(is_unanswered) {
            check.completed_at.get_or_insert(now);
        } else if check.completed_at.is_none() {
            check.awaited_at = now;
        }
    }

    /// Returns whether the clients, which have all answered, did so recently and in time. The brokers were
    /// queried just before that check, and repeating those queries would let its answers age.
    pub(super) fn has_passed_check(&self, memory: &Memory) -> bool {
        let ReadinessMemory { check, expired_checks, limit, .. } = &memory.readiness;
        let validity = VALIDITY.saturating_mul(2_u32.saturating_pow(*expired_checks));
        let completed_at = check.as_ref().and_then(|check| check.completed_within(*limit));
        let age = completed_at.map(|at| self.now.monotonic.saturating_sub(at));
        self.migration().is_checking()
            && age.is_some_and(|age| age <= validity.saturating_add(self.settings.quiet))
    }

    /// Fails with the step that begins a check, unless there is no client to ask.
    pub(super) fn begin_check(&self, memory: &mut Memory) -> Decision<()> {
        self.watch_suspected_writer(memory)?;
        // The model shows the second safeguard with a coordinator that makes no check.
        let is_skipped = without(Safeguard::ReadinessCheck) || without(Safeguard::AckOfRound);
        // A check that has begun is repeated even then, so that the driver sees a new round.
        let is_needless = self.pausing_clients().next().is_none() && !self.migration().is_checking();
        if is_skipped || is_needless {
            return Ok(());
        }
        let ReadinessMemory { check, expired_checks, limit, .. } = &mut memory.readiness;
        let record = self.migration().with_check();
        let last = check.replace(ReadinessCheck::new(record.round, self.now.monotonic));
        let had_passed = last.and_then(|last| last.completed_within(*limit)).is_some();
        *expired_checks += u32::from(had_passed && self.migration().is_checking());
        let purpose = self.purpose(&format!("check the clients, round {}", record.round));
        Err(self.commit(purpose, record, Vec::new()))
    }

    /// Returns the step that enters `fence`.
    pub(super) fn pause(&self) -> Decision<Step> {
        let record = self.migration().with_pause(self.hold_limit_ms());
        let purpose = self.purpose(&format!("pause clients, round {}", record.round));
        Ok(self.commit(purpose, record, vec![self.check_topic()?]))
    }
}
