//! Counters of sending.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    time::Duration,
};

use serde::{Serialize, Serializer};
use tokio::time::Instant;
pub use zms_core::producer::pool::ClusterUse;
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    producer::pool::Usage,
};

use super::waits::{SendWaits, WaitMeters, WaitTimes};
use crate::producer::buffer::quota::Pool;
use crate::util::serialize;

/// Counted since the start; `*_now` and the bytes are gauges.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) delivered: AtomicU64,
    pub(crate) not_sent: AtomicU64,
    pub(crate) unknown: AtomicU64,
    pub(crate) dropped_oneway: AtomicU64,
    unrouted_oneway_logged: AtomicBool,
    pub(crate) callback_panics: AtomicU64,
    pub(crate) switches: AtomicU64,
    pub(crate) late_switches: AtomicU64,
    pub(crate) left_behind: AtomicU64,
    pub(crate) unusable: AtomicU64,
    pub(crate) replaced_clients: AtomicU64,
    pub(crate) returned: AtomicU64,
    pub(crate) recalled: AtomicU64,
    pub(crate) ended_rounds: AtomicU64,
    /// In microseconds.
    pub(crate) longest_stall: AtomicU64,
    pub(crate) held_now: AtomicUsize,
    pub(crate) clients_now: AtomicUsize,
    pub(crate) waits: WaitMeters,
}

impl Counters {
    pub(crate) fn count(counter: &AtomicU64) {
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Logs the first one-way message that is dropped for want of a route.
    pub(crate) fn log_unrouted_oneway(&self, topic: &str, reason: &dyn std::fmt::Display) {
        if !self.unrouted_oneway_logged.swap(true, Ordering::Relaxed) {
            tracing::warn!(topic, %reason, "a one-way message was dropped; further ones are only counted");
        }
    }

    /// A move held a send for so long.
    pub(crate) fn note_stall(&self, stall: Duration) {
        let micros = u64::try_from(stall.as_micros()).unwrap_or(u64::MAX);
        self.longest_stall.fetch_max(micros, Ordering::Relaxed);
    }
}

/// What sending has come to, as a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ProducerStats {
    /// Messages acknowledged.
    pub delivered: u64,
    /// Sends that ended as certainly not sent, refused ones included.
    pub not_sent: u64,
    /// Sends of which nobody knows whether they arrived.
    pub unknown: u64,
    /// One-way messages dropped, because there was no room or nowhere to send them.
    pub dropped_oneway: u64,
    /// Panics caught in callbacks.
    pub callback_panics: u64,
    /// Times that a topic changed its client: another cluster, other properties, or a failed client replaced.
    pub switches: u64,
    /// Those of them that did not wait for all messages in flight on the old client.
    pub late_switches: u64,
    /// Messages that were in flight on the old client at late switches.
    pub left_behind: u64,
    /// Times that no client could be opened for a topic's route.
    pub unusable: u64,
    /// Clients that failed for good and were replaced.
    pub replaced_clients: u64,
    /// Messages that a cluster refused for good because their topic had left it, and that were sent where it lives now;
    /// also those that turned out to be too large for their topic.
    pub returned: u64,
    /// Messages that were taken back from a dead cluster and sent to the one that their topic moved to, or resent
    /// because their topic was deleted and created again.
    pub recalled: u64,
    /// Rounds of moves that this handle ended, because it had held sends for as long as it may.
    pub ended_rounds: u64,
    /// The longest time since the start that a send was held by a move of its topic; as JSON `longestStallMs`, in
    /// milliseconds.
    #[serde(rename = "longestStallMs", serialize_with = "serialize::millis")]
    pub longest_stall: Duration,
    /// Messages held now.
    pub held: usize,
    /// Sends that wait for room now.
    pub waiting: usize,
    /// Bytes of the send buffer free now.
    pub free_bytes: usize,
    /// Clients open now.
    pub clients: usize,
    /// The send buffer.
    pub pool: PoolStats,
    /// Why sends wait: what for, how many now, and how long until now.
    pub waits: SendWaits,
    /// Topics that hold messages now, and why.
    pub held_topics: Vec<HeldTopic>,
    /// The clients open now, in the order of their clusters.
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
    /// Why, in words.
    pub reason: String,
    /// How many it holds.
    pub messages: usize,
    /// How long ago the first of them was accepted; as JSON `oldestMs`, in milliseconds.
    #[serde(rename = "oldestMs", serialize_with = "serialize::millis")]
    pub oldest: Duration,
}

/// One client: topics of one cluster with equal settings share it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ClientStats {
    /// Its cluster.
    #[serde(serialize_with = "serialize::text")]
    pub cluster: ClusterName,
    /// `acks` where it is set, to tell the clients of one cluster apart.
    pub acks: Option<String>,
    /// `linger.ms` where it is set, for the same.
    pub linger_ms: Option<String>,
    /// Topics that use it.
    pub topics: usize,
    /// From the hand-over of messages to their reports, but for those that waited for the topic's metadata; `now` counts
    /// all that are in flight.
    pub reports: WaitTimes,
    /// For how long a topic of it has had messages in flight and no report, the longest of all its topics; as JSON
    /// `silentForMs`. Some linger and a round trip are usual; seconds say that the cluster does not answer.
    #[serde(rename = "silentForMs", serialize_with = "serialize::millis")]
    pub silent_for: Duration,
    /// The longest such silence since the client was opened, this one included; as JSON `longestStallMs`.
    #[serde(rename = "longestStallMs", serialize_with = "serialize::millis")]
    pub longest_stall: Duration,
}

/// The send buffer as a snapshot; all but the counts since the start are gauges.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PoolStats {
    /// Bytes shared by all messages accepted and not yet reported.
    pub total: usize,
    /// Bytes free; 0 also while more is out than there is, after the buffer was made smaller.
    pub free: usize,
    /// Bytes that one topic may have.
    pub topic_cap: usize,
    /// Sends that wait for room.
    pub waiting: usize,
    /// How long the one has waited that has waited longest, zero when none waits; as JSON `longestWaitMs`, in
    /// milliseconds.
    #[serde(rename = "longestWaitMs", serialize_with = "serialize::millis")]
    pub longest_wait: Duration,
    /// Sends since the start for which there was no room at once.
    pub exhaustions: u64,
    /// Sends since the start that took more than a block.
    pub oversize: u64,
    /// Blocks of memory kept for reuse; they count as free.
    pub idle_blocks: usize,
    /// Each cluster in use, and without a name what waits for its topic's first route: what its messages have, what is kept for it, and the most that it may have.
    #[serde(serialize_with = "clusters")]
    pub clusters: Vec<ClusterUse>,
}

fn clusters<S: Serializer>(clusters: &[ClusterUse], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(clusters.iter().map(ClusterView::of))
}

/// A [`ClusterUse`] as it is serialised: the core knows no serde.
#[derive(Serialize)]
struct ClusterView<'a> {
    cluster: Option<&'a str>,
    used: usize,
    floor: usize,
    ceiling: usize,
}

impl<'a> ClusterView<'a> {
    fn of(of: &'a ClusterUse) -> Self {
        let ClusterUse { cluster, used, floor, ceiling } = of;
        let cluster = cluster.as_ref().map(ClusterName::as_str);
        Self { cluster, used: *used, floor: *floor, ceiling: *ceiling }
    }
}

impl PoolStats {
    pub(crate) fn of(pool: &Pool) -> Self {
        let (usage, since) = pool.usage();
        let Usage { total, free, topic_cap, waiting, exhaustions, oversize, idle_blocks, mut clusters } =
            usage;
        // What has no cluster yet is of interest while it has something.
        clusters.retain(|of| of.cluster.is_some() || of.used > 0);
        let now = Instant::now();
        let longest_wait = since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
        Self { total, free, topic_cap, waiting, longest_wait, exhaustions, oversize, idle_blocks, clusters }
    }
}

impl Counters {
    pub(crate) fn snapshot(&self) -> ProducerStats {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        ProducerStats {
            delivered: count(&self.delivered),
            not_sent: count(&self.not_sent),
            unknown: count(&self.unknown),
            dropped_oneway: count(&self.dropped_oneway),
            callback_panics: count(&self.callback_panics),
            switches: count(&self.switches),
            late_switches: count(&self.late_switches),
            left_behind: count(&self.left_behind),
            unusable: count(&self.unusable),
            replaced_clients: count(&self.replaced_clients),
            returned: count(&self.returned),
            recalled: count(&self.recalled),
            ended_rounds: count(&self.ended_rounds),
            longest_stall: Duration::from_micros(count(&self.longest_stall)),
            held: self.held_now.load(Ordering::Relaxed),
            clients: self.clients_now.load(Ordering::Relaxed),
            waiting: 0,
            free_bytes: 0,
            pool: PoolStats::default(),
            waits: SendWaits::default(),
            held_topics: Vec::new(),
            open_clients: Vec::new(),
        }
    }
}
