//! Measures what sends wait for, and for how long.

use std::{
    ops::Range,
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
    time::Duration,
};

use serde::Serialize;
use tokio::time::Instant;
use zms_core::{
    producer::pool::Cause,
    stats::histogram::{Histogram, HistogramSnapshot},
};

use crate::util::serialize;

/// The time that sends spend waiting, by cause. In each part, `now` shows the current state and the times cover all
/// waits since the start.
///
/// A send waits in turn for its topic's route, for buffer memory, while the topic is held, and for the cluster. Most
/// sends wait only for the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SendWaits {
    /// Waits for the registry to provide a topic's first route.
    pub route: WaitTimes,
    /// Waits for memory because the topic has reached its cap.
    pub topic_share: WaitTimes,
    /// Waits for memory because the topic's cluster has reached its ceiling.
    pub cluster_share: WaitTimes,
    /// Waits for memory because the buffer is full, or larger requests are queued ahead.
    pub buffer: WaitTimes,
    /// Waits while the topic is held for a migration or a change of cluster or settings.
    pub held: WaitTimes,
    /// Waits for the delivery report of a message whose client first had to connect and fetch the topic's metadata.
    pub metadata: WaitTimes,
    /// Waits for all other delivery reports: the linger time, the network and the broker.
    pub broker: WaitTimes,
}

/// A snapshot of the durations of one kind of wait. Percentiles are up to an eighth too high, and zero if there was
/// no wait. They are serialized in microseconds, with keys such as `p99Us`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct WaitTimes {
    /// The number of waits in progress.
    pub now: usize,
    /// The number of waits that have ended, with any outcome.
    pub ended: u64,
    /// The mean duration.
    #[serde(rename = "meanUs", serialize_with = "serialize::micros")]
    pub mean: Duration,
    /// The median.
    #[serde(rename = "p50Us", serialize_with = "serialize::micros")]
    pub p50: Duration,
    /// The 90th percentile.
    #[serde(rename = "p90Us", serialize_with = "serialize::micros")]
    pub p90: Duration,
    /// The 99th percentile.
    #[serde(rename = "p99Us", serialize_with = "serialize::micros")]
    pub p99: Duration,
    /// The 99.9th percentile.
    #[serde(rename = "p999Us", serialize_with = "serialize::micros")]
    pub p999: Duration,
    /// The exact maximum.
    #[serde(rename = "longestUs", serialize_with = "serialize::micros")]
    pub longest: Duration,
}

impl WaitTimes {
    pub(crate) fn new(histogram: &Histogram, now: usize) -> Self {
        let counted = histogram.counted();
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

/// The live values behind [`SendWaits`].
#[derive(Debug, Default)]
pub(crate) struct WaitMeters {
    pub(crate) route: WaitMeter,
    topic_share: WaitMeter,
    cluster_share: WaitMeter,
    buffer: WaitMeter,
    pub(crate) held: Histogram,
    pub(crate) metadata: Histogram,
    pub(crate) broker: Histogram,
    origin: Origin,
}

/// Counts and times one kind of wait.
#[derive(Debug, Default)]
pub(crate) struct WaitMeter {
    now: AtomicUsize,
    times: Histogram,
}

/// A wait in progress. Dropping the guard records its duration.
#[derive(Debug)]
pub(crate) struct WaitGuard<'a> {
    meter: &'a WaitMeter,
    since: Instant,
}

/// The delivery latencies of one client.
#[derive(Debug, Default)]
pub(crate) struct ClientMeter {
    pub(crate) reports: Histogram,
    /// In microseconds.
    longest_stall: AtomicU64,
}

/// The last activity of one topic on one client, in microseconds since the meters were created.
#[derive(Debug, Default)]
pub(crate) struct LastActivity {
    /// When the in-flight count last rose from zero.
    busy_since: AtomicU64,
    last_report: AtomicU64,
    /// When a broker last acknowledged or rejected a record.
    last_answer: AtomicU64,
    /// The start of the first wait that has timed out since then, plus one, or 0 if none has.
    unanswered_since: AtomicU64,
}

/// How long a timeout counts as the cluster's current state, if no later request tells more.
const TIMEOUT_RELEVANT: Duration = Duration::from_secs(60);

/// The origin of the times in [`LastActivity`].
#[derive(Debug)]
struct Origin(Instant);

impl Default for Origin {
    fn default() -> Self {
        Self(Instant::now())
    }
}

impl WaitMeters {
    /// Returns the meter for a wait for buffer memory that began with this cause.
    pub(crate) fn memory(&self, cause: &Cause) -> &WaitMeter {
        match cause {
            Cause::Topic { .. } => &self.topic_share,
            Cause::Cluster { .. } => &self.cluster_share,
            _ => &self.buffer,
        }
    }

    /// The arguments are the numbers of records that are currently in each of these waits.
    pub(crate) fn snapshot(&self, held: usize, metadata: usize, broker: usize) -> SendWaits {
        SendWaits {
            route: self.route.snapshot(),
            topic_share: self.topic_share.snapshot(),
            cluster_share: self.cluster_share.snapshot(),
            buffer: self.buffer.snapshot(),
            held: WaitTimes::new(&self.held, held),
            metadata: WaitTimes::new(&self.metadata, metadata),
            broker: WaitTimes::new(&self.broker, broker),
        }
    }

    /// Returns the histograms under the JSON names of the fields of [`SendWaits`].
    pub(crate) fn histograms(&self) -> Vec<(&'static str, HistogramSnapshot)> {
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

    /// Records the delivery reports of `count` records that `client` has had for the time `waited`.
    pub(crate) fn record_reports(
        &self,
        client: &ClientMeter,
        activity: &LastActivity,
        waited: Range<Instant>,
        had_metadata: bool,
        count: usize,
    ) {
        let (start, now) = (self.since_start(waited.start), self.since_start(waited.end));
        let mut times =
            if had_metadata { self.broker.run_with(&client.reports) } else { self.metadata.run() };
        times.count_equal(now.saturating_sub(start), count as u64);
        let before = activity.last_report.swap(now, Ordering::Relaxed);
        client.longest_stall.fetch_max(now.saturating_sub(before.max(start)), Ordering::Relaxed);
    }

    fn since_start(&self, at: Instant) -> u64 {
        micros(at.saturating_duration_since(self.origin.0))
    }
}

impl WaitMeter {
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
        WaitTimes::new(&self.times, self.now.load(Ordering::Relaxed))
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
    /// Returns how long records have been in flight without a break. Meaningful only if some are.
    pub(crate) fn busy_for(&self, meters: &WaitMeters, now: Instant) -> Duration {
        Duration::from_micros(meters.since_start(now).saturating_sub(self.busy_since.load(Ordering::Relaxed)))
    }

    /// Call this when the in-flight count rises from zero.
    pub(crate) fn mark_busy(&self, meters: &WaitMeters, at: Instant) {
        self.busy_since.store(meters.since_start(at), Ordering::Relaxed);
    }

    /// Returns how long records have been in flight without a delivery report. Meaningful only if some are.
    pub(crate) fn silent_for(&self, meters: &WaitMeters, now: Instant) -> Duration {
        let last = self.last_report.load(Ordering::Relaxed).max(self.busy_since.load(Ordering::Relaxed));
        Duration::from_micros(meters.since_start(now).saturating_sub(last))
    }

    pub(crate) fn mark_answered(&self, meters: &WaitMeters, at: Instant) {
        self.last_answer.store(meters.since_start(at), Ordering::Relaxed);
        self.unanswered_since.store(0, Ordering::Relaxed);
    }

    /// Notes a record or a request that has `waited` for the brokers in vain.
    pub(crate) fn mark_timed_out(&self, meters: &WaitMeters, waited: Range<Instant>) {
        let since = meters.since_start(waited.start).max(self.last_answer.load(Ordering::Relaxed));
        let _ = self.unanswered_since.compare_exchange(0, since + 1, Ordering::Relaxed, Ordering::Relaxed);
        self.last_report.fetch_max(meters.since_start(waited.end), Ordering::Relaxed);
    }

    /// Returns how long the brokers have not answered, if the latest result is a recent timeout.
    pub(crate) fn timing_out_for(&self, meters: &WaitMeters, now: Instant) -> Option<Duration> {
        let age = |time: u64| Duration::from_micros(meters.since_start(now).saturating_sub(time));
        let since = self.unanswered_since.load(Ordering::Relaxed).checked_sub(1)?;
        (age(self.last_report.load(Ordering::Relaxed)) < TIMEOUT_RELEVANT).then(|| age(since))
    }
}

pub(crate) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
