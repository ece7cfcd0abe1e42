//! Producers: records handed over, and what became of each.

use std::{any::Any, fmt, time::Duration};

use zms_core::metadata::name::TopicName;

use super::{EngineError, FailureKind, TopicInfo};
use crate::message::Message;

/// Payload and key of a record are copied by clients, to be kept until its report, if they are no larger together: what a
/// record takes of memory is counted so.
pub const COPIED: usize = 128;

/// How a record handed over ended. Exactly one for each.
#[derive(Debug, Clone)]
pub enum Outcome {
    /// The broker acknowledged it.
    Delivered {
        /// Partition.
        partition: i32,
        /// Offset, where the broker told.
        offset: Option<i64>,
        /// Timestamp in milliseconds since the Unix epoch, where known.
        timestamp_ms: Option<i64>,
    },
    /// It certainly never was persisted: safe to send again.
    NotSent(EngineError),
    /// The same, and the broker refused it for good where it was sent: here it is, for another try elsewhere.
    Returned(EngineError, Box<Message>),
    /// It may have been persisted.
    Unknown(EngineError),
}

/// Learns how one record ended. Whoever made the ticket gets its own type back from [`Ticket::into_completion`].
pub trait Completion: Any + Send {
    /// Called exactly once, on the client's own thread: must not block.
    fn complete(self: Box<Self>, outcome: Outcome);

    /// The same in place of it, for one of several that end together: what is done once for all of them may be put off
    /// until the batch is settled.
    fn complete_in(self: Box<Self>, outcome: Outcome, _batch: &mut Batch) {
        self.complete(outcome);
    }
}

/// Completions that end together, and what they put off until all of them are told. Dropping it settles it.
#[derive(Default)]
pub struct Batch(Option<Box<dyn DeferredWork>>);

/// What completions put off.
pub trait DeferredWork: Any + Send {
    /// Does it. More may be put off afterwards.
    fn settle(&mut self);
}

impl Batch {
    /// What completions of this kind put off.
    #[expect(clippy::missing_panics_doc, reason = "never")]
    pub fn put_off<T: DeferredWork + Default>(&mut self) -> &mut T {
        let of_this_kind = self.0.as_deref().is_some_and(|other| (other as &dyn Any).is::<T>());
        if !of_this_kind {
            self.settle();
            self.0 = None;
        }
        let any: &mut dyn Any = &mut **self.0.get_or_insert_with(|| Box::<T>::default());
        any.downcast_mut().expect("it is of this kind, or was made just now")
    }

    /// Does what was put off.
    pub fn settle(&mut self) {
        if let Some(put_off) = &mut self.0 {
            put_off.settle();
        }
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        self.settle();
    }
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Batch")
    }
}

/// A promise of exactly one [`Outcome`]. Dropped without one, it completes as [`Outcome::Unknown`], so that no sender
/// ever waits for nothing.
pub struct Ticket(Option<Box<dyn Completion>>);

impl Ticket {
    /// Wraps a completion.
    pub fn new(completion: Box<dyn Completion>) -> Self {
        Self(Some(completion))
    }

    /// Fulfils the promise.
    pub fn complete(mut self, outcome: Outcome) {
        if let Some(completion) = self.0.take() {
            completion.complete(outcome);
        }
    }

    /// Fulfils the promise, along with others.
    pub fn complete_in(mut self, outcome: Outcome, batch: &mut Batch) {
        if let Some(completion) = self.0.take() {
            completion.complete_in(outcome, batch);
        }
    }

    /// Who learns of it.
    pub fn completion(&self) -> Option<&dyn Completion> {
        self.0.as_deref()
    }

    /// Takes the promise back: for whoever gets its record back in [`Refused`] and tries another client.
    pub fn into_completion(mut self) -> Option<Box<dyn Completion>> {
        self.0.take()
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if let Some(completion) = self.0.take() {
            completion.complete(Outcome::Unknown(EngineError {
                kind: FailureKind::Other,
                reason: "the client dropped the record without a report".to_owned(),
            }));
        }
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ticket")
    }
}

/// A record that was not taken: everything comes back.
#[derive(Debug)]
pub struct Refused {
    /// Why.
    pub error: EngineError,
    /// The message, unchanged.
    pub message: Message,
    /// Its ticket, not completed.
    pub ticket: Ticket,
}

/// A producer on one cluster, shared by many topics.
pub trait ProducerClient: Send + Sync + fmt::Debug {
    /// Hands a record over. Never blocks. Records of one partition are sent in the order of these calls.
    ///
    /// # Errors
    /// [`Refused`] with the message and ticket when the client did not take it.
    #[expect(clippy::result_large_err, reason = "the refused message goes back to its owner")]
    fn produce(&self, topic: &TopicName, message: Message, ticket: Ticket) -> Result<(), Refused>;

    /// Hands several records over, in order. Never blocks. Those that were not taken, in order. When the client fails for
    /// good or is closed meanwhile, none behind the first one concerned is taken.
    fn produce_all(&self, topic: &TopicName, records: Vec<(Message, Ticket)>) -> Vec<Refused> {
        let mut refused: Vec<Refused> = Vec::new();
        for (message, ticket) in records {
            let last = refused.last().map(|last| &last.error);
            let result =
                match last.filter(|error| matches!(error.kind, FailureKind::Fatal | FailureKind::Purged)) {
                    Some(error) => Err(Refused { error: error.clone(), message, ticket }),
                    None => self.produce(topic, message, ticket),
                };
            refused.extend(result.err());
        }
        refused
    }

    /// Takes back records that are handed over and not reported, of those whose completion `wanted` accepts: their
    /// messages and tickets, in the order in which they were handed over. The client may still send them, but nobody
    /// learns what becomes of that. None where the engine cannot.
    fn recall(&self, _wanted: &dyn Fn(&dyn Completion) -> bool) -> Vec<(Message, Ticket)> {
        Vec::new()
    }

    /// Blocking: fetches metadata of a topic, so that its first record does not wait for it.
    ///
    /// # Errors
    /// [`EngineError`] when the cluster is unreachable or the topic unknown on it.
    fn warm(&self, topic: &TopicName, limit: Duration) -> Result<TopicInfo, EngineError>;

    /// Blocking: connects to those who lead the topic's partitions, as far as they answer, so that the first records do not
    /// wait for that. Nothing where the engine cannot.
    fn meet(&self, _topic: &TopicName, _limit: Duration) {}

    /// Blocking: checks that this client may write to the topic, as far as the brokers report that.
    ///
    /// # Errors
    /// [`EngineError`] when it may not, or when the request fails.
    fn check_write_access(&self, _topic: &TopicName, _timeout: Duration) -> Result<(), EngineError> {
        Ok(())
    }

    /// Blocking: whether the topic was deleted and created again since the first call for it. The SDK then sends to the
    /// topic through another client. Engines whose clients recover by themselves keep the default, `false`.
    ///
    /// # Errors
    /// [`EngineError`] when the cluster does not answer.
    fn was_recreated(&self, _topic: &TopicName, _limit: Duration) -> Result<bool, EngineError> {
        Ok(false)
    }

    /// Records handed over and not yet reported.
    fn outstanding(&self) -> usize;

    /// Blocking: has what waits for its batch to fill sent without further waiting, until nothing is outstanding or the
    /// limit has passed. Does nothing where records do not wait.
    fn hurry(&self, _limit: Duration) {}

    /// The failure after which this client cannot work any more, if there was one.
    fn fatal(&self) -> Option<EngineError>;

    /// Blocking: sends what is queued, and at the limit gives the rest up. When it returns every ticket is completed.
    /// The number given up. Idempotent.
    fn close(&self, limit: Duration) -> usize;
}
