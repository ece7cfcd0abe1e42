//! Seek requests from the handle to the poll loop.

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use zms_core::metadata::name::{ClusterName, GroupName};

/// Callers wait once this many seeks are queued.
const CAPACITY: usize = 16;

/// The target of a [`seek`](crate::Subscription::seek).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SeekTo {
    /// The oldest retained message.
    Earliest,
    /// The log end offset, so that only new messages are handled.
    Latest,
    /// This offset, clamped to the log.
    Offset(i64),
    /// The first message at or after this time, in milliseconds since the Unix epoch, or the log end if there is none.
    Timestamp(i64),
}

/// Error from [`Subscription::seek`](crate::Subscription::seek). The partition's offset is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SeekError {
    /// The partition is not assigned to this subscription.
    #[error("group {group}: partition {partition} is not assigned to this subscription")]
    NotHeld {
        /// The group.
        group: GroupName,
        /// The partition.
        partition: i32,
    },
    /// The offset lookup failed. The seek can be retried.
    #[error("group {group}, partition {partition}: cannot seek: offset lookup failed: {reason}")]
    NoAnswer {
        /// The group.
        group: GroupName,
        /// The partition.
        partition: i32,
        /// The client's error.
        reason: String,
    },
    /// The group has several topics, so a partition number alone is ambiguous.
    #[error("group {group} has several topics; name one with `seek_topic`")]
    SeveralTopics {
        /// The group.
        group: GroupName,
    },
    /// The subscription reads the partition on two clusters, as it does after a migration's switch or a failover.
    /// Or a handler or a callback of an earlier log is still running, and may be the caller. The seek can be retried
    /// once the migration and that call have ended.
    #[error(
        "group {group}: partition {partition} is in use on two clusters or in two logs, so a seek is ambiguous; use \
         start_offsets to start at stored offsets"
    )]
    #[non_exhaustive]
    SeveralClusters {
        /// The group.
        group: GroupName,
        /// The partition.
        partition: i32,
    },
    /// The subscription does not consume the topic.
    #[error("group {group}: the subscription does not consume topic {topic}")]
    UnknownTopic {
        /// The group.
        group: GroupName,
        /// The requested name.
        topic: String,
    },
    /// The subscription has ended.
    #[error("group {group}: the subscription is closed")]
    Closed {
        /// The group.
        group: GroupName,
    },
}

/// A queued seek. Dropping it tells the caller that the subscription has ended.
#[derive(Debug)]
pub(crate) struct SeekRequest {
    /// The poll loop may have gone to another cluster since the call.
    pub(crate) cluster: ClusterName,
    /// The caller is a callback of that cluster's client. Any other caller may mean another log.
    pub(crate) is_from_callback: bool,
    pub(crate) partition: i32,
    pub(crate) to: SeekTo,
    pub(crate) answer: oneshot::Sender<Result<i64, SeekError>>,
}

impl SeekRequest {
    /// Rejects the seek because the client does not have the partition.
    pub(crate) fn reject(self, group: &GroupName) {
        let error = SeekError::NotHeld { group: group.clone(), partition: self.partition };
        // The caller may have dropped its future.
        let _ = self.answer.send(Err(error));
    }
}

#[derive(Debug)]
pub(crate) struct SeekQueue {
    pub(crate) sender: mpsc::Sender<SeekRequest>,
    // Only the poll loop receives.
    receiver: Mutex<mpsc::Receiver<SeekRequest>>,
}

impl Default for SeekQueue {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(CAPACITY);
        Self { sender, receiver: Mutex::new(receiver) }
    }
}

impl SeekQueue {
    pub(crate) fn next(&self) -> Option<SeekRequest> {
        self.receiver.lock().try_recv().ok()
    }

    /// Rejects new seeks and drops the queued ones.
    pub(crate) fn close(&self) {
        let mut receiver = self.receiver.lock();
        receiver.close();
        while receiver.try_recv().is_ok() {}
    }
}
