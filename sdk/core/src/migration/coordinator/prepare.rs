//! Phase `prepare`: waits until all clients are ready for the target, and then starts a cutover attempt.
//!
//! A dead or frozen client keeps its registration until its session expires. The coordinator therefore has
//! the clients acknowledge a new round just before it pauses them. That takes the same round trips as the
//! pause.

use std::{collections::BTreeMap, time::Duration};

use super::{
    Blocker, BrokerQuery, BrokerResponse, Coordinator, Safeguard, Step, WriteState,
    begin::is_same_cluster,
    context::{Decision, StepContext, wait, wait_for_all},
    memory::Memory,
    without,
};
use crate::{
    metadata::name::ClusterName,
    migration::{
        GroupRecord, Mode, Phase, Record, WriteOp, record::within_delivery_timeout,
        registration::RegistrationData,
    },
};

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
    pub(super) fn prepare(&self, memory: &mut Memory) -> Decision {
        memory.attempt_failed(self.settings.back_off, self.now.monotonic);
        if !self.groups_without_record().is_empty() {
            // The queries before a check have not covered these groups.
            memory.readiness = ReadinessMemory::default();
            return self.adopt_late_groups();
        }
        let mut blockers = self.state.unreadable_nodes();
        blockers.extend(self.group_conflicts(&[self.from]));
        blockers.extend(self.state.mixed_groups());
        blockers.extend(self.state.required_upgrades());
        blockers.extend(self.unready_clients());
        self.await_clients(blockers, memory)?;
        if self.has_passed_check(memory) {
            self.await_baseline(memory)?;
            return self.pause();
        }
        self.state.ask(self.state.cutover_queries(self.from, self.to))?;
        let mut blockers = self.cluster_blockers()?;
        blockers.extend(self.foreign_members()?);
        if self.migration().mode == Mode::Strict {
            self.require_fence(memory)?;
            blockers.extend(self.open_transactions(self.from)?);
        }
        if !blockers.is_empty() {
            return Ok(Step::Wait(blockers));
        }
        if let Some((failed, left)) = memory.back_off(self.now.monotonic) {
            return Ok(wait(Blocker::BackOff { failed, left }));
        }
        if self.migration().mode == Mode::Fast {
            let round = self.migration().next_round();
            return self.fast_cutover(Record { round, ..self.in_phase(Phase::Settle) });
        }
        self.begin_check(memory)?;
        self.await_baseline(memory)?;
        self.pause()
    }

    fn fast_cutover(&self, record: Record) -> Decision {
        if without(Safeguard::Settling) {
            let ends = self.ends_now()?;
            let record = Record { phase: Phase::Drain, ..record };
            return self.cut_over(self.purpose("cut over without settling"), record, &ends);
        }
        let record = Record { topic_version: self.topic_node()?.version + 1, ..record };
        Ok(self.commit(self.purpose("cut over"), record, vec![self.set_topic()?]))
    }

    /// Adds the groups that were created after `init`. They start at the base offsets.
    pub(super) fn adopt_late_groups(&self) -> Decision {
        let group_records = self.late_group_records()?;
        let mut others: Vec<WriteOp> =
            if self.migration().phase.is_before_the_flip() { vec![self.check_topic()?] } else { Vec::new() };
        others.extend(group_records);
        Ok(self.commit(self.purpose("add late groups"), self.migration(), others))
    }

    pub(super) fn late_group_records(&self) -> Decision<Vec<WriteOp>> {
        let groups = self.groups_without_record();
        if groups.is_empty() {
            return Ok(Vec::new());
        }
        let offsets = self.cutover_offsets().ok_or_else(|| self.incomplete("the cutover offsets"))?;
        let group_record =
            |group| -> GroupRecord { self.new_group_record(group, offsets.base_start.clone()) };
        Ok(groups.into_iter().map(|group| self.put_group_record(group, &group_record(group))).collect())
    }

    pub(super) fn is_ready(&self, data: &RegistrationData) -> bool {
        data.ack.as_ref().is_some_and(|ack| ack.is_ready(&self.migration().id))
    }

    pub(super) fn unready_producers(&self) -> Vec<Blocker> {
        let mut found = Vec::new();
        let pauses = self.migration().mode != Mode::Fast;
        let is_checking = self.migration().is_checking();
        let limit_ms = self.hold_limit_ms();
        for (client, data) in self.state.sdk_producers() {
            if !self.is_ready(data) {
                found.push(Blocker::ProducerNotReady { client: client.clone() });
            } else if pauses && RegistrationData::is_slow(data.oldest_in_flight_ms, limit_ms) {
                found.push(Blocker::SlowProducer {
                    client: client.clone(),
                    age: Duration::from_millis(data.oldest_in_flight_ms),
                    limit: Duration::from_millis(limit_ms),
                });
            } else if is_checking && !self.is_of_round(data) {
                found.push(Blocker::ProducerSilent { client: client.clone() });
            }
        }
        found
    }

    fn unready_clients(&self) -> Vec<Blocker> {
        let mut found = self.unready_producers();
        for group in self.state.groups.keys() {
            let late = self.state.sdk_consumers(group).filter(|(_, data)| !self.is_ready(data));
            let late = late.filter(|_| !without(Safeguard::ReadyMembers));
            found.extend(
                late.map(|(client, _)| Blocker::MemberNotReady {
                    group: group.clone(),
                    client: client.clone(),
                }),
            );
        }
        found.extend(self.unaccepted_legacy_clients());
        found
    }

    pub(super) fn unaccepted_legacy_clients(&self) -> Vec<Blocker> {
        if self.migration().mode != Mode::Ordered || self.migration().legacy {
            return Vec::new();
        }
        let clients = self.state.legacy_clients(self.topic).into_iter();
        clients.map(|(path, client)| Blocker::Legacy { path, client }).collect()
    }

    fn cluster_blockers(&self) -> Decision<Vec<Blocker>> {
        let stated = [(self.from, &self.migration().from_kafka_id), (self.to, &self.migration().to_kafka_id)];
        let mut found: Vec<_> = stated
            .into_iter()
            .filter_map(|(cluster, stated)| self.changed_cluster_id(cluster, stated.as_ref()?))
            .collect();
        found.extend(self.too_few_partitions()?);
        self.state.ends(self.from)?;
        let opens_later = self.migration().mode == Mode::Strict && self.migration().was_closed;
        // Always queried: an unreachable target could not be reopened once the source is closed.
        let is_fit = match self.state.writes(self.to)? {
            WriteState::Open { .. } => true,
            WriteState::Closed => opens_later,
            WriteState::Changing => opens_later && self.migration().write_fence(self.to).is_some(),
        };
        if !is_fit {
            found.push(Blocker::NotYet { cluster: self.to.clone(), wanted: "open" });
        }
        Ok(found)
    }

    fn changed_cluster_id(&self, cluster: &ClusterName, stated: &str) -> Option<Blocker> {
        match self.state.facts.get(&BrokerQuery::Identity { cluster: cluster.clone() })? {
            BrokerResponse::Identity(found) if !is_same_cluster(found, stated) => {
                Some(Blocker::AnotherKafka {
                    cluster: cluster.clone(),
                    stated: stated.to_owned(),
                    found: found.clone(),
                })
            }
            _ => None,
        }
    }

    pub(super) fn too_few_partitions(&self) -> Decision<Option<Blocker>> {
        self.fewer_partitions_than(self.partitions_on(self.from)?)
    }

    fn partitions_on(&self, cluster: &ClusterName) -> Decision<usize> {
        let topic = self.state.topic_on(cluster)?;
        topic
            .map(|topic| topic.partitions)
            .ok_or_else(|| wait(Blocker::NoSuchTopic { cluster: cluster.clone() }))
    }

    pub(super) fn fewer_partitions_than(&self, from_count: usize) -> Decision<Option<Blocker>> {
        let to_count = self.partitions_on(self.to)?;
        let (from, to) = (self.from.clone(), self.to.clone());
        Ok((to_count < from_count).then_some(Blocker::FewerPartitions { from, from_count, to, to_count }))
    }

    pub(super) fn await_transactions(&self, cluster: &ClusterName) -> Decision<()> {
        wait_for_all(self.open_transactions(cluster)?)
    }

    fn open_transactions(&self, cluster: &ClusterName) -> Decision<Vec<Blocker>> {
        let open = self.state.ends(cluster)?.iter().enumerate().filter(|(_, ends)| ends.stable < ends.high);
        Ok(open
            .map(|(partition, ends)| Blocker::OpenTransaction {
                cluster: cluster.clone(),
                partition,
                stable: ends.stable,
            })
            .collect())
    }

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
