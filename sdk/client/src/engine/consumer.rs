//! The consumer client of an engine.

use std::{
    sync::Arc,
    task::{Poll, Waker},
    time::Duration,
};

use zms_core::consumer::{
    backpressure::PollSize,
    commit_metadata::{ClusterHash, TopicId},
};

use super::{
    CopyName, LogIds,
    failure::EngineError,
    ownership::{GroupAssignment, OwnershipDeadline},
    prefetch_budget::PrefetchBudget,
    records::Records,
};

/// The committed offset of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    /// Partition.
    pub partition: i32,
    /// The offset of the next record to process.
    pub offset: i64,
    /// The commit metadata; empty if there is none.
    pub metadata: String,
}

/// The offset at which fetching starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// The log start offset.
    Earliest,
    /// The log end offset.
    Latest,
    /// This offset.
    At(i64),
}

/// The offsets `low..high` of a partition's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRange {
    /// The log start offset.
    pub low: i64,
    /// The high watermark.
    pub high: i64,
}

/// What keeps a client from fetching a partition, although it reports no error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FetchObstacle {
    /// The brokers throttle the client, and still respond to it.
    Quota,
    /// The partition's leader throttles the client for so long that its end offset is unknown.
    Muted,
    /// The partition has no leader.
    NoLeader,
    /// The partition's leader does not respond.
    NoResponse,
}

/// The identity and size of a consumer's topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicMetadata {
    /// `None` if the broker has no topic ids.
    pub id: Option<TopicId>,
    /// The cluster that holds the topic and the commits. `None` if the broker has no cluster id.
    pub cluster: Option<ClusterHash>,
    /// The partition count.
    pub partitions: i32,
}

/// Receives rebalance events. Runs on the calling thread of [`ConsumerClient::poll`], [`ConsumerClient::assign`] and
/// [`ConsumerClient::close`].
pub trait AssignmentListener: Send + Sync {
    /// Handles newly assigned partitions and returns their start offsets. `partitions` is empty if the group has more
    /// members than partitions.
    ///
    /// A partition without a start offset stays paused until the caller seeks and resumes it. The others are fetched at
    /// once, even if they were paused in an earlier assignment.
    fn assigned(&self, control: &dyn ConsumerControl, partitions: &[i32]) -> Vec<(i32, Start)>;

    /// Handles partitions that are revoked when this returns. If `lost`, the member no longer owns them and a commit would
    /// fail.
    fn revoked(&self, control: &dyn ConsumerControl, partitions: &[i32], lost: bool);

    /// Returns the memory for the records that the client has fetched and not yet returned from a poll.
    fn prefetch_budget(&self) -> Arc<PrefetchBudget> {
        Arc::default()
    }
}

/// The operations that a consumer's thread can call at any time, including from an [`AssignmentListener`].
pub trait ConsumerControl {
    /// Stops delivering records of these partitions. Prefetched records may be kept. Ignores unassigned partitions.
    fn pause(&self, partitions: &[i32]);

    /// Resumes delivering records of these partitions.
    fn resume(&self, partitions: &[i32]);

    /// Sets the fetch position of an assigned partition.
    ///
    /// # Errors
    /// [`EngineError`] if the partition is not assigned or the broker does not respond.
    fn seek(&self, partition: i32, start: Start, timeout: Duration) -> Result<(), EngineError>;

    /// Commits offsets and blocks for a few seconds at most. The commit may still take effect after a timeout.
    ///
    /// Commit only assigned partitions. A commit by an evicted member restarts its join, so a caller that retries without
    /// polling may never rejoin.
    ///
    /// # Errors
    /// [`EngineError`] if any partition failed, with [`FailureKind::Superseded`](super::FailureKind::Superseded) if the
    /// group has rebalanced.
    fn commit(&self, offsets: &[CommittedOffset]) -> Result<(), EngineError>;

    /// Blocking: returns the group's committed offsets, omitting partitions that have none.
    ///
    /// # Errors
    /// [`EngineError`] if the broker does not respond in time.
    fn committed(&self, partitions: &[i32], timeout: Duration) -> Result<Vec<CommittedOffset>, EngineError>;

    /// Blocking: returns the log start offset and high watermark of these partitions. May omit those whose leader does not
    /// respond.
    ///
    /// # Errors
    /// [`EngineError`] if no leader responds in time. One leaderless partition may use up the whole timeout.
    fn log_ranges(&self, partitions: &[i32], timeout: Duration) -> Result<Vec<(i32, LogRange)>, EngineError>;

    /// Blocking: returns each partition's first offset at or after `timestamp_ms`, or `None` if it has no such record. May
    /// omit partitions whose leader does not respond.
    ///
    /// # Errors
    /// [`EngineError`] if no leader responds in time.
    fn offsets_for_times(
        &self,
        partitions: &[i32],
        timestamp_ms: i64,
        timeout: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError>;

    /// Blocking: requests the topic's metadata from the cluster. Returns `None` if the engine does not support this.
    ///
    /// # Errors
    /// [`EngineError`] if the topic does not exist or no broker responds in time.
    fn topic_metadata(&self, timeout: Duration) -> Result<Option<TopicMetadata>, EngineError>;

    /// Blocking: returns the ids of the topic's logs, and checks those of `partitions` on their brokers.
    ///
    /// # Errors
    /// [`EngineError`] if the ids cannot be read in time.
    fn log_ids(&self, copy: CopyName, partitions: &[i32], timeout: Duration) -> Result<LogIds, EngineError>;

    /// Blocking: returns where the log was truncated, for an `offset` beyond its end. With `None`, the
    /// partition restarts at the log start.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn truncation(&self, partition: i32, offset: i64, timeout: Duration) -> Result<Option<i64>, EngineError>;

    /// Returns whether a partition's next owner gets the metadata of this client's commits.
    fn keeps_commit_metadata(&self) -> bool;

    /// Returns the deadline of a partition that is just being assigned, if the member can lose it unawares.
    fn ownership_deadline(&self, partition: i32) -> Option<Arc<OwnershipDeadline>>;
}

/// A consumer of one topic on one cluster, as a group member or with manual assignment. Used by one thread at a time, which
/// may change between calls.
pub trait ConsumerClient: ConsumerControl + Send {
    /// Waits up to `timeout` for a record, then appends up to `max` available records to `into`.
    ///
    /// Must be called at least once per `max.poll.interval.ms`, even while all partitions are paused.
    ///
    /// # Errors
    /// Any [`EngineError`] that the client reports. Keep polling unless its kind is
    /// [`FailureKind::Fatal`](super::FailureKind::Fatal) or [`FailureKind::Fenced`](super::FailureKind::Fenced).
    fn poll(&mut self, timeout: Duration, max: usize, into: &mut Vec<Records>) -> Result<(), EngineError>;

    /// Like [`poll`](Self::poll), with a limit for each partition. A client that cannot keep one returns no
    /// more than that in total.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn poll_evenly(
        &mut self,
        timeout: Duration,
        size: PollSize,
        into: &mut Vec<Records>,
    ) -> Result<(), EngineError>;

    /// Makes the client call `waker` whenever [`poll`](Self::poll) or [`poll_commit`](Self::poll_commit) may
    /// have something new to do, also because a partition was resumed or a poll has left events unserved.
    ///
    /// After a poll without records or an error, the client is not polled until it does so, or for up to 250
    /// ms. It needs no thread meanwhile. The waker does not block, and may be called on any thread and under
    /// the client's locks.
    fn set_waker(&mut self, waker: Waker);

    /// Tells the client how many bytes of polled records are not handled yet, and the partitions of each
    /// `idle` worker. To fetch for those, the client may discard what it has prefetched for others.
    fn report_workers(&mut self, queued_bytes: usize, idle: &[Vec<i32>]);

    /// Starts an asynchronous [`commit`](ConsumerControl::commit), whose result [`poll_commit`](Self::poll_commit) returns.
    ///
    /// It supersedes an outstanding commit, which may still take effect, but never after this one.
    ///
    /// # Errors
    /// [`EngineError`] if the client rejects the offsets.
    fn begin_commit(&mut self, offsets: &[CommittedOffset]) -> Result<(), EngineError>;

    /// Returns the result of the latest [`begin_commit`](Self::begin_commit) once it is available, and only once. Does not
    /// block.
    fn poll_commit(&mut self) -> Option<Result<(), EngineError>>;

    /// Adds partitions to a consumer opened with [`Membership::Alone`](super::Membership::Alone). They are never revoked.
    ///
    /// Calls [`AssignmentListener::assigned`] for their start offsets before it returns.
    ///
    /// # Errors
    /// [`EngineError`] if the client rejects the assignment.
    fn assign(&mut self, partitions: &[i32]) -> Result<(), EngineError>;

    /// Blocking: returns the topic's partition count, or 0 if it does not exist.
    ///
    /// # Errors
    /// [`EngineError`] if no broker responds in time.
    fn partitions(&self, timeout: Duration) -> Result<i32, EngineError>;

    /// Makes the client pick up new partitions now. A group member starts a rebalance if there are any.
    ///
    /// # Errors
    /// [`EngineError`] if no broker responds.
    fn refresh_partitions(&mut self, timeout: Duration) -> Result<(), EngineError>;

    /// Asks the brokers for the group's assignment, or returns their response to an earlier call. Does not
    /// block.
    fn poll_group_assignment(&mut self) -> Poll<Result<GroupAssignment, EngineError>>;

    /// A partition's high watermark, if known. The client should keep it current while it does not fetch the
    /// partition, because the lag and the health rest on it. Does not block.
    fn known_end(&self, partition: i32) -> Option<i64>;

    /// The partitions of the member's share for whose locks it has waited unusually long. `None` if the
    /// brokers have no locks. Does not block.
    fn awaited_locks(&self) -> Option<Vec<i32>> {
        None
    }

    /// What keeps the client from fetching a partition, if it knows. Does not block.
    fn fetch_obstacle(&self, partition: i32) -> Option<FetchObstacle>;

    /// A partition's log start offset as of the last fetch, if known. Does not block.
    fn known_start(&self, partition: i32) -> Option<i64>;

    /// The topic's id as of the last [`poll`](Self::poll), if known. Does not block.
    fn known_topic_id(&self) -> Option<TopicId>;

    /// Returns, once, the partitions whose log has been replaced although the topic's id does not show it.
    /// They deliver no record of the new log before a seek.
    fn take_replaced_logs(&mut self) -> Vec<i32>;

    /// The offset below which [`poll`](Self::poll) has no more records to return, if known. It advances over
    /// transaction markers, aborted records and deleted records. Does not block.
    fn fetch_position(&self, partition: i32) -> Option<i64>;

    /// Blocking: revokes the assignment through [`AssignmentListener::revoked`], leaves the group and closes the client.
    fn close(self: Box<Self>);
}
