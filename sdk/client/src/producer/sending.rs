//! [`Sending`], the future of a message that has been accepted.

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::sync::oneshot;

use super::{
    pipeline::SendResult,
    status::{Returned, SendError},
    topics::TopicRef,
};
use crate::{engine::FailureKind, message::Receipt};

/// A future for the result of an accepted message.
///
/// Dropping it does not cancel the send: the message is still sent, and a failure is counted and logged.
pub struct Sending {
    /// Dropped before `topic`, so that the resolver finds the send cancelled when its request ends.
    result: oneshot::Receiver<SendResult>,
    topic: TopicRef,
}

impl Sending {
    pub(super) fn new(result: oneshot::Receiver<SendResult>, topic: TopicRef) -> Self {
        Self { result, topic }
    }

    /// Returns the error at once if the send has failed already.
    pub(super) fn unless_failed(mut self) -> Result<Self, SendError> {
        if let Ok(result) = self.result.try_recv() {
            // The receipt has been taken out of the channel, so it goes into a new one.
            let (sender, receiver) = oneshot::channel();
            drop(sender.send(Ok(result?)));
            self.result = receiver;
        }
        Ok(self)
    }

    /// Blocks until the result arrives. Must not be called on a runtime's thread.
    pub(super) fn wait(self) -> SendResult {
        self.result.blocking_recv().unwrap_or_else(|_| Err(lost_result(&self.topic)))
    }
}

impl Future for Sending {
    type Output = Result<Receipt, SendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let result = Pin::new(&mut self.result).poll(context);
        result.map(|result| result.unwrap_or_else(|_| Err(lost_result(&self.topic))))
    }
}

impl fmt::Debug for Sending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sending").field("topic", self.topic.name()).finish_non_exhaustive()
    }
}

/// The error for a record that was dropped without a result. Only a crash inside the client causes that.
fn lost_result(pipeline: &TopicRef) -> SendError {
    let topic = pipeline.name.clone();
    let Some(cluster) = pipeline.cluster() else {
        return SendError::Closed { topic, cluster: None, message: Returned::default() };
    };
    let reason = "the client dropped the send".to_owned();
    SendError::Unknown { topic, cluster, partition: None, kind: FailureKind::Other, reason }
}
