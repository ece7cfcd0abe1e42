//! Consumers: partitions that come and go, their messages and positions.

use std::time::Duration;

use super::{EngineError, Records, TopicId};

/// A committed position: the offset of the next message to handle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    /// Partition.
    pub partition: i32,
    /// Offset of the next message to handle.
    pub offset: i64,
    /// Text kept with it; empty when none.
    pub metadata: String,
}

/// Where a partition's reading starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// The oldest message still there.
    Earliest,
    /// The end.
    Latest,
    /// This offset.
    At(i64),
}

/// The log of one partition: `[low, high)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRange {
    /// Offset of the oldest message still there.
    pub low: i64,
    /// High watermark: the offset that the next message will get.
    pub high: i64,
}

/// The identity and size of a consumer's topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicMetadata {
    /// `None` if the broker has no topic ids.
    pub id: Option<TopicId>,
    /// The partition count.
    pub partitions: i32,
}

/// Learns of assignments. Called inside [`ConsumerClient::poll`], [`ConsumerClient::assign`] and
/// [`ConsumerClient::close`], on their thread.
pub trait AssignmentListener: Send + Sync {
    /// These partitions are given to this member, none when the group has more members than partitions; the answer tells
    /// where each starts. Partitions not answered for wait: seek when it is known, then resume
    /// them. All others are delivered from then on, whatever was paused in an earlier assignment.
    fn assigned(&self, control: &dyn ConsumerControl, partitions: &[i32]) -> Vec<(i32, Start)>;

    /// These partitions are taken away when this returns. `lost`: they are gone already and commits are in vain.
    fn revoked(&self, control: &dyn ConsumerControl, partitions: &[i32], lost: bool);
}

/// Questions and orders that a consumer's own thread may give at any time, also inside [`AssignmentListener`] calls.
pub trait ConsumerControl {
    /// Stops delivery of these partitions; what was fetched ahead may be kept. Partitions that are not assigned are
    /// passed over.
    fn pause(&self, partitions: &[i32]);

    /// Starts delivery again.
    fn resume(&self, partitions: &[i32]);

    /// Moves the fetch position of an assigned partition.
    ///
    /// # Errors
    /// [`EngineError`] when the partition is not assigned or the broker did not answer.
    fn seek(&self, partition: i32, start: Start, limit: Duration) -> Result<(), EngineError>;

    /// Blocking: commits these positions and waits for the broker's answer, some seconds at most; it may still take
    /// effect after that. Only for partitions that are held: a commit by a member that has just lost its place makes
    /// it begin its joining anew, so one that retries without polling may never get in again.
    ///
    /// # Errors
    /// [`EngineError`] when one of them failed; with [`FailureKind::Superseded`](super::FailureKind::Superseded) the group has moved on.
    fn commit(&self, positions: &[CommittedOffset]) -> Result<(), EngineError>;

    /// Blocking: committed positions of the group; partitions without one are left out.
    ///
    /// # Errors
    /// [`EngineError`] when the broker does not answer in time.
    fn committed(&self, partitions: &[i32], limit: Duration) -> Result<Vec<CommittedOffset>, EngineError>;

    /// Blocking: the logs of these partitions, up to the high watermark; those that do not answer may be left out.
    ///
    /// # Errors
    /// [`EngineError`] when none answers in time. One partition without a leader may use up the time of all.
    fn log_ranges(&self, partitions: &[i32], limit: Duration) -> Result<Vec<(i32, LogRange)>, EngineError>;

    /// Blocking: for each of these partitions the offset of its first message whose timestamp is not before
    /// `timestamp_ms`, `None` where there is none; those that do not answer may be left out.
    ///
    /// # Errors
    /// [`EngineError`] when none answers in time.
    fn offsets_for_times(
        &self,
        partitions: &[i32],
        timestamp_ms: i64,
        limit: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError>;

    /// Blocking: requests the topic's metadata from the cluster. Returns `None` if the engine does not support this.
    ///
    /// # Errors
    /// [`EngineError`] if the topic does not exist or no broker responds in time.
    fn topic_metadata(&self, _timeout: Duration) -> Result<Option<TopicMetadata>, EngineError> {
        Ok(None)
    }
}

/// A consumer of one topic on one cluster, a member of a group or not. Belongs to one thread.
pub trait ConsumerClient: ConsumerControl + Send {
    /// Waits up to `limit` for a first record, then takes what is there, up to `max` records, into `into`. Must be
    /// called at least once in `max.poll.interval.ms`, also while everything is paused.
    ///
    /// # Errors
    /// [`EngineError`] for whatever the client reports; all but [`FailureKind::Fatal`](super::FailureKind::Fatal) and [`FailureKind::Fenced`](super::FailureKind::Fenced) pass,
    /// keep polling.
    fn poll(&mut self, limit: Duration, max: usize, into: &mut Vec<Records>) -> Result<(), EngineError>;

    /// As [`commit`](ConsumerControl::commit), but does not wait for the answer, which [`poll_commit`] gives. One that
    /// is still on its way is given up: it may still take effect, but never after a later commit.
    ///
    /// [`poll_commit`]: Self::poll_commit
    ///
    /// # Errors
    /// [`EngineError`] when the client does not take it.
    fn begin_commit(&mut self, positions: &[CommittedOffset]) -> Result<(), EngineError>;

    /// The answer to the last [`begin_commit`](Self::begin_commit), once; `None` while there is none. Never waits.
    fn poll_commit(&mut self) -> Option<Result<(), EngineError>>;

    /// Of a consumer opened as [`Membership::Alone`](super::Membership::Alone): takes these partitions, beside those that it has.
    /// [`AssignmentListener::assigned`] is called for them before this returns; those that it does not answer for start at
    /// the end. Nobody takes them away again.
    ///
    /// # Errors
    /// [`EngineError`] when the client refuses.
    fn assign(&mut self, partitions: &[i32]) -> Result<(), EngineError>;

    /// Blocking: how many partitions the topic has, 0 when it does not exist.
    ///
    /// # Errors
    /// [`EngineError`] when no broker answers in time.
    fn partitions(&self, limit: Duration) -> Result<i32, EngineError>;

    /// Makes the client pick up new partitions now. A group member starts a rebalance if there are any.
    ///
    /// # Errors
    /// [`EngineError`] when no broker answers.
    fn refresh_partitions(&mut self, _timeout: Duration) -> Result<(), EngineError> {
        Ok(())
    }

    /// The end of a partition's log (the offset that the next message will get) as the last fetch found it. Asks nobody;
    /// `None` when it is not known, or the engine does not tell.
    fn known_end(&self, _partition: i32) -> Option<i64> {
        None
    }

    /// A partition's log start offset as of the last fetch, if known. Does not block.
    fn known_start(&self, _partition: i32) -> Option<i64> {
        None
    }

    /// The topic's id as of the last [`poll`](Self::poll), if known. Does not block.
    fn known_topic_id(&self) -> Option<TopicId> {
        None
    }

    /// The offset below which [`poll`](Self::poll) has no more records to return, if known. It advances over
    /// transaction markers, aborted records and deleted records. Does not block.
    fn fetch_position(&self, _partition: i32) -> Option<i64> {
        None
    }

    /// Blocking: leaves the group ([`AssignmentListener::revoked`] is called for what is held) and closes.
    fn close(self: Box<Self>);
}
