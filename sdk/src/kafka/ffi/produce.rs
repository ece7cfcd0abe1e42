//! Produces blocks of records without copying their payloads, and reads their delivery reports.
//!
//! librdkafka gets pointers into a block, and a [`RecordId`] as each record's opaque value. The producer keeps the block
//! until librdkafka has reported or refused all of its records.

use std::{collections::BTreeMap, ffi::c_void, ptr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rdkafka::{
    ClientConfig,
    client::{Client, ClientContext},
    error::KafkaResult,
    types::RDKafkaType,
};
use zms_core::metadata::name::TopicName;

use super::{
    client::{Open, native_config},
    code::ErrorCode,
    enqueue::enqueue,
    event::{ClientError, Event},
    interceptor::Interceptor,
    partitioner::{PartitionerContext, set_partitioner},
    record::{self, Persistence},
    request::Queue,
    sys,
    topic_handles::TopicHandles,
};
use crate::engine::{BlockRecords, RecordBlock};

/// Identifies a record among those that a client has: its block's number, and its index in the block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct RecordId(usize);

impl RecordId {
    pub(super) fn new(block: usize, index: usize) -> Self {
        Self(block * BlockRecords::MAX + index)
    }

    pub(super) fn from_opaque(opaque: *mut c_void) -> Self {
        Self(opaque.addr())
    }

    pub(super) fn opaque(self) -> *mut c_void {
        ptr::without_provenance_mut(self.0)
    }

    fn block(self) -> usize {
        self.0 / BlockRecords::MAX
    }

    pub(crate) fn index(self) -> usize {
        self.0 % BlockRecords::MAX
    }
}

/// The delivery result of a record. Not `Clone`, because each one releases its record from the block.
#[derive(Debug)]
pub(crate) struct DeliveryReport {
    record: RecordId,
    /// `None` if the record was acknowledged.
    pub(crate) error: Option<ErrorCode>,
    pub(crate) persistence: Persistence,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp_ms: Option<i64>,
    /// Whether the record was in the same batch as the one reported before it.
    pub(crate) continues_batch: bool,
    /// Set by the caller if the error is not this record's fault.
    pub(crate) retry_reason: Option<&'static str>,
}

impl DeliveryReport {
    pub(crate) fn record(&self) -> RecordId {
        self.record
    }
}

/// A record that librdkafka did not accept, with the reason.
pub(crate) type Rejected = (RecordId, ErrorCode);

/// A librdkafka producer and the blocks that it reads.
pub(crate) struct NativeProducer<C: ClientContext> {
    /// Dropped before the client, as is the queue.
    topics: TopicHandles,
    queue: Queue,
    client: Client<C>,
    /// Dropped after the client.
    blocks: Mutex<Blocks>,
}

#[derive(Default)]
struct Blocks {
    /// Each block, and the number of its records that librdkafka may still read.
    by_number: BTreeMap<usize, (Arc<dyn RecordBlock>, usize)>,
    last_number: usize,
}

impl Blocks {
    fn insert(&mut self, block: Arc<dyn RecordBlock>, count: usize) -> usize {
        loop {
            // The numbers start again only on a 32-bit target.
            self.last_number = (self.last_number + 1) % (usize::MAX / BlockRecords::MAX);
            if !self.by_number.contains_key(&self.last_number) {
                self.by_number.insert(self.last_number, (block, count));
                return self.last_number;
            }
        }
    }

    /// Returns the block, and removes it if `count` records were its last.
    fn release(&mut self, number: usize, count: usize) -> Option<Arc<dyn RecordBlock>> {
        let (block, left) = self.by_number.get_mut(&number)?;
        *left -= count;
        if *left > 0 { Some(block.clone()) } else { self.by_number.remove(&number).map(|(block, _)| block) }
    }
}

impl<C: ClientContext + PartitionerContext> Open<C> for NativeProducer<C> {
    fn open(config: &ClientConfig, interceptors: &[Arc<dyn Interceptor>], context: C) -> KafkaResult<Self> {
        let native = native_config(config, interceptors, sys::RD_KAFKA_EVENT_DR)?;
        if context.partitioner().is_some() || context.rotation().is_some() {
            // SAFETY: the configuration is ours. `Client` drops its context after it has destroyed librdkafka's client.
            unsafe { set_partitioner(native.ptr(), context.partitioner()) };
        }
        let client = Client::new(config, native, RDKafkaType::RD_KAFKA_PRODUCER, context)?;
        Ok(Self {
            topics: TopicHandles::default(),
            queue: Queue::main(&client),
            client,
            blocks: Mutex::default(),
        })
    }
}

impl<C: ClientContext + PartitionerContext> NativeProducer<C> {
    pub(crate) fn client(&self) -> &Client<C> {
        &self.client
    }

    /// Fails every record that is queued or in flight. Their reports still have to be served.
    pub(crate) fn purge(&self) {
        let flags =
            sys::RD_KAFKA_PURGE_F_QUEUE | sys::RD_KAFKA_PURGE_F_INFLIGHT | sys::RD_KAFKA_PURGE_F_NON_BLOCKING;
        // SAFETY: the client is alive. The call fails only for invalid flags or on a consumer.
        let _ = unsafe { sys::rd_kafka_purge(self.client.native_ptr(), flags) };
    }

    /// Enqueues a block's records in order without blocking, and returns the rejected ones in order.
    pub(crate) fn produce(&self, topic: &TopicName, block: &Arc<dyn RecordBlock>) -> Vec<Rejected> {
        let records = block.records();
        assert!((1..=BlockRecords::MAX).contains(&records.len()), "each record needs an id");
        let number = self.blocks.lock().insert(block.clone(), records.len());
        let rotation = self.client.context().rotation();
        let submitted = self.topics.with(self.client(), topic, |topic| {
            // SAFETY: the handle is alive. The records borrow from the block, which stays in `blocks` until each of them has
            // been reported or rejected.
            unsafe { enqueue(self.client.native_ptr(), topic, rotation, (number, records)) }
        });
        let rejected = submitted.unwrap_or_else(|code| {
            (0..records.len()).map(|index| (RecordId::new(number, index), code)).collect()
        });
        if !rejected.is_empty() {
            self.blocks.lock().release(number, rejected.len());
        }
        rejected
    }

    /// Waits for an event, then serves those that are ready, up to about `max` delivery reports. Appends the reports to
    /// `into` in order, passes log lines to the context, and passes errors to `on_error`.
    pub(crate) fn serve(
        &self,
        mut timeout: Duration,
        max: usize,
        into: &mut Vec<DeliveryReport>,
        on_error: impl Fn(&ClientError),
    ) {
        while into.len() < max {
            let Some(event) = self.queue.poll(std::mem::take(&mut timeout)) else { return };
            if event.kind() == sys::RD_KAFKA_EVENT_DR {
                read_reports(&event, into);
            } else if let Err(error) = event.serve(&self.client) {
                on_error(&error);
            }
        }
    }

    /// Takes reports of this client, and passes them to `complete` by block. Each partition's reports keep their order.
    pub(crate) fn release(
        &self,
        reports: &mut Vec<DeliveryReport>,
        mut complete: impl FnMut(Arc<dyn RecordBlock>, &[DeliveryReport]),
    ) {
        // Taken, so that a panic cannot leave reports that are released twice.
        let mut taken = std::mem::take(reports);
        taken.sort_by_key(|report| report.record.block());
        for run in taken.chunk_by(|one, next| one.record.block() == next.record.block()) {
            let block = self.blocks.lock().release(run[0].record.block(), run.len());
            if let Some(block) = block {
                complete(block, run);
            }
        }
        taken.clear();
        *reports = taken;
    }

    /// Returns the block of a record that has not been released.
    pub(crate) fn block_of(&self, record: RecordId) -> Option<Arc<dyn RecordBlock>> {
        self.blocks.lock().by_number.get(&record.block()).map(|(block, _)| block.clone())
    }

    /// Returns the blocks that have unreleased records, oldest first.
    pub(crate) fn blocks(&self) -> Vec<Arc<dyn RecordBlock>> {
        self.blocks.lock().by_number.values().map(|(block, _)| block.clone()).collect()
    }
}

fn read_reports(event: &Event, into: &mut Vec<DeliveryReport>) {
    let first = into.len();
    into.reserve(event.messages());
    while let Some(native) = event.next_message() {
        // SAFETY: the message belongs to the event, and `_private` is the documented place of its opaque value.
        let (message, opaque) = unsafe { (record::MessageRef::new(native), (*native)._private) };
        into.push(DeliveryReport {
            record: RecordId::from_opaque(opaque),
            error: message.error(),
            persistence: message.persistence(),
            partition: message.partition(),
            offset: message.offset(),
            timestamp_ms: message.timestamp_ms(),
            continues_batch: into.len() > first,
            retry_reason: None,
        });
    }
}
