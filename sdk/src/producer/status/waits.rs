//! What sends wait for, and how long: counted where they wait, read by whoever asks why.

use std::{
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
    time::Duration,
};

use serde::Serialize;
use tokio::time::Instant;
use zms_core::{
    producer::pool::Cause,
    stats::histogram::{Histogram, HistogramRecorder, HistogramSnapshot},
};

use crate::util::serialize;

/// What sends wait for, from the call to the result, each part by itself. `now` tells what is the matter at the moment,
/// the times what it was since the start.
///
/// A send waits for its topic's route, then for room, then while the topic is held, then for the cluster: mostly only for
/// the last one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SendWaits {
    /// For the first route of a topic that this handle has not sent to before: the registry.
    pub route: WaitTimes,
    /// For room, because the topic itself has as much of the send buffer as it may have.
    pub topic_share: WaitTimes,
    /// For room, because the topics of its cluster have as much of it as they may have.
    pub cluster_share: WaitTimes,
    /// For room, because the buffer is full, or larger requests wait before.
    pub buffer: WaitTimes,
    /// Held: the topic changes cluster or settings, or its record says so.
    pub held: WaitTimes,
    /// For the report of a message that was handed to a client which did not know the topic yet: connecting and metadata
    /// come first then.
    pub metadata: WaitTimes,
    /// For the report of all others: the linger, the broker, and what it takes to reach it.
    pub broker: WaitTimes,
}

/// Times of one kind, as a snapshot. Percentiles are up to an eighth above the true ones, and zero without any time.
/// Serialised, all are in microseconds and say so (`p99Us`).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct WaitTimes {
    /// How many wait now.
    pub now: usize,
    /// How many have waited, and do not any more, whatever it ended with.
    pub ended: u64,
    /// The mean of these.
    #[serde(rename = "meanUs", serialize_with = "serialize::micros")]
    pub mean: Duration,
    /// The median.
    #[serde(rename = "p50Us", serialize_with = "serialize::micros")]
    pub p50: Duration,
    /// What one of ten exceeds.
    #[serde(rename = "p90Us", serialize_with = "serialize::micros")]
    pub p90: Duration,
    /// What one of a hundred exceeds.
    #[serde(rename = "p99Us", serialize_with = "serialize::micros")]
    pub p99: Duration,
    /// What one of a thousand exceeds.
    #[serde(rename = "p999Us", serialize_with = "serialize::micros")]
    pub p999: Duration,
    /// The longest, exactly.
    #[serde(rename = "longestUs", serialize_with = "serialize::micros")]
    pub longest: Duration,
}

impl WaitTimes {
    pub(crate) fn of(counted: &HistogramSnapshot, now: usize) -> Self {
        let time = |share| Duration::from_micros(counted.per_mille(share));
        Self {
            now,
            ended: counted.count(),
            mean: Duration::from_micros(counted.mean()),
            p50: time(500),
            p90: time(900),
            p99: time(990),
            p999: time(999),
            longest: Duration::from_micros(counted.largest()),
        }
    }
}

/// What [`SendWaits`] is read from.
#[derive(Debug)]
pub(crate) struct WaitMeters {
    pub(crate) route: WaitMeter,
    topic_share: WaitMeter,
    cluster_share: WaitMeter,
    buffer: WaitMeter,
    pub(crate) held: Histogram,
    pub(crate) metadata: Histogram,
    pub(crate) broker: Histogram,
    since: Instant,
}

/// One kind of wait that somebody sits through.
#[derive(Debug, Default)]
pub(crate) struct WaitMeter {
    now: AtomicUsize,
    times: Histogram,
}

/// Somebody who waits; dropped when that is over, however it ended.
#[derive(Debug)]
pub(crate) struct WaitGuard<'a> {
    meter: &'a WaitMeter,
    since: Instant,
}

/// How long the messages of one client wait for their reports.
#[derive(Debug, Default)]
pub(crate) struct ClientMeter {
    pub(crate) reports: Histogram,
    /// In microseconds.
    longest_stall: AtomicU64,
}

/// When messages of one topic on one client went and came, in microseconds since the meters began.
#[derive(Debug, Default)]
pub(crate) struct LastActivity {
    /// When there was one in flight after there had been none.
    busy_since: AtomicU64,
    last_report: AtomicU64,
}

/// Messages of one topic on one client that are reported at the same moment.
pub(crate) struct Reported<'a> {
    meters: &'a WaitMeters,
    client: &'a ClientMeter,
    pulse: &'a LastActivity,
    broker: HistogramRecorder<'a>,
    metadata: HistogramRecorder<'a>,
    now: Instant,
    earliest: Instant,
}

impl Default for WaitMeters {
    fn default() -> Self {
        Self {
            route: WaitMeter::default(),
            topic_share: WaitMeter::default(),
            cluster_share: WaitMeter::default(),
            buffer: WaitMeter::default(),
            held: Histogram::new(),
            metadata: Histogram::new(),
            broker: Histogram::new(),
            since: Instant::now(),
        }
    }
}

impl WaitMeters {
    /// Where waits for room are counted, by what there was to wait for when they began.
    pub(crate) fn room(&self, cause: &Cause) -> &WaitMeter {
        match cause {
            Cause::Topic { .. } => &self.topic_share,
            Cause::Cluster { .. } => &self.cluster_share,
            _ => &self.buffer,
        }
    }

    /// `held`, `metadata` and `broker` wait now.
    pub(crate) fn snapshot(&self, held: usize, metadata: usize, broker: usize) -> SendWaits {
        SendWaits {
            route: self.route.snapshot(),
            topic_share: self.topic_share.snapshot(),
            cluster_share: self.cluster_share.snapshot(),
            buffer: self.buffer.snapshot(),
            held: WaitTimes::of(&self.held.counted(), held),
            metadata: WaitTimes::of(&self.metadata.counted(), metadata),
            broker: WaitTimes::of(&self.broker.counted(), broker),
        }
    }

    /// All times so far, by the names of [`SendWaits`].
    pub(crate) fn counted(&self) -> Vec<(&'static str, HistogramSnapshot)> {
        let all = [
            ("route", &self.route.times),
            ("topicShare", &self.topic_share.times),
            ("clusterShare", &self.cluster_share.times),
            ("buffer", &self.buffer.times),
            ("held", &self.held),
            ("metadata", &self.metadata),
            ("broker", &self.broker),
        ];
        all.into_iter().map(|(name, times)| (name, times.counted())).collect()
    }

    fn since_start(&self, at: Instant) -> u64 {
        micros(at.saturating_duration_since(self.since))
    }
}

impl WaitMeter {
    /// Somebody begins to wait.
    pub(crate) fn wait(&self) -> WaitGuard<'_> {
        WaitGuard { meter: self, since: self.begin() }
    }

    /// Starts a wait that cannot borrow the meter. Pass the result to [`end`](Self::end).
    pub(crate) fn begin(&self) -> Instant {
        self.now.fetch_add(1, Ordering::Relaxed);
        Instant::now()
    }

    pub(crate) fn end(&self, since: Instant) {
        self.times.count(micros(since.elapsed()));
        self.now.fetch_sub(1, Ordering::Relaxed);
    }

    fn snapshot(&self) -> WaitTimes {
        WaitTimes::of(&self.times.counted(), self.now.load(Ordering::Relaxed))
    }
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.meter.end(self.since);
    }
}

impl ClientMeter {
    pub(crate) fn longest_stall(&self) -> Duration {
        Duration::from_micros(self.longest_stall.load(Ordering::Relaxed))
    }
}

impl LastActivity {
    /// How long messages have been in flight without a break, if any are.
    pub(crate) fn busy_for(&self, meters: &WaitMeters, now: Instant) -> Duration {
        Duration::from_micros(meters.since_start(now).saturating_sub(self.busy_since.load(Ordering::Relaxed)))
    }

    /// A message goes, and none was in flight.
    pub(crate) fn begins(&self, meters: &WaitMeters, at: Instant) {
        self.busy_since.store(meters.since_start(at), Ordering::Relaxed);
    }

    /// For how long there has been something in flight, and no report.
    pub(crate) fn silent_for(&self, meters: &WaitMeters, now: Instant) -> Duration {
        let heard = self.last_report.load(Ordering::Relaxed).max(self.busy_since.load(Ordering::Relaxed));
        Duration::from_micros(meters.since_start(now).saturating_sub(heard))
    }
}

impl<'a> Reported<'a> {
    pub(crate) fn at(
        now: Instant,
        meters: &'a WaitMeters,
        client: &'a ClientMeter,
        pulse: &'a LastActivity,
    ) -> Self {
        let (broker, metadata) = (meters.broker.run_with(&client.reports), meters.metadata.run());
        Self { meters, client, pulse, broker, metadata, now, earliest: now }
    }

    /// One that was handed over then, to a client that knew the topic or did not.
    pub(crate) fn count(&mut self, handed: Instant, to: Knowledge) {
        let time = micros(self.now.saturating_duration_since(handed));
        match to {
            Knowledge::Known => self.broker.count(time),
            Knowledge::Unknown => self.metadata.count(time),
        }
        self.earliest = self.earliest.min(handed);
    }
}

impl Drop for Reported<'_> {
    fn drop(&mut self) {
        let now = self.meters.since_start(self.now);
        let before = self.pulse.last_report.swap(now, Ordering::Relaxed);
        let stall = now.saturating_sub(before.max(self.meters.since_start(self.earliest)));
        self.client.longest_stall.fetch_max(stall, Ordering::Relaxed);
    }
}

/// Whether a client has met a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Knowledge {
    Known,
    Unknown,
}

pub(crate) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
