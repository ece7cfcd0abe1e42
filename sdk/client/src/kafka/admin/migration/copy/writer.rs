//! Writes copied records to the target in transactions.

use std::{
    collections::BTreeMap,
    ops::Range,
    time::{Duration, Instant},
};

use rdkafka::{Offset, TopicPartitionList, client::DefaultClientContext, error::RDKafkaErrorCode};
use zms_core::migration::{CopyError, HistoryCopy};

use super::{Endpoint, POLL, TIMEOUT, partition::PartitionProgress, unexpected_offsets, window::SendWindow};
use crate::{
    engine::FailureKind,
    kafka::{
        admin::throttle::Throttle,
        error::kind_of,
        ffi::{self, ClientError, MessageRef, TransactionalProducer},
    },
};

/// librdkafka's approximate memory for a record, without its data.
const RECORD_OVERHEAD: usize = 256;
const MAX_BATCH_BYTES: u64 = 1 << 20;
const PROPERTIES: [(&str, &str); 9] = [
    ("client.id", "zms-copy"),
    ("acks", "all"),
    ("enable.idempotence", "true"),
    ("linger.ms", "10"),
    ("transaction.timeout.ms", "60000"),
    ("message.timeout.ms", "30000"),
    // The broker limits the size of a record, after compression, and the send window limits the queue.
    ("message.max.bytes", "1000000000"),
    ("queue.buffering.max.kbytes", "2097151"),
    ("queue.buffering.max.messages", "0"),
];

/// A `compression.type` with its `compression.level`.
pub(super) type Codec = (&'static str, &'static str);

/// A record may fit the size limit only under the codec of its producer. The copier then tries the next one.
pub(super) const CODECS: &[Codec] = &[
    ("lz4", "-1"),
    ("gzip", "9"),
    #[cfg(feature = "zstd")]
    ("zstd", "12"),
];

pub(super) struct LogWriter {
    producer: TransactionalProducer,
    endpoint: Endpoint,
    buffered: usize,
    window: SendWindow,
    throttle: Throttle,
    /// The acknowledged offsets of each partition in the open transaction.
    acknowledged: BTreeMap<i32, Range<i64>>,
    in_transaction: bool,
    pub(super) has_changed_timestamp: bool,
    /// Why the transaction has failed.
    pub(super) failure: Option<FailureKind>,
}

impl LogWriter {
    /// Fences all earlier writers of the topic.
    pub(super) fn open(
        endpoint: &Endpoint,
        codec: Codec,
        size_limit: Option<u64>,
    ) -> Result<Self, CopyError> {
        // Leaves room for recompression by the broker.
        let batch_bytes =
            size_limit.map_or(MAX_BATCH_BYTES, |limit| (limit / 10 * 9).clamp(1, MAX_BATCH_BYTES));
        let producer = endpoint.admin.helper_settings().and_then(|mut settings| {
            settings.put_all(PROPERTIES);
            settings.put("transactional.id", HistoryCopy::group(&endpoint.topic).as_str());
            settings.put("batch.size", &batch_bytes.to_string());
            settings.put("compression.type", codec.0);
            settings.put("compression.level", codec.1);
            settings.open(&endpoint.admin.tokens, DefaultClientContext)
        });
        let mut producer: TransactionalProducer =
            producer.map_err(|error| CopyError::Refused(error.to_string()))?;
        let failed = |error: ClientError| endpoint.client_error("initializing transactions", &error);
        producer.set_topic(endpoint.topic.as_str()).map_err(|code| failed(code.into()))?;
        // Without a connection, `init_transactions` sleeps for 500 ms before its next attempt.
        ffi::broker_ids(producer.client(), TIMEOUT).map_err(|code| failed(code.into()))?;
        endpoint.confirm_identity(producer.client())?;
        // The first response replaces the bootstrap connection. A missing topic matters only when records are written.
        let _ = ffi::topic_partitions(producer.client(), endpoint.topic.as_str(), TIMEOUT);
        producer.init_transactions(TIMEOUT).map_err(failed)?;
        Ok(Self {
            producer,
            endpoint: endpoint.clone(),
            buffered: 0,
            window: SendWindow::new(endpoint.timeouts),
            throttle: Throttle::new(endpoint.admin.cluster.name.as_str(), "zms-copy"),
            acknowledged: BTreeMap::new(),
            in_transaction: false,
            has_changed_timestamp: false,
            failure: None,
        })
    }

    pub(super) fn begin(&mut self) -> Result<(), CopyError> {
        self.producer.begin_transaction().map_err(|error| self.error(error))?;
        self.in_transaction = true;
        self.acknowledged.clear();
        Ok(())
    }

    /// Queues a record and returns its size. Blocks while the buffer is full.
    pub(super) fn write(&mut self, record: MessageRef<'_>) -> Result<usize, CopyError> {
        let mut timestamp = record.timestamp_ms().unwrap_or(-1);
        if timestamp == 0 {
            timestamp = 1;
            self.has_changed_timestamp = true;
        }
        match self.producer.forward(record, timestamp) {
            Ok(size) => {
                self.buffered += size + RECORD_OVERHEAD;
                self.drain_to(self.window.limit()).map(|()| size)
            }
            // If the transaction has failed, a delivery report has the cause.
            Err(code) => self.drain_to(0).and_then(|()| Err(self.error(code.into()))),
        }
    }

    /// Waits for all acknowledgements, and verifies that each partition's records are adjacent. Returns the
    /// offsets between the previous transaction and these records, for the partitions that have any.
    pub(super) fn flush(
        &mut self,
        partitions: &[PartitionProgress],
    ) -> Result<BTreeMap<i32, Range<i64>>, CopyError> {
        self.drain_to(0)?;
        let mut gaps = BTreeMap::new();
        for (partition, progress) in (0..).zip(partitions).filter(|(_, progress)| progress.uncommitted > 0) {
            let written = self.acknowledged.get(&partition).cloned().unwrap_or_default();
            if written.start < progress.target || written.end - written.start != progress.uncommitted {
                return Err(unexpected_offsets(partition));
            }
            if written.start > progress.target {
                gaps.insert(partition, progress.target..written.start);
            }
        }
        Ok(gaps)
    }

    pub(super) fn commit(
        &mut self,
        migration: &str,
        partitions: &[PartitionProgress],
    ) -> Result<(), CopyError> {
        let mut offsets = TopicPartitionList::with_capacity(partitions.len());
        for (partition, progress) in (0..).zip(partitions) {
            let mut entry = offsets.add_partition(self.endpoint.topic.as_str(), partition);
            entry.set_metadata(progress.metadata(migration));
            entry
                .set_offset(Offset::Offset(progress.source))
                .map_err(|error| CopyError::Interrupted(error.to_string()))?;
        }
        let group = HistoryCopy::group(&self.endpoint.topic);
        let timeout = TIMEOUT + self.throttle.remaining();
        self.producer.send_offsets(group.as_str(), &offsets, timeout).map_err(|error| self.error(error))?;
        // The commit waits for an empty event queue.
        while self.producer.poll(Duration::ZERO, |_, _| ()) {}
        self.producer.commit_transaction(TIMEOUT).map_err(|error| self.error(error))?;
        self.in_transaction = false;
        Ok(())
    }

    /// Ends within `message.timeout.ms`.
    fn drain_to(&mut self, bytes: usize) -> Result<(), CopyError> {
        while self.buffered > bytes {
            let before = self.buffered;
            let mut failure = None;
            let mut first = None;
            let mut end = 0;
            self.producer.poll(POLL, |report, size| {
                self.buffered -= size + RECORD_OVERHEAD;
                failure = failure.or(report.error());
                first.get_or_insert((report.partition(), report.offset()));
                end = report.offset() + 1;
            });
            self.throttle.update();
            self.window.acknowledged(before - self.buffered, Instant::now());
            // A successful event reports one batch of one partition.
            if let Some((partition, start)) = first {
                self.acknowledged.entry(partition).or_insert(start..end).end = end;
            }
            if let Some(code) = failure {
                return Err(self.error(code.into()));
            }
        }
        Ok(())
    }

    fn error(&mut self, mut error: ClientError) -> CopyError {
        let is_consequence =
            kind_of(error.code) == FailureKind::Purged || error.code.known() == Some(RDKafkaErrorCode::State);
        if let Some((code, text)) = ffi::fatal_error(self.producer.client()) {
            error = ClientError { code, text, is_fatal: true };
        } else if is_consequence {
            // A failed transaction cannot begin again, and the attempt returns the cause of the failure.
            error = self.producer.begin_transaction().err().unwrap_or(error);
        }
        self.failure = Some(kind_of(error.code));
        match self.endpoint.client_error("writing", &error) {
            CopyError::Interrupted(reason) if self.failure == Some(FailureKind::Unreachable) => {
                CopyError::Interrupted(format!(
                    "{reason}; if the target has a quota, set a lower --copy-rate"
                ))
            }
            error => error,
        }
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        if self.in_transaction {
            // On failure, the next writer or the transaction timeout aborts it.
            let _ = self.producer.abort_transaction(Duration::from_secs(1));
        }
    }
}
