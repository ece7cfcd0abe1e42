//! Reads committed records without joining a group.

use std::{
    collections::BTreeMap,
    ops::Range,
    time::{Duration, Instant},
};

use rdkafka::{client::DefaultClientContext, error::RDKafkaErrorCode};
use zms_core::migration::{CopyError, HistoryCopy};

use super::{Endpoint, POLL, TIMEOUT, unexpected_offsets};
use crate::{
    engine::FailureKind,
    kafka::{
        error::kind_of,
        ffi::{ClientError, Consumer, ErrorCode, Fetched, ListEntry},
        offsets::{partition_list, position_list},
        tiered,
    },
};

const PROPERTIES: [(&str, &str); 7] = [
    ("client.id", "zms-copy"),
    ("auto.offset.reset", "error"),
    ("enable.auto.offset.store", "false"),
    // The copy gets a new checksum, which would hide corruption.
    ("check.crcs", "true"),
    ("queued.max.messages.kbytes", "16384"),
    ("queued.min.messages", "50000"),
    ("fetch.queue.backoff.ms", "5"),
];
/// For a reader that needs one record of each partition, whatever its transaction's state.
pub(super) const FIRST_RECORDS: &[(&str, &str)] =
    &[("isolation.level", "read_uncommitted"), ("queued.min.messages", "1")];
/// How long a broker may hold an empty fetch. Paused producers wait for the last one.
const FETCH_WAIT_MS: u32 = 20;

pub(super) struct LogReader {
    consumer: Consumer<DefaultClientContext>,
    endpoint: Endpoint,
}

impl LogReader {
    pub(super) fn open(endpoint: &Endpoint, properties: &[(&str, &str)]) -> Result<Self, CopyError> {
        let fetch_wait = if tiered::is_tiered(&endpoint.settings()?) {
            tiered::FETCH_WAIT_MS << endpoint.timeouts
        } else {
            FETCH_WAIT_MS
        };
        let consumer = endpoint.admin.helper_settings().and_then(|settings| {
            let mut settings = settings.read_committed();
            settings.put_all(PROPERTIES.iter().chain(properties).copied());
            settings.put(tiered::FETCH_WAIT, &fetch_wait.to_string());
            settings
                .for_group(HistoryCopy::group(&endpoint.topic).as_str())
                .open(&endpoint.admin.tokens, DefaultClientContext)
        });
        let consumer: Consumer<_> = consumer.map_err(|error| CopyError::Refused(error.to_string()))?;
        endpoint.confirm_identity(consumer.client())?;
        Ok(Self { consumer, endpoint: endpoint.clone() })
    }

    /// Returns the offsets of the copier's group.
    pub(super) fn committed(&self, partitions: usize) -> Result<Vec<ListEntry>, CopyError> {
        let failed = |code: ErrorCode| self.endpoint.client_error("reading the checkpoint", &code.into());
        let partitions: Vec<i32> = (0..).take(partitions).collect();
        let mut list = partition_list(self.endpoint.topic.as_str(), &partitions);
        let entries = self.consumer.committed(&mut list, TIMEOUT).map_err(failed)?;
        match entries.iter().find(|entry| entry.error != ErrorCode::NO_ERROR) {
            Some(entry) => Err(failed(entry.error)),
            None => Ok(entries),
        }
    }

    pub(super) fn assign(&self, offsets: &BTreeMap<i32, i64>) -> Result<(), CopyError> {
        let list = position_list(self.endpoint.topic.as_str(), offsets.clone())
            .map_err(|error| CopyError::Interrupted(error.reason))?;
        self.consumer.assign(&list).map_err(|code| self.endpoint.client_error("reading", &code.into()))
    }

    pub(super) fn poll<T>(
        &self,
        timeout: Duration,
        read: impl FnOnce(Fetched<'_>) -> T,
    ) -> Result<Option<T>, CopyError> {
        match self.consumer.fetch(timeout, read) {
            Err(error) if is_harmless(&error) => Ok(None),
            result => result.map_err(|error| self.endpoint.client_error("reading", &error)),
        }
    }

    /// Verifies that each range holds only control batches, and that a record follows it. Redpanda writes
    /// such a batch when a transaction begins. The reader needs [`FIRST_RECORDS`].
    pub(super) fn check_gaps(&self, mut gaps: BTreeMap<i32, Range<i64>>) -> Result<(), CopyError> {
        self.assign(&gaps.iter().map(|(partition, gap)| (*partition, gap.start)).collect())?;
        let deadline = Instant::now() + TIMEOUT;
        while !gaps.is_empty() {
            if Instant::now() >= deadline {
                return Err(self.endpoint.client_error("reading", &ErrorCode::OPERATION_TIMED_OUT.into()));
            }
            let record = self.poll(POLL, |fetched| match fetched {
                Fetched::Record(record) => Some((record.partition(), record.offset())),
                Fetched::End { .. } => None,
            })?;
            if let Some((partition, offset)) = record.flatten()
                && gaps.remove(&partition).is_some_and(|gap| offset < gap.end)
            {
                return Err(unexpected_offsets(partition));
            }
        }
        self.assign(&BTreeMap::new())
    }

    /// Returns the partition and offset of any committed record at or above `offsets`.
    pub(super) fn find_record(
        &self,
        mut offsets: BTreeMap<i32, i64>,
    ) -> Result<Option<(i32, i64)>, CopyError> {
        self.assign(&offsets)?;
        let deadline = Instant::now() + TIMEOUT;
        let mut found = None;
        while found.is_none() && !offsets.is_empty() {
            if Instant::now() >= deadline {
                return Err(self.endpoint.client_error("reading", &ErrorCode::OPERATION_TIMED_OUT.into()));
            }
            self.poll(POLL, |fetched| match fetched {
                Fetched::Record(record) => found = Some((record.partition(), record.offset())),
                Fetched::End { partition, .. } => drop(offsets.remove(&partition)),
            })?;
        }
        Ok(found)
    }
}

/// librdkafka reconnects by itself, and fetching needs no access to the group.
fn is_harmless(error: &ClientError) -> bool {
    kind_of(error.code) == FailureKind::Unreachable
        || error.code.known() == Some(RDKafkaErrorCode::GroupAuthorizationFailed)
}
