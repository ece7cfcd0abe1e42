//! Produces blocks of records without copying their payloads, and reads their delivery reports.
//!
//! librdkafka gets pointers into a block, and a [`RecordId`] as each record's opaque value. The producer keeps the block
//! until librdkafka has reported or refused all of its records.

use std::{
    collections::{HashMap, HashSet},
    ffi::c_void,
    ops::Range,
    ptr,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rdkafka::{
    ClientConfig, TopicPartitionList, client::ClientContext, error::KafkaResult, types::RDKafkaType,
};
use zms_core::metadata::name::TopicName;

use super::{
    ThrottleHandler,
    blocks::{Blocks, Deferred, OldestBlock},
    client::{Open, native_config},
    code::ErrorCode,
    enqueue::enqueue,
    event::{ClientError, Event},
    handle::Client,
    interceptor::Interceptor,
    kept_report::KeptReport,
    log::Log,
    partitioner::{PartitionerContext, set_partitioner},
    record::{self, Persistence},
    request::Queue,
    sys,
    topic_handles::TopicHandles,
    transmissions::Transmissions,
};
use crate::engine::{BlockRecords, OversizedBatch, RecordBlock};

/// Identifies a record among those that a client has: its block's number, and its index in the block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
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
    /// Whether the record itself was in a request that the broker may have stored. `persistence` also doubts
    /// the other records that the client had then.
    pub(crate) was_unanswered: bool,
    /// How long librdkafka has had a record that has failed.
    age_ms: u32,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp_ms: Option<i64>,
    /// Whether the record was in the same batch as the one reported before it.
    pub(crate) continues_batch: bool,
    /// Set by the caller if the error is not this record's fault.
    pub(crate) retry_reason: Option<&'static str>,
    /// Set by the caller if a smaller batch may succeed. Boxed because that is rare.
    pub(crate) oversized: Option<Box<OversizedBatch>>,
}

impl DeliveryReport {
    pub(crate) fn record(&self) -> RecordId {
        self.record
    }

    pub(crate) fn age(&self) -> Duration {
        Duration::from_millis(self.age_ms.into())
    }

    /// Returns whether librdkafka takes the record for stored only because a later request has succeeded.
    pub(crate) fn is_inferred(&self) -> bool {
        self.persistence == Persistence::Certain && self.offset == i64::from(sys::RD_KAFKA_OFFSET_INVALID)
    }

    /// Turns an inferred acknowledgement into an ordinary one without an offset.
    pub(crate) fn confirm(&mut self) {
        self.offset = -1;
    }
}

/// Some records of a block, each as its index and its partition.
pub(crate) type Part = [(usize, i32)];

/// A record that librdkafka did not accept, with the reason.
pub(crate) type Rejected = (RecordId, ErrorCode);

impl From<Rejected> for DeliveryReport {
    fn from((record, code): Rejected) -> Self {
        Self {
            record,
            error: Some(code),
            persistence: Persistence::Never,
            was_unanswered: false,
            age_ms: 0,
            partition: -1,
            offset: -1,
            timestamp_ms: None,
            continues_batch: false,
            retry_reason: None,
            oversized: None,
        }
    }
}

/// A librdkafka producer and the blocks that it reads.
pub(crate) struct NativeProducer<C: ClientContext> {
    /// Dropped before the client, as are the topics and the queue.
    kept_report: KeptReport,
    topics: TopicHandles,
    queue: Queue,
    client: Client<C>,
    /// Dropped after the client.
    blocks: Mutex<Blocks>,
    transmissions: Arc<Transmissions>,
    /// librdkafka does not tell them without a request, and creates any partition that it is told to pause.
    partition_counts: Mutex<HashMap<TopicName, i32>>,
}

impl<C: ThrottleHandler + PartitionerContext> Open<C> for NativeProducer<C> {
    fn open(config: &ClientConfig, interceptors: &[Arc<dyn Interceptor>], context: C) -> KafkaResult<Self> {
        let transmissions = Arc::new(Transmissions::new(retry_backoff(config)?));
        let interceptors = &[interceptors, &[Arc::clone(&transmissions) as _]].concat();
        let native = native_config(config, interceptors, sys::RD_KAFKA_EVENT_DR)?;
        if context.partitioner().is_some() || context.rotation().is_some() {
            // SAFETY: the configuration is ours. `Client` drops its context after it has destroyed librdkafka's client.
            unsafe { set_partitioner(native.ptr(), context.partitioner()) };
        }
        // SAFETY: the context is a `C`.
        unsafe { super::throttle::report_to::<C>(&native) };
        let log = Log::new(config.log_level, interceptors);
        let client = Client::new(native, log, RDKafkaType::RD_KAFKA_PRODUCER, context)?;
        super::token::start_refresh(&client);
        Ok(Self {
            kept_report: KeptReport::default(),
            topics: TopicHandles::default(),
            queue: Queue::main(&client),
            client,
            blocks: Mutex::default(),
            transmissions,
            partition_counts: Mutex::default(),
        })
    }
}

impl<C: ThrottleHandler + PartitionerContext> NativeProducer<C> {
    pub(crate) fn client(&self) -> &Client<C> {
        &self.client
    }

    /// Blocks for `duration`, in which librdkafka sends records without `linger.ms`. Returns `false` early if
    /// it has no record, and has reported none since [`restore_linger`](Self::restore_linger).
    pub(crate) fn suspend_linger(&self, duration: Duration) -> bool {
        self.kept_report.begin();
        record::flush_slice(&self.client, duration)
    }

    /// Releases what [`suspend_linger`](Self::suspend_linger) keeps for its next call.
    pub(crate) fn restore_linger(&self) {
        self.kept_report.end();
    }

    /// Fails every record that is queued or in flight. Their reports still have to be served.
    pub(crate) fn purge(&self) {
        let flags =
            sys::RD_KAFKA_PURGE_F_QUEUE | sys::RD_KAFKA_PURGE_F_INFLIGHT | sys::RD_KAFKA_PURGE_F_NON_BLOCKING;
        // SAFETY: the client is alive. The call fails only for invalid flags or on a consumer.
        let _ = unsafe { sys::rd_kafka_purge(self.client.native_ptr(), flags) };
    }

    /// Fails every record if all of them have been recalled, and appends the reports of records that were
    /// refused meanwhile. Blocks until the brokers' threads have done it.
    pub(crate) fn purge_recalled(&self, into: &mut Vec<DeliveryReport>) {
        let mut blocks = self.blocks.lock();
        if !blocks.has_only_recalled() || blocks.deferred.is_some() {
            return;
        }
        // librdkafka purges all topics, so new blocks wait outside of it.
        blocks.deferred = Some(Vec::new());
        drop(blocks);
        let flags = sys::RD_KAFKA_PURGE_F_QUEUE | sys::RD_KAFKA_PURGE_F_INFLIGHT;
        // SAFETY: the client is alive. The call fails only for invalid flags or on a consumer.
        let _ = unsafe { sys::rd_kafka_purge(self.client.native_ptr(), flags) };
        self.end_deferral(into, |_| false);
    }

    /// Fails the queued records and returns `true`, unless a request is in flight, which could be cut off.
    pub(crate) fn purge_queued(&self) -> bool {
        // SAFETY: the client is alive.
        let purge = || unsafe { sys::rd_kafka_purge(self.client.native_ptr(), sys::RD_KAFKA_PURGE_F_QUEUE) };
        self.transmissions.has_none_in_flight() && purge() == ErrorCode::NO_ERROR
    }

    /// Makes new blocks wait outside of librdkafka.
    pub(crate) fn begin_deferral(&self) {
        self.blocks.lock().deferred.get_or_insert_default();
    }

    /// Returns the topics of the records in librdkafka, without the recalled ones.
    pub(crate) fn enqueued_topics(&self) -> HashSet<TopicName> {
        self.blocks.lock().enqueued_topics()
    }

    /// Counts the records that librdkafka has, or whose reports have not been released.
    pub(crate) fn enqueued_records(&self) -> usize {
        self.blocks.lock().enqueued_records()
    }

    /// Passes a purged record to librdkafka again, for the same partition. Its report must not be released
    /// if this succeeds.
    pub(crate) fn enqueue_again(&self, report: &DeliveryReport) -> Result<(), ErrorCode> {
        let number = report.record.block();
        let entry = self.blocks.lock().get(number).map(|entry| (entry.topic.clone(), entry.block.clone()));
        let (topic, block) = entry.filter(|(_, block)| !block.is_recalled()).ok_or(ErrorCode::PURGE_QUEUE)?;
        let rejected =
            self.enqueue(&topic, number, block.records(), Some(&[(report.record.index(), report.partition)]));
        rejected.first().map_or(Ok(()), |(_, code)| Err(*code))
    }

    /// Returns when a produce request last timed out without a response.
    pub(crate) fn last_request_timeout(&self) -> Option<Instant> {
        self.transmissions.last_timeout()
    }

    pub(crate) fn forget_request_timeout(&self) {
        self.transmissions.forget_timeout();
    }

    /// Enqueues or purges the blocks that have waited, and appends the reports of the records that fail.
    pub(crate) fn end_deferral(
        &self,
        into: &mut Vec<DeliveryReport>,
        is_purged: impl Fn(&TopicName) -> bool,
    ) {
        loop {
            let mut blocks = self.blocks.lock();
            let Some(waiting) = blocks.deferred.take().filter(|waiting| !waiting.is_empty()) else { return };
            blocks.deferred = Some(Vec::new());
            let entry =
                |next: Deferred| blocks.get(next.number).map(|it| (next, it.topic.clone(), it.block.clone()));
            let deferred: Vec<_> = waiting.into_iter().filter_map(entry).collect();
            drop(blocks);
            for (Deferred { number, part }, topic, block) in deferred {
                let part = part.as_deref();
                let rejected = if is_purged(&topic) || block.is_recalled() {
                    reject_all(number, block.records(), part, ErrorCode::PURGE_QUEUE)
                } else {
                    self.enqueue(&topic, number, block.records(), part)
                };
                into.extend(rejected.into_iter().map(|rejected| {
                    let placed = part.into_iter().flatten().find(|(index, _)| *index == rejected.0.index());
                    DeliveryReport {
                        partition: placed.map_or(-1, |(_, partition)| *partition),
                        ..rejected.into()
                    }
                }));
            }
        }
    }

    /// Records a topic's partition count from a metadata response.
    pub(crate) fn set_partition_count(&self, topic: &TopicName, count: i32) {
        self.partition_counts.lock().insert(topic.clone(), count);
    }

    /// Returns the partitions of a topic's last metadata response.
    pub(crate) fn known_partitions(&self, topic: &TopicName) -> Range<i32> {
        0..self.partition_counts.lock().get(topic).copied().unwrap_or(0)
    }

    /// Stops sending to some of the known partitions. Each call waits for librdkafka's main thread.
    pub(crate) fn pause(&self, topics: impl IntoIterator<Item = (TopicName, Vec<i32>)>) {
        let list = partition_list(topics);
        if list.count() == 0 {
            return;
        }
        // SAFETY: the client and the list are alive during the call.
        let _ = unsafe { sys::rd_kafka_pause_partitions(self.client.native_ptr(), list.ptr()) };
    }

    /// Undoes [`pause`](Self::pause) for some topics.
    pub(crate) fn resume(&self, paused: impl IntoIterator<Item = (TopicName, Vec<i32>)>) {
        let all = partition_list(paused);
        if all.count() == 0 {
            return;
        }
        // SAFETY: the client and the list are alive during the calls. Resuming does not wake the brokers'
        // threads, whereas a purge of nothing does.
        unsafe {
            let _ = sys::rd_kafka_resume_partitions(self.client.native_ptr(), all.ptr());
            let _ = sys::rd_kafka_purge(self.client.native_ptr(), sys::RD_KAFKA_PURGE_F_NON_BLOCKING);
        }
    }

    /// Enqueues a block's records, or that `part` of them, in order without blocking, and returns the
    /// rejected ones in order.
    pub(crate) fn produce(
        &self,
        topic: &TopicName,
        block: &Arc<dyn RecordBlock>,
        part: Option<&Part>,
    ) -> Vec<Rejected> {
        let records = block.records();
        assert!((1..=BlockRecords::MAX).contains(&records.len()), "each record needs an id");
        let mut blocks = self.blocks.lock();
        let number = blocks.insert(topic, block, part.map_or(records.len(), <[_]>::len));
        if let Some(deferred) = &mut blocks.deferred {
            deferred.push(Deferred { number, part: part.map(Box::from) });
            return Vec::new();
        }
        drop(blocks);
        let rejected = self.enqueue(topic, number, records, part);
        if !rejected.is_empty() {
            self.blocks.lock().release(number, rejected.len());
        }
        rejected
    }

    /// Passes the records of block `number` to librdkafka.
    fn enqueue(
        &self,
        topic: &TopicName,
        number: usize,
        records: &BlockRecords,
        part: Option<&Part>,
    ) -> Vec<Rejected> {
        let rotation = self.client.context().rotation();
        let submitted = self.topics.with(self.client(), topic, |topic| {
            // SAFETY: the handle is alive. The records borrow from the block, which stays in `blocks` until
            // each of them has been reported or rejected.
            unsafe { enqueue(self.client.native_ptr(), topic, rotation, (number, records), part) }
        });
        submitted.unwrap_or_else(|code| reject_all(number, records, part, code))
    }

    /// Waits for an event, then serves those that are ready, up to about `max` delivery reports. Appends the
    /// reports to `into` in order, passes log lines to the context, and passes errors to `on_error`.
    ///
    /// Recalled records need no report, and a purge ends very many at once. They are released here, and
    /// their number is returned.
    pub(crate) fn serve(
        &self,
        mut timeout: Duration,
        max: usize,
        into: &mut Vec<DeliveryReport>,
        on_error: impl Fn(&ClientError),
    ) -> usize {
        let mut recalled = Vec::new();
        while into.len() + recalled.len() < max {
            let Some(event) = self.queue.poll(std::mem::take(&mut timeout)) else { break };
            if event.kind() == sys::RD_KAFKA_EVENT_DR {
                let has_recalled = self.has_recalled();
                let is_recalled =
                    |record: RecordId| has_recalled && self.blocks.lock().is_recalled(record.block());
                read_reports(&event, &self.transmissions, into, |record| {
                    is_recalled(record).then(|| recalled.push(record)).is_none()
                });
                self.kept_report.offer(event);
            } else if let Some(error) = event.client_error() {
                on_error(&error);
            }
        }
        self.client.serve_log();
        for record in &recalled {
            // Dropped after the lock, because that wakes the sends that wait for its memory.
            let _block = self.blocks.lock().release(record.block(), 1);
        }
        recalled.len()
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
        self.blocks.lock().get(record.block()).map(|entry| entry.block.clone())
    }

    /// Returns the topic of a record that has not been released.
    pub(crate) fn topic_of(&self, record: RecordId) -> Option<TopicName> {
        self.blocks.lock().get(record.block()).map(|entry| entry.topic.clone())
    }

    /// Returns the blocks that have unreleased records and are not known to be recalled, oldest first.
    pub(crate) fn blocks(&self) -> Vec<Arc<dyn RecordBlock>> {
        self.blocks.lock().awaited()
    }

    /// Finds the blocks that have been recalled, and interrupts [`serve`](Self::serve).
    pub(crate) fn find_recalled(&self) {
        self.blocks.lock().find_recalled();
        self.interrupt();
    }

    /// Ends the wait of the current call of [`serve`](Self::serve), or that of the next one.
    pub(crate) fn interrupt(&self) {
        // SAFETY: the queue is alive.
        unsafe { sys::rd_kafka_queue_yield(self.queue.0) };
    }

    pub(crate) fn has_recalled(&self) -> bool {
        self.blocks.lock().has_recalled()
    }

    /// Returns the number of the last block that the client has accepted.
    pub(crate) fn newest_block(&self) -> usize {
        self.blocks.lock().newest()
    }

    /// Returns the topics that have an unreleased record in a block up to this number.
    pub(crate) fn topics_up_to(&self, block: usize) -> HashSet<TopicName> {
        self.blocks.lock().topics_up_to(block)
    }

    /// Makes the client keep the topic's metadata, as it does after a send.
    pub(crate) fn keep_topic(&self, topic: &TopicName) -> Result<(), ErrorCode> {
        self.topics.with(self.client(), topic, |_| ())
    }

    /// Returns when the oldest produce request without a response was transmitted.
    pub(crate) fn oldest_request(&self) -> Option<Instant> {
        self.transmissions.oldest_in_flight()
    }

    pub(crate) fn oldest_block(&self) -> Option<OldestBlock> {
        self.blocks.lock().oldest()
    }

    /// Counts the unreported records of every topic that has any, without the recalled ones.
    pub(crate) fn backlog(&self) -> HashMap<TopicName, u64> {
        self.blocks.lock().topics()
    }
}

fn reject_all(number: usize, records: &BlockRecords, part: Option<&Part>, code: ErrorCode) -> Vec<Rejected> {
    let reject = |index| (RecordId::new(number, index), code);
    match part {
        Some(part) => part.iter().map(|(index, _)| reject(*index)).collect(),
        None => (0..records.len()).map(reject).collect(),
    }
}

fn retry_backoff(config: &ClientConfig) -> KafkaResult<Duration> {
    let native = config.create_native_config()?;
    let read = |property| native.get(property).map(|ms| Duration::from_millis(ms.parse().unwrap_or(0)));
    Ok(read("retry.backoff.ms")?.min(read("retry.backoff.max.ms")?))
}

fn partition_list(topics: impl IntoIterator<Item = (TopicName, Vec<i32>)>) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    for (topic, partitions) in topics {
        for partition in partitions {
            list.add_partition(topic.as_str(), partition);
        }
    }
    list
}

fn read_reports(
    event: &Event,
    transmissions: &Transmissions,
    into: &mut Vec<DeliveryReport>,
    mut is_wanted: impl FnMut(RecordId) -> bool,
) {
    let first = into.len();
    while let Some(native) = event.next_message() {
        // SAFETY: the message belongs to the event, and `_private` is the documented place of its opaque value.
        let (message, opaque) = unsafe { (record::MessageRef::new(native), (*native)._private) };
        let record = RecordId::from_opaque(opaque);
        if !is_wanted(record) {
            continue;
        }
        if into.len() == first {
            into.reserve(event.messages());
        }
        let age = message.error().and_then(|_| message.age()).unwrap_or_default();
        into.push(DeliveryReport {
            record,
            error: message.error(),
            persistence: transmissions.persistence(message),
            was_unanswered: message.error().is_some() && message.persistence() != Persistence::Never,
            age_ms: u32::try_from(age.as_millis()).unwrap_or(u32::MAX),
            partition: message.partition(),
            offset: message.offset(),
            timestamp_ms: message.timestamp_ms(),
            continues_batch: into.len() > first,
            retry_reason: None,
            oversized: None,
        });
    }
}
