//! A detailed snapshot of a subscription, for finding out why it is stuck.

use std::time::Duration;

use serde::Serialize;
use zms_core::metadata::name::{ClusterName, TopicName};

use super::counts::Counts;
use crate::util::serialize;

/// The lifecycle state of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum State {
    /// No client exists yet, or creating one failed and is being retried.
    Opening,
    /// The client is waiting for its first assignment.
    Joining,
    /// The subscription has an assignment.
    Running,
    /// The group's route names another cluster, and the old one is being drained.
    Switching,
    /// The subscription is shutting down.
    Stopping,
    /// The subscription has ended.
    Closed,
}

/// A snapshot of a subscription.
///
/// It can be serialized, for example for an HTTP endpoint. Keys are the field names in `camelCase` and are stable,
/// although new ones may be added. The keys of times include their unit.
///
/// If the group has several topics, [`topics`](Self::topics) describes each. The counters and `partitions` then cover all
/// of them, `topic`, `cluster` and `route` describe the first, and `failure` and `moving` the first that has one.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Inspection {
    /// The lifecycle state.
    pub state: State,
    /// The cluster being consumed.
    #[serde(serialize_with = "serialize::text")]
    pub cluster: ClusterName,
    /// The cluster in the group's route. It differs from `cluster` during a switch.
    #[serde(serialize_with = "serialize::text")]
    pub route: ClusterName,
    /// The topic being consumed.
    #[serde(serialize_with = "serialize::text")]
    pub topic: TopicName,
    /// The current error from creating or polling the client, if any.
    pub failure: Option<String>,
    /// Messages in memory: queued, running or waiting for a retry. Memory is freed about 64 messages at a time, so this
    /// includes done messages whose neighbours are unfinished.
    pub buffered_messages: usize,
    /// The size of the buffered messages.
    pub buffered_bytes: usize,
    /// The size of the records that have been fetched ahead of the buffered messages, with the memory that is
    /// reserved for the fetches in flight.
    pub prefetched_bytes: usize,
    /// Counters since the subscription started.
    pub counts: Counts,
    /// The assigned partitions, topic by topic, in ascending order.
    pub partitions: Vec<PartitionView>,
    /// The topic's migration, if one is running.
    pub moving: Option<MigrationView>,
    /// One snapshot for each topic if the group has several, and otherwise empty. JSON omits an empty list.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<Inspection>,
}

/// A running migration as one subscription sees it.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct MigrationView {
    /// The migration's id.
    pub id: String,
    /// The phase, such as `prepare` or `drain`.
    pub phase: String,
    /// The source cluster.
    #[serde(serialize_with = "serialize::text")]
    pub from: ClusterName,
    /// The target cluster.
    #[serde(serialize_with = "serialize::text")]
    pub to: ClusterName,
    /// The step of this subscription that the migration is waiting for.
    pub waits_for: MigrationWait,
    /// The subscription's client on the migration's other cluster. [`Inspection::partitions`] covers only
    /// [`Inspection::cluster`].
    pub beside: Option<SecondaryView>,
}

/// A step that a subscription must complete before a migration can continue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "camelCase")]
#[non_exhaustive]
pub enum MigrationWait {
    /// The migration is not waiting for this subscription.
    Nothing,
    /// The subscription must join the group on the target cluster.
    Target,
    /// The subscription must drain the cluster that the topic is leaving.
    Messages {
        /// The partitions that are not drained yet.
        partitions: Vec<DrainLag>,
    },
}

/// A subscription's second client during a migration.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SecondaryView {
    /// The cluster.
    #[serde(serialize_with = "serialize::text")]
    pub cluster: ClusterName,
    /// The current error from creating or polling the client, if any.
    pub failure: Option<String>,
    /// The partitions assigned on that cluster, in ascending order.
    pub partitions: Vec<PartitionView>,
}

/// An assigned partition.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PartitionView {
    /// The topic.
    #[serde(serialize_with = "serialize::text")]
    pub topic: TopicName,
    /// The partition number.
    pub partition: i32,
    /// The committable offset: every message below it is done. `None` until the start offset is known.
    pub position: Option<i64>,
    /// The committed offset.
    pub committed: Option<i64>,
    /// The log end offset. It is at most about ten seconds old while the partition's leader responds.
    pub log_end: Option<i64>,
    /// Messages fetched from `position` on: queued, running, waiting for a retry, or done after an unfinished one.
    pub queued_messages: usize,
    /// The size of the unfinished messages.
    pub queued_bytes: usize,
    /// Messages that have exhausted their attempts and are still being retried, or that cannot be dead-lettered.
    pub blocked_messages: usize,
    /// Why fetching is paused, if it is.
    pub paused: Option<PauseReason>,
    /// The message that keeps `position` from advancing.
    pub oldest: Option<OldestView>,
    /// The latest failure, until its message is done.
    pub trouble: Option<FailingRecord>,
}

impl PartitionView {
    /// Returns the distance from `position` to the log end offset, if both are known.
    pub fn lag(&self) -> Option<u64> {
        u64::try_from(self.log_end?.saturating_sub(self.position?).max(0)).ok()
    }
}

/// The unfinished message with the lowest offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct OldestView {
    /// The message's offset.
    pub offset: i64,
    /// The time since it was fetched. In JSON, `ageMs` in milliseconds.
    #[serde(rename = "ageMs", serialize_with = "serialize::millis")]
    pub age: Duration,
    /// The attempt that is running or failed last, if there was one.
    pub attempt: Option<u32>,
    /// With key ordering, the hash of the partition and key while the message is running. It is stable only within one
    /// subscription and cluster. In JSON, a string of 16 hexadecimal digits.
    #[serde(serialize_with = "serialize::some_hash")]
    pub key_hash: Option<u64>,
    /// The index of the worker that is handling it, or `None` while it waits.
    pub worker: Option<usize>,
}

/// The reason why a partition is paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum PauseReason {
    /// The start offset is not known yet, or a seek or the assignment callback is pending.
    Starting,
    /// The subscription is shutting down or leaving the cluster.
    Leaving,
    /// This is the target cluster of a migration. The member has joined early, and starts once the group has drained
    /// the source.
    Ahead,
    /// The registry has suspended the group.
    Suspended,
    /// The application has paused the partition.
    Requested,
    /// The subscription's buffer is full.
    BufferFull,
    /// The partition has used its share of the buffer.
    ShareFull,
    /// Too many messages, most of them done, follow an unfinished one. See [`PartitionView::oldest`].
    FarAhead,
    /// Partitions were added, or are being added. The next message waits until the whole group has handled those that were
    /// sent before.
    Barrier,
    /// The partition belongs to a retry topic, and its next retry is not due.
    NotDue,
    /// The next message follows those on a cluster that the topic has left, which the subscription has yet to
    /// read.
    FormerCopy,
}

/// A partition that a migration is waiting to see drained.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct DrainLag {
    /// The partition number.
    pub partition: i32,
    /// The committable offset.
    pub position: i64,
    /// The cutover offset that it must reach.
    pub mark: i64,
    /// Whether any of its messages are unfinished.
    #[serde(skip)]
    pub(crate) has_in_flight: bool,
}

/// A message whose last attempt failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct FailingRecord {
    /// The message's offset.
    pub offset: i64,
    /// The number of failed attempts.
    pub attempts: u32,
    /// The reason for the last failure.
    pub reason: String,
}
