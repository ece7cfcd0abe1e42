//! The producer's counters, and their public snapshots.

use std::{
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
    time::Duration,
};

use serde::{Serialize, Serializer};
use tokio::time::Instant;
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    producer::pool::{ClusterUse, Usage},
    stats::statistics,
    text::escaped,
};

use super::waits::{SendWaits, WaitMeters, WaitTimes, micros};
use crate::util::{counter::Counter, log_throttle::LogThrottle, serialize};

/// The live values behind [`ProducerStats`]. The `*_now` fields are gauges.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) delivered: Counter,
    pub(crate) not_sent: Counter,
    pub(crate) unknown: Counter,
    /// The messages of the application that have failed after their admission to the buffer.
    pub(crate) undelivered: Counter,
    pub(crate) dropped_oneway: Counter,
    failure_log: LogThrottle,
    pub(crate) callback_panics: Counter,
    pub(crate) switches: Counter,
    pub(crate) late_switches: Counter,
    pub(crate) left_behind: Counter,
    pub(crate) unusable: Counter,
    pub(crate) replaced_clients: Counter,
    pub(crate) returned: Counter,
    pub(crate) recalled: Counter,
    pub(crate) ended_rounds: Counter,
    /// In microseconds.
    longest_stall: AtomicU64,
    pub(crate) held_now: AtomicUsize,
    pub(crate) clients_now: AtomicUsize,
    pub(crate) waits: WaitMeters,
}

impl Counters {
    /// Logs a failure that the application may never see. The SDK cannot tell whether it will: a future can be
    /// dropped after its result has arrived, and the callback of a binding outlives a cancelled wait.
    pub(crate) fn log_failure(&self, topic: &str, error: &dyn std::fmt::Display) {
        // The publisher of statistics logs its own failures.
        if !statistics::is_internal(topic)
            && let Some(suppressed) = self.failure_log.pass()
        {
            tracing::warn!(topic, error = %escaped(&error), suppressed, "a send has failed");
        }
    }

    /// Records how long a change of route has held a send.
    pub(crate) fn record_stall(&self, stall: Option<Duration>) {
        self.longest_stall.fetch_max(stall.map_or(0, micros), Ordering::Relaxed);
    }

    /// Fills in the fields that come from these counters, and leaves the others at their defaults.
    pub(crate) fn snapshot(&self) -> ProducerStats {
        ProducerStats {
            delivered: self.delivered.value(),
            not_sent: self.not_sent.value(),
            unknown: self.unknown.value(),
            dropped_oneway: self.dropped_oneway.value(),
            callback_panics: self.callback_panics.value(),
            switches: self.switches.value(),
            late_switches: self.late_switches.value(),
            left_behind: self.left_behind.value(),
            unusable: self.unusable.value(),
            replaced_clients: self.replaced_clients.value(),
            returned: self.returned.value(),
            recalled: self.recalled.value(),
            ended_rounds: self.ended_rounds.value(),
            longest_stall: Duration::from_micros(self.longest_stall.load(Ordering::Relaxed)),
            held: self.held_now.load(Ordering::Relaxed),
            clients: self.clients_now.load(Ordering::Relaxed),
            ..ProducerStats::default()
        }
    }
}

/// A snapshot of the producer's statistics. Counts are since the handle connected.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ProducerStats {
    /// Messages acknowledged.
    pub delivered: u64,
    /// Sends that failed and were certainly not persisted, including those that were never accepted.
    pub not_sent: u64,
    /// Sends that failed and may have been persisted.
    pub unknown: u64,
    /// One-way messages that were dropped or failed.
    pub dropped_oneway: u64,
    /// Panics caught in callbacks.
    pub callback_panics: u64,
    /// Times that a topic changed its client, because of a new cluster, new properties, or a client failure.
    pub switches: u64,
    /// Switches that did not wait for all messages in flight on the old client.
    pub late_switches: u64,
    /// Messages that were in flight on the old client at late switches.
    pub left_behind: u64,
    /// Times that no client could be opened for a topic's route.
    pub unusable: u64,
    /// Clients that were replaced after a fatal error.
    pub replaced_clients: u64,
    /// Messages that a cluster rejected and that were queued for a check of the route. Each was then resent to the
    /// topic's new cluster, or failed if the topic had not migrated.
    pub returned: u64,
    /// Messages that were recalled from a dead cluster and sent to the migration's target, or resent because their
    /// topic was deleted and created again.
    pub recalled: u64,
    /// Migration rounds that this handle ended because its hold timeout expired.
    pub ended_rounds: u64,
    /// The longest time that a change of route has held a send. In JSON, `longestStallMs`, in milliseconds.
    #[serde(rename = "longestStallMs", serialize_with = "serialize::millis")]
    pub longest_stall: Duration,
    /// Messages held now.
    pub held: usize,
    /// Sends that are waiting for buffer memory now.
    pub waiting: usize,
    /// Bytes of the send buffer free now.
    pub free_bytes: usize,
    /// Clients open now.
    pub clients: usize,
    /// The send buffer.
    pub pool: PoolStats,
    /// The number and duration of waits, by cause.
    pub waits: SendWaits,
    /// Topics that hold messages now, and why.
    pub held_topics: Vec<HeldTopic>,
    /// The open clients, ordered by cluster.
    pub open_clients: Vec<ClientStats>,
}

/// A topic that holds messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct HeldTopic {
    /// The topic.
    #[serde(serialize_with = "serialize::text")]
    pub topic: TopicName,
    /// The reason for the hold.
    pub reason: String,
    /// The number of held messages.
    pub messages: usize,
    /// The age of the oldest held message. In JSON, `oldestMs`, in milliseconds.
    #[serde(rename = "oldestMs", serialize_with = "serialize::millis")]
    pub oldest: Duration,
}

/// Statistics of one client. Topics with the same cluster and settings share a client, up to
/// [`topics_per_client`](crate::producer::ProducerOptions::topics_per_client).
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ClientStats {
    /// The client's cluster.
    #[serde(serialize_with = "serialize::text")]
    pub cluster: ClusterName,
    /// The value of `acks`, if set. It helps to tell the clients of one cluster apart.
    pub acks: Option<String>,
    /// The value of `linger.ms`, if set.
    pub linger_ms: Option<String>,
    /// The number of topics that use the client.
    pub topics: usize,
    /// The time from handing a message to the client until its delivery report, excluding messages that waited for
    /// the topic's metadata. `now` counts all messages in flight.
    pub reports: WaitTimes,
    /// The longest time that one of the client's topics has currently had messages in flight without a delivery
    /// report. In JSON, `silentForMs`. The linger time plus a round trip is normal; seconds mean that the cluster is
    /// not responding.
    #[serde(rename = "silentForMs", serialize_with = "serialize::millis")]
    pub silent_for: Duration,
    /// The highest value of `silent_for` since the client was opened. In JSON, `longestStallMs`.
    #[serde(rename = "longestStallMs", serialize_with = "serialize::millis")]
    pub longest_stall: Duration,
}

/// A snapshot of the send buffer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PoolStats {
    /// The size of the buffer in bytes.
    pub total: usize,
    /// Free bytes. Also 0 while usage exceeds the total after the buffer has shrunk.
    pub free: usize,
    /// Bytes that one topic may use.
    pub topic_cap: usize,
    /// Sends that are waiting for memory.
    pub waiting: usize,
    /// How long the oldest waiting send has waited, or zero. In JSON, `longestWaitMs`, in milliseconds.
    #[serde(rename = "longestWaitMs", serialize_with = "serialize::millis")]
    pub longest_wait: Duration,
    /// Sends since the start that found no memory at once.
    pub exhaustions: u64,
    /// Sends since the start that took more than a block.
    pub oversize: u64,
    /// Blocks that are kept for reuse. They count as free.
    pub idle_blocks: usize,
    /// The usage, floor and ceiling of each cluster in use. The entry without a name is for messages that wait for
    /// their topic's first route.
    #[serde(serialize_with = "clusters")]
    pub clusters: Vec<ClusterUse>,
}

fn clusters<S: Serializer>(clusters: &[ClusterUse], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(clusters.iter().map(|&ClusterUse { ref cluster, used, floor, ceiling }| ClusterView {
        cluster: cluster.as_ref().map(ClusterName::as_str),
        used,
        floor,
        ceiling,
    }))
}

/// The serialized form of a [`ClusterUse`].
#[derive(Serialize)]
struct ClusterView<'a> {
    cluster: Option<&'a str>,
    used: usize,
    floor: usize,
    ceiling: usize,
}

impl PoolStats {
    pub(crate) fn new(usage: Usage, oldest_waiter: Option<Instant>) -> Self {
        let Usage { total, free, topic_cap, waiting, exhaustions, oversize, idle_blocks, mut clusters } =
            usage;
        // The entry for unresolved topics is shown only while they use memory.
        clusters.retain(|usage| usage.cluster.is_some() || usage.used > 0);
        let longest_wait = oldest_waiter.map_or(Duration::ZERO, |since| since.elapsed());
        Self { total, free, topic_cap, waiting, longest_wait, exhaustions, oversize, idle_blocks, clusters }
    }
}
