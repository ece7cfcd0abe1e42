//! The producer client of an engine, and its delivery results.

use std::{any::Any, fmt, sync::Arc, time::Duration};

use zms_core::metadata::name::TopicName;

use super::{
    admin::TopicInfo,
    block::{RecordBlock, RecordInBlock, StagedBlock},
    capabilities::Capabilities,
    failure::{EngineError, FailureKind},
};
use crate::message::Message;

/// A client may copy a record whose key and payload have at most this many bytes, and keep the copy until the delivery
/// report. The send buffer's overhead for each record covers that copy.
pub const COPIED: usize = 128;

/// The delivery result of a record. Every accepted record gets exactly one.
#[derive(Debug, Clone)]
pub enum Outcome {
    /// The broker acknowledged the record.
    Delivered {
        /// Partition.
        partition: i32,
        /// The offset, if the broker reported it.
        offset: Option<i64>,
        /// Timestamp in milliseconds since the Unix epoch, where known.
        timestamp_ms: Option<i64>,
    },
    /// The record was not persisted, so it is safe to send again.
    NotSent(EngineError),
    /// The broker rejected the record permanently. The message is returned so that it can be sent to another cluster.
    Returned(EngineError, Box<Message>),
    /// The record may have been persisted.
    Unknown(EngineError),
}

/// The callback for one record's delivery result. [`Ticket::into_completion`] returns it for downcasting.
pub trait Completion: Any + Send {
    /// Called exactly once, on the client's thread. Must not block.
    fn complete(self: Box<Self>, outcome: Outcome);

    /// An engine may call this instead of [`complete`](Self::complete) when several records complete together. Work that
    /// they share can be deferred to `batch`. The Kafka engine does not call it.
    fn complete_in(self: Box<Self>, outcome: Outcome, _batch: &mut Batch) {
        self.complete(outcome);
    }
}

/// The deferred work of completions that run together. Dropping the batch runs it.
#[derive(Default)]
pub struct Batch(Option<Box<dyn DeferredWork>>);

/// Work that several completions share.
pub trait DeferredWork: Any + Send {
    /// Runs the work. More may be deferred afterwards.
    fn settle(&mut self);
}

impl Batch {
    /// Returns the deferred work of type `T`, after running any work of another type.
    pub fn put_off<T: DeferredWork + Default>(&mut self) -> &mut T {
        if !self.0.as_deref().is_some_and(|other| (other as &dyn Any).is::<T>()) {
            self.settle();
            self.0 = None;
        }
        let any: &mut dyn Any = &mut **self.0.get_or_insert_with(|| Box::<T>::default());
        any.downcast_mut().expect("the type was just checked")
    }

    /// Runs the deferred work.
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

/// The obligation to report exactly one [`Outcome`]. Dropping it reports [`Outcome::Unknown`], so a send never hangs.
pub struct Ticket(Option<Box<dyn Completion>>);

impl Ticket {
    /// Wraps a completion.
    pub fn new(completion: Box<dyn Completion>) -> Self {
        Self(Some(completion))
    }

    /// Reports the outcome.
    pub fn complete(mut self, outcome: Outcome) {
        if let Some(completion) = self.0.take() {
            completion.complete(outcome);
        }
    }

    /// Reports the outcome as part of a batch.
    pub fn complete_in(mut self, outcome: Outcome, batch: &mut Batch) {
        if let Some(completion) = self.0.take() {
            completion.complete_in(outcome, batch);
        }
    }

    /// Returns the completion.
    pub fn completion(&self) -> Option<&dyn Completion> {
        self.0.as_deref()
    }

    /// Returns the completion without calling it, so that a [`Refused`] record can be sent through another client.
    pub fn into_completion(mut self) -> Option<Box<dyn Completion>> {
        self.0.take()
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if let Some(completion) = self.0.take() {
            completion.complete(Outcome::Unknown(EngineError {
                kind: FailureKind::Other,
                reason: "the client dropped the record without a delivery report".to_owned(),
            }));
        }
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ticket")
    }
}

/// A record that the client did not accept.
#[derive(Debug)]
pub struct Refused {
    /// The reason.
    pub error: EngineError,
    /// The message, unchanged.
    pub message: Message,
    /// The ticket, not yet completed.
    pub ticket: Ticket,
}

/// The number of connections that a producer has to each broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Connections {
    /// One, and more while that shortens the wait.
    Adaptive,
    Fixed(usize),
    /// For tests.
    Random,
}

/// A producer on one cluster, shared by many topics.
pub trait ProducerClient: Send + Sync + fmt::Debug {
    /// Returns the features of the brokers. The SDK refuses a message that needs another one. Does not block.
    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    /// Enqueues a record without blocking. Records of one partition are sent in call order.
    ///
    /// # Errors
    /// [`Refused`] returns the message and ticket if the client did not accept them.
    #[expect(clippy::result_large_err, reason = "the refused message goes back to its owner")]
    fn produce(&self, topic: &TopicName, message: Message, ticket: Ticket) -> Result<(), Refused>;

    /// Enqueues records in order without blocking, and returns the refused ones in order.
    ///
    /// If the client fails fatally or closes during the call, it refuses all remaining records.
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

    /// Takes back the in-flight records whose completion matches `wanted`, in the order in which they were enqueued.
    ///
    /// The client may still send them, but does not report the result. Returns none if the engine does not support this.
    fn recall(&self, _wanted: &dyn Fn(&dyn Completion) -> bool) -> Vec<(Message, Ticket)> {
        Vec::new()
    }

    /// Returns whether the client reads packed records in place. Other clients would need a second copy of each.
    #[doc(hidden)]
    fn takes_blocks(&self) -> bool {
        false
    }

    /// Enqueues a block's records in order without blocking, and returns the indices of the refused ones in order.
    #[doc(hidden)]
    fn produce_block(&self, topic: &TopicName, block: &Arc<dyn RecordBlock>) -> Vec<(usize, EngineError)> {
        let record = |index| {
            let completion = Box::new(RecordInBlock { block: block.clone(), index });
            (block.records().message(index), Ticket::new(completion))
        };
        let refused = match block.records().len() {
            1 => {
                let (message, ticket) = record(0);
                Vec::from_iter(self.produce(topic, message, ticket).err())
            }
            count => self.produce_all(topic, (0..count).map(record).collect()),
        };
        let indexed = |Refused { error, ticket, .. }| match RecordInBlock::from_ticket(ticket) {
            Ok(record) => Some((record.index, error)),
            Err(ticket) => {
                ticket.complete(Outcome::NotSent(error));
                None
            }
        };
        refused.into_iter().filter_map(indexed).collect()
    }

    /// Returns the blocks that match `wanted`, in the order in which they were enqueued. The caller takes their
    /// records back, and ignores any report for them.
    #[doc(hidden)]
    fn recall_blocks(&self, wanted: &dyn Fn(&dyn RecordBlock) -> bool) -> Vec<Arc<dyn RecordBlock>> {
        let recalled =
            self.recall(&|completion| RecordInBlock::of(completion).is_some_and(|it| wanted(&*it.block)));
        let records = recalled.into_iter().filter_map(|(_, ticket)| RecordInBlock::from_ticket(ticket).ok());
        records.map(|record| record.block).collect()
    }

    /// Stops sending the blocks that the caller has [taken back](RecordBlock::is_recalled), if the engine can.
    #[doc(hidden)]
    fn withhold_recalled(&self) {}

    /// Has the client send `block` within about a millisecond, on another thread. Returns `false` if the client will not.
    #[doc(hidden)]
    fn stage(&self, _block: Arc<dyn StagedBlock>) -> bool {
        false
    }

    /// Lets the client skip `linger.ms` while waiting gathers no records. The SDK calls it once, before the
    /// first record.
    ///
    /// # Errors
    /// The operating system's error if the client cannot start a thread.
    #[doc(hidden)]
    fn adapt_linger(&self) -> std::io::Result<()> {
        Ok(())
    }

    /// Lets the client use several connections to a broker. The SDK calls it before the first record.
    #[doc(hidden)]
    fn set_connections(&self, _connections: Connections) {}

    /// Tells the client how soon the brokers forget an idle producer. The SDK calls it before the first
    /// record, if the registry has that time.
    #[doc(hidden)]
    fn set_producer_expiration(&self, _expiration: Duration) {}

    /// Blocking: fetches a topic's metadata, so that its first record does not wait for it.
    ///
    /// # Errors
    /// [`EngineError`] if the cluster is unreachable or the topic does not exist.
    fn warm(&self, topic: &TopicName, timeout: Duration) -> Result<TopicInfo, EngineError>;

    /// Blocking: checks that a broker responds, for a failover decision. The default fetches the topic's metadata.
    ///
    /// # Errors
    /// [`EngineError`]. Only [`FailureKind::Unreachable`] means that the cluster is down.
    fn ping(&self, topic: &TopicName, timeout: Duration) -> Result<(), EngineError> {
        self.warm(topic, timeout).map(drop)
    }

    /// Blocking: connects to the topic's partition leaders, so that its first records do not wait for that. Best effort.
    fn meet(&self, _topic: &TopicName, _timeout: Duration) {}

    /// Blocking: checks that the leaders of the topic's partitions respond. The default fetches its metadata.
    #[doc(hidden)]
    fn check_leaders(&self, topic: &TopicName, timeout: Duration) -> Result<(), EngineError> {
        self.warm(topic, timeout).map(drop)
    }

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
    /// [`EngineError`] if the cluster does not respond.
    fn was_recreated(&self, _topic: &TopicName, _timeout: Duration) -> Result<bool, EngineError> {
        Ok(false)
    }

    /// Returns the number of records that await their delivery report.
    fn outstanding(&self) -> usize;

    /// Blocking: sends lingering records at once, until none is outstanding or the timeout expires.
    fn hurry(&self, _timeout: Duration) {}

    /// Returns the error that has made this client unusable, if any.
    fn fatal(&self) -> Option<EngineError>;

    /// Blocking: flushes for up to `timeout`, then purges the remaining records and returns their number.
    ///
    /// Every ticket is completed when this returns. Idempotent.
    fn close(&self, timeout: Duration) -> usize;
}
