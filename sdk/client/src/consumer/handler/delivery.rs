//! The message that a handler receives.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use zms_core::metadata::name::{ClusterName, GroupName, TopicName};

use super::{
    cancellation::Cancellation,
    outputs::{Outbox, Output},
    stored_retry::{NextAttempt, StoredRetry},
};
use crate::{
    engine::{Record, Records},
    message::{ID_HEADER, headers::Headers},
};

/// A message passed to a handler. Cloning is cheap and does not copy the data.
///
/// A retry from the group's [retry topic](crate::RetryPolicy::via_retry_topic) has the group, cluster, topic,
/// partition, log id, offset and timestamp of its first attempt.
///
/// A clone that outlives the handler call keeps the message and up to 64 KiB of its neighbours in memory, outside the
/// subscription's buffer limits. To keep data for long, copy it with [`payload_bytes`] or [`key_bytes`].
///
/// [`payload_bytes`]: Self::payload_bytes
/// [`key_bytes`]: Self::key_bytes
#[derive(Clone)]
pub struct Delivery {
    batch: RecordBatch,
    index: usize,
    attempt: u32,
}

/// Consecutive messages of one partition in one shared allocation.
#[derive(Clone)]
pub(crate) struct RecordBatch(Arc<Contents>);

struct Contents {
    origin: Arc<Origin>,
    log_id: Arc<str>,
    cancellation: Arc<Cancellation>,
    records: Records,
    /// For each record of a retry topic, its headers. Empty for any other topic.
    retries: Vec<Option<StoredRetry>>,
    outbox: Outbox,
}

impl Drop for Contents {
    fn drop(&mut self) {
        let outputs = self.outbox.left_over();
        // The next owner repeats a call that was cancelled, and with it the call's outputs.
        if outputs > 0 && !self.cancellation.has_ended_calls() {
            let Origin { group, topic, .. } = &*self.origin;
            tracing::error!(%group, %topic, partition = self.records.partition(), outputs,
                "outputs were not sent, because their handler calls had ended before");
        }
    }
}

/// The group, cluster and topic that a client consumes.
#[derive(Debug)]
pub(crate) struct Origin {
    pub(crate) group: GroupName,
    pub(crate) cluster: ClusterName,
    pub(crate) topic: TopicName,
    /// The group whose retry topic this is.
    pub(crate) retries_of: Option<GroupName>,
}

#[cfg(test)]
impl Origin {
    pub(crate) fn example() -> Arc<Self> {
        Arc::new(Self {
            group: GroupName::new("billing").unwrap(),
            cluster: ClusterName::new("a").unwrap(),
            topic: TopicName::new("orders").unwrap(),
            retries_of: None,
        })
    }
}

impl RecordBatch {
    pub(crate) fn new(
        origin: Arc<Origin>,
        log_id: Arc<str>,
        cancellation: Arc<Cancellation>,
        records: Records,
    ) -> Self {
        let retries = match origin.retries_of {
            Some(_) => records.iter().map(|record| StoredRetry::parse(record.headers)).collect(),
            None => Vec::new(),
        };
        Self(Arc::new(Contents { origin, log_id, cancellation, records, retries, outbox: Outbox::default() }))
    }

    #[inline]
    fn retry(&self, index: usize) -> Option<&StoredRetry> {
        self.0.retries.get(index)?.as_ref()
    }

    /// Returns the stored state of a retry. Any other message is due, and has not failed.
    #[inline]
    pub(crate) fn next_attempt(&self, index: usize) -> NextAttempt {
        self.retry(index).map_or_else(NextAttempt::default, |retry| retry.next)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.records.len()
    }

    #[inline]
    pub(crate) fn offset(&self, index: usize) -> i64 {
        self.0.records.offset(index)
    }

    /// Returns the record as it was fetched. A retry's [`Delivery`] describes its first attempt instead.
    pub(crate) fn record(&self, index: usize) -> Record<'_> {
        self.0.records.get(index)
    }

    pub(crate) fn key(&self, index: usize) -> Option<&[u8]> {
        self.0.records.key(index)
    }

    /// Takes the outputs of a call that has ended.
    #[inline]
    pub(crate) fn take_outputs(&self, index: usize, attempt: u32) -> Vec<Output> {
        self.0.outbox.take(index, attempt)
    }

    #[inline]
    pub(crate) fn delivery(&self, index: usize, attempt: u32) -> Delivery {
        Delivery { batch: self.clone(), index, attempt }
    }
}

impl Delivery {
    #[inline]
    fn records(&self) -> &Records {
        &self.batch.0.records
    }

    pub(crate) fn origin(&self) -> &Origin {
        &self.batch.0.origin
    }

    #[inline]
    fn retry(&self) -> Option<&StoredRetry> {
        self.batch.retry(self.index)
    }

    /// Returns the offset in the partition that the message was fetched from, which may be of the retry
    /// topic.
    pub(crate) fn fetched_offset(&self) -> i64 {
        self.records().offset(self.index)
    }

    pub(crate) fn fetched_partition(&self) -> i32 {
        self.records().partition()
    }

    /// Describes the place of a retry's first attempt.
    pub(crate) fn original_place(&self) -> Option<String> {
        self.retry().map(|retry| format!("{}/{}@{}", retry.topic, retry.partition, retry.offset))
    }

    pub(super) fn queue_output(&self, output: Output) {
        self.batch.0.outbox.push(self.index, self.attempt, output);
    }

    #[cfg(feature = "testing")]
    pub(crate) fn take_outputs(&self) -> Vec<Output> {
        self.batch.take_outputs(self.index, self.attempt)
    }

    pub(super) fn cancellation(&self) -> &Arc<Cancellation> {
        &self.batch.0.cancellation
    }

    /// Returns the consumer group.
    pub fn group(&self) -> &GroupName {
        self.origin().retries_of.as_ref().unwrap_or(&self.origin().group)
    }

    /// Returns the cluster that the message was fetched from.
    pub fn cluster(&self) -> &ClusterName {
        self.retry().map_or(&self.origin().cluster, |retry| &retry.cluster)
    }

    /// Returns the topic.
    pub fn topic(&self) -> &TopicName {
        self.retry().map_or(&self.origin().topic, |retry| &retry.topic)
    }

    /// Returns the partition.
    pub fn partition(&self) -> i32 {
        self.retry().map_or_else(|| self.records().partition(), |retry| retry.partition)
    }

    /// Returns the text that names this partition of this copy of the topic. Store offsets under it, as
    /// [`Subscriber::start_offsets`](crate::Subscriber::start_offsets) describes.
    ///
    /// It has at most 43 ASCII characters. It differs between clusters, and after a copy is deleted and created
    /// again. It stays the same across restarts, releases, added partitions and a cluster's new address.
    ///
    /// `RocketMQ`, and Kafka before 2.8, have no topic ids. The text then follows from the names of the cluster and
    /// the topic, and changes only if `zmsctl` deletes the copy. It also changes once when such a Kafka
    /// cluster gets topic ids.
    pub fn log_id(&self) -> &str {
        self.retry().map_or(&self.batch.0.log_id, |retry| &retry.log_id)
    }

    /// Returns the offset.
    #[inline]
    pub fn offset(&self) -> i64 {
        self.retry().map_or_else(|| self.records().offset(self.index), |retry| retry.offset)
    }

    /// Returns the key.
    #[inline]
    pub fn key(&self) -> Option<&[u8]> {
        self.records().key(self.index)
    }

    /// Returns a copy of the key that does not keep the message in memory.
    pub fn key_bytes(&self) -> Option<Bytes> {
        self.records().key_bytes(self.index)
    }

    /// Returns the payload, or `None` for a tombstone.
    #[inline]
    pub fn payload(&self) -> Option<&[u8]> {
        self.records().payload(self.index)
    }

    /// Returns the payload for long-term use. A small payload is copied; a large one shares its buffer, which holds
    /// little else.
    pub fn payload_bytes(&self) -> Option<Bytes> {
        self.records().payload_bytes(self.index)
    }

    /// Returns the headers in order. They lack the one that holds the [id](Self::id), so that a message which
    /// takes them over does not look like a duplicate of this one.
    pub fn headers(&self) -> Headers<'_> {
        self.stored_headers().without_id()
    }

    /// Returns the headers as the broker has them.
    #[doc(hidden)]
    pub fn stored_headers(&self) -> Headers<'_> {
        self.records().get(self.index).headers
    }

    /// Returns the value of the last header with this name, or `None` if there is no such header or its value is null.
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        self.stored_headers().last(name)?.value
    }

    /// Returns the [id](crate::Message::id) that the producer has set or [derived](Self::send), if any.
    ///
    /// Unlike the offset, the id stays the same when a failover resends the message, and when an operator
    /// replays its dead letter. A handler that stores the id in the same database transaction as its effect
    /// can therefore skip every duplicate.
    pub fn id(&self) -> Option<&str> {
        std::str::from_utf8(self.header(ID_HEADER)?).ok()
    }

    /// Returns the timestamp in milliseconds since the Unix epoch, if the record has one.
    pub fn timestamp_ms(&self) -> Option<i64> {
        self.retry().map_or_else(|| self.records().get(self.index).timestamp_ms, |retry| retry.timestamp_ms)
    }

    /// Returns the attempt number. It starts at 1. Without a retry topic, it restarts when the partition is
    /// reassigned.
    pub fn attempt(&self) -> u32 {
        self.attempt
    }
}

impl fmt::Debug for Delivery {
    /// Omits the key, payload and headers, which may be confidential.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delivery")
            .field("group", self.group())
            .field("cluster", self.cluster())
            .field("topic", self.topic())
            .field("partition", &self.partition())
            .field("offset", &self.offset())
            .field("attempt", &self.attempt)
            .finish_non_exhaustive()
    }
}
