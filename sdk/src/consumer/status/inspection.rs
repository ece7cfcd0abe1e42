//! What a subscription shows of itself: the answer to "why is it stuck".

use std::time::Duration;

use serde::Serialize;
use zms_core::metadata::name::{ClusterName, TopicName};

use super::counts::Counts;
use crate::util::serialize;

/// What a subscription is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum State {
    /// No client is open: the first one is being opened, or the last attempt failed and is repeated.
    Opening,
    /// A client is open and waits for its first partitions.
    Joining,
    /// Member of the group with an assignment.
    Running,
    /// The group has moved to another cluster; what is left on the old one is handled first.
    Switching,
    /// Being shut down.
    Stopping,
    /// Ended.
    Closed,
}

/// A subscription at one moment.
///
/// It can be serialised, for an HTTP route for example. Names are those of the fields in `camelCase` and stay; fields may be
/// added. Times have their unit in their name.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Inspection {
    /// What it is doing.
    pub state: State,
    /// The cluster that is handled now.
    #[serde(serialize_with = "serialize::text")]
    pub cluster: ClusterName,
    /// The cluster that the group's route names; another one while switching.
    #[serde(serialize_with = "serialize::text")]
    pub route: ClusterName,
    /// The topic that is handled now.
    #[serde(serialize_with = "serialize::text")]
    pub topic: TopicName,
    /// The present failure of opening or polling, in words; `None` when all is well.
    pub failure: Option<String>,
    /// Messages in memory: queued, running, waiting for a retry, or done and held by neighbours that are not: memory is
    /// freed some 64 messages at a time.
    pub buffered_messages: usize,
    /// Their bytes.
    pub buffered_bytes: usize,
    /// Counts since the subscription began.
    pub counts: Counts,
    /// Partitions held, in order.
    pub partitions: Vec<PartitionView>,
    /// The move of the topic that is under way, if one is.
    pub moving: Option<MigrationView>,
}

/// A planned move of the topic, as a subscription sees it.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct MigrationView {
    /// Its id in the registry.
    pub id: String,
    /// How far it is, such as `prepare` or `drain`.
    pub phase: String,
    /// The cluster that the topic leaves.
    #[serde(serialize_with = "serialize::text")]
    pub from: ClusterName,
    /// The cluster that it goes to.
    #[serde(serialize_with = "serialize::text")]
    pub to: ClusterName,
    /// What the move waits for here.
    pub waits_for: MigrationWait,
    /// The other cluster that the subscription is on for the move; [`Inspection::partitions`] are those of
    /// [`Inspection::cluster`].
    pub beside: Option<SecondaryView>,
}

/// What a move waits for in one subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "camelCase")]
#[non_exhaustive]
pub enum MigrationWait {
    /// Nothing. If the move does not go on, it is for others.
    Nothing,
    /// The cluster that the topic goes to is to be joined.
    Target,
    /// Messages on the cluster that is left are to be handled.
    Messages {
        /// The partitions that have some.
        partitions: Vec<DrainLag>,
    },
}

/// The second cluster of a subscription whose topic moves.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SecondaryView {
    /// The cluster.
    #[serde(serialize_with = "serialize::text")]
    pub cluster: ClusterName,
    /// The present failure of opening or polling, in words.
    pub failure: Option<String>,
    /// Partitions held there, in order.
    pub partitions: Vec<PartitionView>,
}

/// One partition held.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PartitionView {
    /// Its number.
    pub partition: i32,
    /// The offset of the next message to handle; `None` while it is not known where to start.
    pub position: Option<i64>,
    /// The position last committed.
    pub committed: Option<i64>,
    /// The end of the log, as the last fetch found it: that of a paused partition may be old.
    pub log_end: Option<i64>,
    /// Messages delivered from the position on: queued, running, waiting for a retry, or done behind one that is not.
    pub queued_messages: usize,
    /// Bytes of those not done.
    pub queued_bytes: usize,
    /// Messages that have used up their attempts and are tried on, or whose dead letter is not taken.
    pub blocked_messages: usize,
    /// Why it is not fetched now.
    pub paused: Option<PauseReason>,
    /// The message that holds the position.
    pub oldest: Option<OldestView>,
    /// The last failure, while its message is not done.
    pub trouble: Option<FailingRecord>,
}

impl PartitionView {
    /// How many offsets lie between the position and the end of the log, as far as both are known.
    pub fn lag(&self) -> Option<u64> {
        u64::try_from(self.log_end?.saturating_sub(self.position?).max(0)).ok()
    }
}

/// The unfinished message with the lowest offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct OldestView {
    /// Its offset.
    pub offset: i64,
    /// How long ago it was fetched; as JSON `ageMs`, in milliseconds.
    #[serde(rename = "ageMs", serialize_with = "serialize::millis")]
    pub age: Duration,
    /// Which attempt at it runs, or failed last; `None` when there was none.
    pub attempt: Option<u32>,
    /// Where messages are ordered by key: the hash of its partition and key, while it runs. The same in one subscription
    /// on one cluster for the same key, another one in each process. As JSON a text of 16 hexadecimal digits.
    #[serde(serialize_with = "serialize::some_hash")]
    pub key_hash: Option<u64>,
    /// The worker that handles it, counted from 0; `None` while it waits.
    pub worker: Option<usize>,
}

/// Why a partition is not fetched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum PauseReason {
    /// The broker has not told yet where to start.
    Starting,
    /// The subscription ends or leaves the cluster.
    Leaving,
    /// The topic moves to this cluster. The member has joined it ahead, and begins there when the group has handled the
    /// other one.
    Ahead,
    /// The registry has suspended the group.
    Suspended,
    /// The application has paused it.
    Requested,
    /// The subscription's buffer is full.
    BufferFull,
    /// The partition has used its share of the buffer.
    ShareFull,
    /// Too many messages were taken up behind one that is not finished, most of them done: see
    /// [`PartitionView::oldest`].
    FarAhead,
}

/// A partition whose position a move waits for.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct DrainLag {
    /// Its number.
    pub partition: i32,
    /// The offset of the next message to handle.
    pub position: i64,
    /// The position that it has to get to.
    pub mark: i64,
    /// Whether anything of it is in memory.
    #[serde(skip)]
    pub(crate) has_in_flight: bool,
}

/// The message that holds the partition up, as its last run ended.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct FailingRecord {
    /// Its offset.
    pub offset: i64,
    /// Failed attempts so far.
    pub attempts: u32,
    /// Why the last one failed.
    pub reason: String,
}
