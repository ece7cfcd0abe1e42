//! One assigned partition, on the polling thread: its fetcher, and the decoding of what that has fetched.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Buf;
use zms_core::consumer::backpressure::Load;

use super::{
    fetcher::{Chunk, Fetcher},
    lease::Lease,
    memory::QueueMemory,
    retry_queue::FIRST_RETRY_PARTITION,
    shared::Shared,
};
use crate::{
    engine::{EngineError, FailureKind, LogRange, Records, RecordsBuilder, Start},
    rocketmq::{
        error::failure,
        io_thread::IoThread,
        protocol::{
            Malformed,
            properties::{Attributes, NoPayload, PLACEHOLDER},
            record::StoredRecord,
        },
    },
};

/// A poll ends after this many bytes, because small fetches can hold large compressed records.
const MAX_POLL_BYTES: usize = 16 << 20;
/// How often a record that cannot be decoded is fetched again. It may have been damaged only on its way.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The remaining message and byte limits of one poll.
pub(super) struct Budget(Load);

impl Budget {
    pub(super) fn new(messages: usize) -> Self {
        Self(Load { messages, bytes: MAX_POLL_BYTES })
    }

    pub(super) fn is_spent(&self) -> bool {
        self.0.messages == 0 || self.0.bytes == 0
    }
}

pub(super) struct Partition {
    number: i32,
    pub(super) lease: Option<Arc<Lease>>,
    /// For a retry partition, the topic that its records must come from.
    retried_topic: Option<String>,
    is_paused: bool,
    memory: Arc<QueueMemory>,
    max_body: usize,
    /// `None` until the partition has a start offset.
    fetcher: Option<Fetcher>,
    /// The chunk that is partly decoded.
    current: Option<Chunk>,
    /// The offset after the last record that was returned.
    position: Option<i64>,
    /// The offset of a record that cannot be decoded, and when the partition has stopped there.
    stopped: Option<(i64, Instant)>,
}

impl Partition {
    pub(super) fn new(
        number: i32,
        lease: Option<Arc<Lease>>,
        memory: Arc<QueueMemory>,
        max_body: usize,
    ) -> Self {
        Self {
            number,
            lease,
            retried_topic: None,
            is_paused: false,
            memory,
            max_body,
            fetcher: None,
            current: None,
            position: None,
            stopped: None,
        }
    }

    pub(super) fn fetch_from(&mut self, start: Start, shared: &Arc<Shared>, io: &IoThread) {
        self.retried_topic = (self.number >= FIRST_RETRY_PARTITION).then(|| shared.topic.clone());
        let memory = Arc::clone(&self.memory);
        let fetcher = Fetcher::start(io, Arc::clone(shared), self.number, self.lease.clone(), memory, start);
        (self.fetcher, self.current, self.position, self.stopped) = (Some(fetcher), None, None, None);
        self.set_paused(self.is_paused);
    }

    /// Fetches the record at which the partition has stopped again, if that is due.
    pub(super) fn retry_stopped(&mut self, shared: &Arc<Shared>, io: &IoThread) {
        if let Some((offset, _)) = self.stopped.filter(|(_, since)| since.elapsed() >= RETRY_INTERVAL) {
            let position = self.position;
            self.fetch_from(Start::At(offset), shared, io);
            self.position = position;
        }
    }

    pub(super) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
        self.memory.set_paused(is_paused || self.stopped.is_some());
    }

    pub(super) fn known_log(&self) -> Option<LogRange> {
        self.fetcher.as_ref()?.known_log()
    }

    pub(super) fn position(&self) -> Option<i64> {
        self.position
    }

    pub(super) fn take_records(
        &mut self,
        budget: &mut Budget,
        into: &mut Vec<Records>,
    ) -> Result<(), EngineError> {
        if self.is_paused || self.stopped.is_some() {
            return Ok(());
        }
        while !budget.is_spent() {
            let Some(mut chunk) = self.current.take().or_else(|| self.fetcher.as_mut()?.next_chunk()) else {
                break;
            };
            if let Err(cause) = self.decode(&mut chunk, budget, into) {
                let at = self.position.unwrap_or(chunk.offsets.start);
                let reason = format!("cannot decode offset {at} of partition {}: {cause}", self.number);
                self.memory.set_paused(true);
                self.stopped = Some((at, Instant::now()));
                return Err(failure(FailureKind::Undecodable, reason));
            }
            if chunk.records.is_empty() {
                self.position = Some(chunk.offsets.end);
            } else {
                self.current = Some(chunk);
            }
        }
        Ok(())
    }

    /// Moves one batch of records from `chunk` to `into`, including those before an error.
    fn decode(
        &mut self,
        chunk: &mut Chunk,
        budget: &mut Budget,
        into: &mut Vec<Records>,
    ) -> Result<(), Malformed> {
        let mut batch: Option<RecordsBuilder> = None;
        let mut decode = || {
            while !chunk.records.is_empty() && !budget.is_spent() {
                let (record, rest) = StoredRecord::parse(&chunk.records)?;
                let attributes = Attributes::decode(record.properties);
                let body = record.body(self.max_body)?;
                self.check_topic(&attributes)?;
                let size = attributes.key.as_ref().map_or(0, |key| key.len()) + body.len();
                if batch.as_ref().is_some_and(|batch| !RecordsBuilder::fits(batch.load(), size)) {
                    into.extend(batch.take().map(RecordsBuilder::build));
                }
                let batch = batch.get_or_insert_with(|| self.builder(chunk, record.offset, size, budget));
                push(batch, &record, &attributes, &body);
                self.position = Some(record.offset + 1);
                budget.0 =
                    Load { messages: budget.0.messages - 1, bytes: budget.0.bytes.saturating_sub(size) };
                let length = chunk.records.len() - rest.len();
                chunk.records.advance(length);
            }
            Ok(())
        };
        let result = decode();
        into.extend(batch.map(RecordsBuilder::build));
        result
    }

    /// A group has one retry topic for all of its topics.
    fn check_topic(&self, attributes: &Attributes<'_>) -> Result<(), Malformed> {
        let Some(own) = &self.retried_topic else { return Ok(()) };
        match attributes.retry_topic().filter(|topic| *topic != own.as_bytes()) {
            None => Ok(()),
            Some(topic) => Err(Malformed(format!(
                "it is a retry from topic {}, which only a consumer of that topic may handle",
                String::from_utf8_lossy(topic)
            ))),
        }
    }

    /// Assumes that the chunk's remaining records have the size of the one at `offset`.
    fn builder(&self, chunk: &Chunk, offset: i64, size: usize, budget: &Budget) -> RecordsBuilder {
        let left = usize::try_from(chunk.offsets.end.saturating_sub(offset)).unwrap_or(1);
        let messages = left.min(budget.0.messages).clamp(1, Records::FULL.messages);
        let bytes = size.saturating_mul(messages).min(Records::FULL.bytes).min(chunk.records.len()).max(size);
        RecordsBuilder::with_capacity(self.number, Load { messages, bytes })
    }
}

fn push(batch: &mut RecordsBuilder, record: &StoredRecord<'_>, attributes: &Attributes<'_>, body: &[u8]) {
    // Another client may have forwarded the properties with a body of its own.
    let payload = match attributes.no_payload.filter(|_| body == PLACEHOLDER) {
        Some(NoPayload::Null) => None,
        Some(NoPayload::Empty) => Some(&[][..]),
        None => Some(body),
    };
    let timestamp = attributes.timestamp_ms.unwrap_or(record.born_ms);
    batch.push(record.offset, Some(timestamp), attributes.key.as_deref(), payload);
    for (name, value) in &attributes.headers {
        batch.header(name, value.as_deref());
    }
}
