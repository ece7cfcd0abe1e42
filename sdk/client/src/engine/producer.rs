//! The producer client of an engine, and its delivery results.

use std::{fmt, sync::Arc, time::Duration};

use zms_core::metadata::name::TopicName;

use super::{
    admin::TopicInfo,
    block::{RecordBlock, StagedBlock},
    capabilities::Capabilities,
    failure::EngineError,
};
use crate::message::Message;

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
    /// The broker rejected the record permanently. The message is returned so that it can be sent to another
    /// cluster.
    Returned(EngineError, Box<Message>),
    /// The record may have been persisted.
    Unknown(EngineError),
}

/// The number of connections that a producer has to each broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Connections {
    /// One, and more while that shortens the wait.
    Adaptive,
    /// Always this many.
    Fixed(usize),
    /// A number that keeps changing at random, for tests.
    Random,
}

/// A producer on one cluster, shared by many topics.
pub trait ProducerClient: Send + Sync + fmt::Debug {
    /// Returns the features of the brokers. The SDK refuses a message that needs another one. Does not block.
    fn capabilities(&self) -> Capabilities;

    /// Enqueues a block's records in order without blocking, and returns the indices of the refused ones in
    /// order. Records of one partition are sent in call order. A client that has failed or closed refuses
    /// all.
    ///
    /// The client must [report](RecordBlock::complete) every record that it accepts, or its sender waits
    /// forever.
    fn produce_block(&self, topic: &TopicName, block: &Arc<dyn RecordBlock>) -> Vec<(usize, EngineError)>;

    /// Returns the blocks that match `wanted`, in the order in which they were enqueued. The caller takes
    /// their records back, and ignores any report for them. The client may still send them.
    fn recall_blocks(&self, wanted: &dyn Fn(&dyn RecordBlock) -> bool) -> Vec<Arc<dyn RecordBlock>>;

    /// Stops sending the blocks that the caller has [taken back](RecordBlock::is_recalled), if the engine
    /// can.
    fn withhold_recalled(&self);

    /// Has the client send `block` within about a millisecond, on another thread. Returns `false` if the
    /// client will not.
    fn stage(&self, block: Arc<dyn StagedBlock>) -> bool;

    /// Lets the client skip `linger.ms` while waiting gathers no records. The SDK calls it once, before the
    /// first record.
    ///
    /// # Errors
    /// The operating system's error if the client cannot start a thread.
    fn adapt_linger(&self) -> std::io::Result<()>;

    /// Lets the client use several connections to a broker. The SDK calls it before the first record.
    fn set_connections(&self, connections: Connections);

    /// Tells the client how soon the brokers forget an idle producer. The SDK calls it before the first
    /// record, if the registry has that time.
    fn set_producer_expiration(&self, expiration: Duration);

    /// Blocking: fetches a topic's metadata, so that its first record does not wait for it.
    ///
    /// # Errors
    /// [`EngineError`] if the cluster is unreachable or the topic does not exist.
    fn warm(&self, topic: &TopicName, timeout: Duration) -> Result<TopicInfo, EngineError>;

    /// Blocking: checks that a broker responds, for a failover decision.
    ///
    /// # Errors
    /// [`EngineError`]. Only [`Unreachable`](super::FailureKind::Unreachable) means that the cluster is down.
    fn ping(&self, topic: &TopicName, timeout: Duration) -> Result<(), EngineError>;

    /// Blocking: connects to the topic's partition leaders, so that its first records do not wait for that.
    /// Best effort.
    fn meet(&self, topic: &TopicName, timeout: Duration);

    /// Blocking: checks that the leaders of the topic's partitions respond.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn check_leaders(&self, topic: &TopicName, timeout: Duration) -> Result<(), EngineError>;

    /// Blocking: checks that this client may write to the topic, as far as the brokers report that.
    ///
    /// # Errors
    /// [`EngineError`] when it may not, or when the request fails.
    fn check_write_access(&self, topic: &TopicName, timeout: Duration) -> Result<(), EngineError>;

    /// Blocking: whether the topic was deleted and created again since the first call for it. The SDK then
    /// sends to the topic through another client. Engines whose clients recover by themselves return `false`.
    ///
    /// # Errors
    /// [`EngineError`] if the cluster does not respond.
    fn was_recreated(&self, topic: &TopicName, timeout: Duration) -> Result<bool, EngineError>;

    /// Returns the number of records that await their delivery report.
    fn outstanding(&self) -> usize;

    /// Blocking: sends lingering records at once, until none is outstanding or the timeout expires.
    fn hurry(&self, timeout: Duration);

    /// Returns the error that has made this client unusable, if any.
    fn fatal(&self) -> Option<EngineError>;

    /// Blocking: flushes for up to `timeout`, then purges the remaining records and returns their number.
    ///
    /// Every record has been reported when this returns. Idempotent.
    fn close(&self, timeout: Duration) -> usize;
}
