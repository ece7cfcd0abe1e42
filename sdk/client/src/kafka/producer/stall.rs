//! Keeps librdkafka from spinning while a broker does not respond.
//!
//! The idempotent producer holds a partition's next batch back while five records are in flight. It also
//! takes that batch for overdue, so the broker's thread never sleeps. The thread does sleep if the partition
//! is paused. Partitions without a recent report are therefore paused, and resumed for a moment at intervals
//! and as soon as one of them has a report.
//!
//! A partition also has no report while it waits for its turn on a busy connection. A pause would make it
//! miss that turn, so no partition is paused while the brokers respond.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use zms_core::metadata::name::TopicName;

use super::{
    Native,
    pauses::{Pauses, Reason},
};
use crate::kafka::ffi::{DeliveryReport, OldestBlock};

/// How long a request must have had no response, and the oldest record no report after `linger.ms`.
const STALL: Duration = Duration::from_millis(500);
/// librdkafka holds no batch back behind fewer records.
const MAX_IN_FLIGHT: u64 = 5;
/// The length of a pause. A partition that is idle but healthy can be delayed by as much.
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Pausing many topics takes time, so a pause lasts this many times as long as that took.
const PAUSE_PER_COST: u32 = 20;
/// The time between two pauses, in which the brokers' threads send what they can.
const RESUMED: Duration = Duration::from_millis(5);

pub(super) struct StallGuard {
    linger: Duration,
    /// The oldest block at the last check, and since when it has been unchanged.
    oldest: Option<(OldestBlock, Instant)>,
    /// The time of each partition's last report since the oldest block was first found unchanged.
    reported: Option<HashMap<(TopicName, i32), Instant>>,
    next_check: Instant,
}

impl StallGuard {
    pub(super) fn new(linger: Duration) -> Self {
        Self { linger, oldest: None, reported: None, next_check: Instant::now() }
    }

    /// Notes reports that have not been released yet.
    pub(super) fn on_reports(&mut self, native: &Native, pauses: &Pauses, reports: &[DeliveryReport]) {
        let Some(reported) = &mut self.reported else { return };
        let now = Instant::now();
        for report in reports.iter().filter(|report| !report.continues_batch) {
            let Some(topic) = native.topic_of(report.record()) else { continue };
            if pauses.of(Reason::Stalled, &topic).is_some_and(|paused| paused.contains(&report.partition)) {
                self.next_check = now;
            }
            reported.insert((topic, report.partition), now);
        }
    }

    /// Pauses or resumes partitions if that is due. Returns the time until the next call, during a stall.
    pub(super) fn update(&mut self, native: &Native, pauses: &mut Pauses) -> Option<Duration> {
        let now = Instant::now();
        if now >= self.next_check {
            let wait = if pauses.has_any(Reason::Stalled) {
                pauses.resume(native, Reason::Stalled, |_| true);
                RESUMED
            } else {
                self.pause(native, pauses, now)
            };
            self.next_check = Instant::now() + wait;
        }
        self.reported.as_ref().map(|_| self.next_check.saturating_duration_since(now))
    }

    /// Returns the time until the next check.
    fn pause(&mut self, native: &Native, pauses: &mut Pauses, now: Instant) -> Duration {
        let oldest = native.oldest_block();
        let Some((_, since)) = self.oldest.filter(|(known, _)| Some(*known) == oldest) else {
            self.oldest = oldest.map(|block| (block, now));
            self.reported = None;
            return MIN_PAUSE;
        };
        let reported = self.reported.get_or_insert_default();
        let brokers_respond = native.oldest_request().is_none_or(|sent| now.duration_since(sent) < STALL);
        if brokers_respond || now.duration_since(since) < self.linger + STALL {
            return MIN_PAUSE;
        }
        reported.retain(|_, at| at.elapsed() < STALL);
        let mut stalled = Vec::new();
        for (topic, _) in native.backlog().into_iter().filter(|(_, awaited)| *awaited > MAX_IN_FLIGHT) {
            let is_silent = |partition: &i32| !reported.contains_key(&(topic.clone(), *partition));
            let silent = native.known_partitions(&topic).filter(is_silent).collect();
            stalled.push((topic, silent));
        }
        pauses.pause(native, Reason::Stalled, stalled);
        (now.elapsed() * PAUSE_PER_COST).clamp(MIN_PAUSE, MAX_PAUSE)
    }
}
