//! What an application may order while a subscription runs: pause, resume, seek.

use std::sync::{Mutex, PoisonError};

use tokio::sync::{mpsc, oneshot};
use zms_core::metadata::name::GroupName;

/// Seeks that wait for the poll thread; more wait with their callers.
const WAITING: usize = 16;

/// Where to go on handling a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SeekTo {
    /// The oldest message still there.
    Earliest,
    /// The end: only messages sent from now on.
    Latest,
    /// This offset; outside the log it is the log's nearest end.
    Offset(i64),
    /// The first message whose timestamp, in milliseconds since the Unix epoch, is not before this; the end where there
    /// is none.
    Timestamp(i64),
}

/// Why a partition goes on where it was.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SeekError {
    /// The partition is not held here. Ask the subscription that holds it, or wait until this one does.
    #[error("group {group} does not hold partition {partition} here")]
    NotHeld {
        /// The group.
        group: GroupName,
        /// The partition.
        partition: i32,
    },
    /// The broker did not tell where that is. Trying again is useful.
    #[error("group {group}, partition {partition}: the broker did not tell where to go on: {reason}")]
    NoAnswer {
        /// The group.
        group: GroupName,
        /// The partition.
        partition: i32,
        /// What the client reports.
        reason: String,
    },
    /// The subscription has ended.
    #[error("group {group}: the subscription is closed")]
    Closed {
        /// The group.
        group: GroupName,
    },
}

/// A seek that waits for the poll thread. Dropped, its caller learns that the subscription has ended.
#[derive(Debug)]
pub(crate) struct SeekRequest {
    pub(crate) partition: i32,
    pub(crate) to: SeekTo,
    pub(crate) answer: oneshot::Sender<Result<i64, SeekError>>,
}

impl SeekRequest {
    /// Nothing is held now.
    pub(crate) fn refuse(self, group: &GroupName) {
        let refusal = SeekError::NotHeld { group: group.clone(), partition: self.partition };
        // Whoever gave the order may have gone.
        let _ = self.answer.send(Err(refusal));
    }
}

/// Orders on their way to the poll thread.
#[derive(Debug)]
pub(crate) struct SeekQueue {
    pub(crate) sender: mpsc::Sender<SeekRequest>,
    // Taken from by the poll thread alone.
    receiver: Mutex<mpsc::Receiver<SeekRequest>>,
}

impl Default for SeekQueue {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(WAITING);
        Self { sender, receiver: Mutex::new(receiver) }
    }
}

impl SeekQueue {
    pub(crate) fn next(&self) -> Option<SeekRequest> {
        self.receiver.lock().unwrap_or_else(PoisonError::into_inner).try_recv().ok()
    }

    /// None is taken any more; those that wait are dropped.
    pub(crate) fn close(&self) {
        let mut receiver = self.receiver.lock().unwrap_or_else(PoisonError::into_inner);
        receiver.close();
        while receiver.try_recv().is_ok() {}
    }
}
