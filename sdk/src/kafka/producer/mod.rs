//! The producer client. Callers enqueue records in librdkafka, and one poll thread serves the delivery reports.
//!
//! The poll thread owns the librdkafka client. On close it flushes until the deadline, purges the remaining records, serves
//! their reports, and only then destroys the client. Neither `close` nor dropping the producer waits for librdkafka's
//! threads to exit.

mod delivery_reports;
mod poll_thread;
mod record_slot;
mod rejected_batch;
mod size_limit;
mod staging;

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, ThreadId},
    time::Duration,
};

use arc_swap::ArcSwapOption;
use dashmap::DashMap;
use zms_core::metadata::name::TopicName;

use self::{
    delivery_reports::{Counters, DeliveryReportHandler, ProducerContext},
    poll_thread::{CloseSignal, PollThread},
    record_slot::{RecordSlot, RecordSlots},
    size_limit::SizeLimit,
    staging::StagingBuffer,
};
use super::{
    config::ClientSettings,
    connection::ConnectionMonitor,
    error::{failure, from_code},
    ffi::{self, NativeProducer, deadline},
    logging::ClientLog,
    metadata::{TopicIdLookup, topic_info},
    offsets::known_log_ranges,
    tokens::TokenCache,
};
use crate::{
    engine::{
        Batch, Completion, EngineError, FailureKind, OpenError, Partitioner, ProducerClient, ProducerSpec,
        Refused, Ticket, TopicInfo, TopicMetadata,
    },
    message::Message,
};

/// The flush timeout of a producer that is dropped without `close`.
const DROP_GRACE: Duration = Duration::from_secs(5);

type Native = NativeProducer<ProducerContext, RecordSlot>;

/// A producer on one cluster.
pub(super) struct KafkaProducer {
    cluster: String,
    /// `None` once closing has begun.
    native: ArcSwapOption<Native>,
    closed: AtomicBool,
    counters: Arc<Counters>,
    monitor: Arc<ConnectionMonitor>,
    close_signal: Arc<CloseSignal>,
    slots: Arc<RecordSlots>,
    staging: Arc<StagingBuffer>,
    size_limit: SizeLimit,
    /// Each topic as [`ProducerClient::was_recreated`] first found it.
    first_seen: DashMap<TopicName, TopicMetadata>,
    poll_thread: ThreadId,
}

/// The maximum number of free slots, enough for a full send buffer: reports arrive in bursts, and the slots are soon needed
/// again. An idle client frees them.
const POOLED_SLOTS: usize = 1 << 16;

/// The lowest `linger.ms` at which records may be staged, which delays them by about a millisecond.
const MIN_STAGING_LINGER_MS: f64 = 2.0;

impl KafkaProducer {
    pub(super) fn open(
        spec: &ProducerSpec,
        tokens: &TokenCache,
        partitioner: Option<Partitioner>,
    ) -> Result<Self, OpenError> {
        let counters = Arc::new(Counters::default());
        let log = Arc::new(ClientLog::new(spec.cluster.name.as_str(), &spec.client_id));
        let mut settings = ClientSettings::producer(spec)?;
        // Settings that librdkafka refuses stay as they are, so that `open` reports them.
        let size_limit = SizeLimit::read(|property| settings.value(property));
        if settings.value::<usize>("batch.size").is_some() {
            for (property, value) in size_limit.properties() {
                settings.put(property, &value.to_string());
            }
        }
        let context = ProducerContext {
            log: Arc::clone(&log),
            token_source: tokens.of(&spec.cluster.name),
            partitioner: partitioner.map(Box::new),
        };
        let native: Arc<Native> = Arc::new(settings.open(context)?);
        let monitor = Arc::new(settings.monitor());
        let lingers = settings.value("linger.ms").is_some_and(|linger: f64| linger >= MIN_STAGING_LINGER_MS);
        let close_signal = Arc::new(CloseSignal::default());
        let slots = Arc::new(RecordSlots::new(POOLED_SLOTS));
        let handler = DeliveryReportHandler {
            counters: Arc::clone(&counters),
            log,
            monitor: Arc::clone(&monitor),
            purge_cause: None,
            batch: Batch::default(),
            slots: Arc::clone(&slots),
            free_slots: Vec::new(),
        };
        let staging = Arc::new(StagingBuffer::default());
        let poll_thread = PollThread {
            native: Arc::clone(&native),
            handler,
            close_signal: Arc::clone(&close_signal),
            staging: Arc::clone(&staging),
            lingers,
        };
        let thread = thread::Builder::new()
            .name("zms-producer".to_owned())
            .spawn(move || poll_thread.run())
            .map_err(|error| settings.unusable(&format!("cannot start the poll thread: {error}")))?;
        Ok(Self {
            cluster: spec.cluster.name.to_string(),
            native: ArcSwapOption::new(Some(native)),
            closed: AtomicBool::new(false),
            counters,
            monitor,
            close_signal,
            slots,
            staging,
            size_limit,
            first_seen: DashMap::new(),
            poll_thread: thread.thread().id(),
        })
    }

    /// Runs `submit`, which returns a result and the number of refused records.
    ///
    /// Records are counted first, for two reasons. Their reports may arrive before `submit` returns. And the count precedes
    /// the check of `closed`, so a concurrent close either refuses them or waits for their reports.
    fn send<R>(&self, count: usize, submit: impl FnOnce(Option<&Native>) -> (R, usize)) -> R {
        self.counters.outstanding.fetch_add(count, Ordering::SeqCst);
        let native = self.native.load();
        let native = native.as_deref().filter(|_| !self.closed.load(Ordering::SeqCst));
        let (result, refused) = submit(native);
        if refused > 0 {
            self.counters.outstanding.fetch_sub(refused, Ordering::SeqCst);
        }
        result
    }

    fn submit(
        &self,
        native: &Native,
        topic: &TopicName,
        slot: Arc<RecordSlot>,
        may_stage: bool,
    ) -> Result<(), (EngineError, Arc<RecordSlot>)> {
        let slot = if may_stage {
            let Err(slot) = self.staging.put(native, topic, slot) else { return Ok(()) };
            slot
        } else {
            self.staging.flush(native);
            slot
        };
        native.produce(topic, slot).map_err(|(code, slot)| (from_code(code), slot))
    }

    /// Refuses further records and tells the poll thread to close.
    fn begin_close(&self, timeout: Duration) {
        self.closed.store(true, Ordering::SeqCst);
        drop(self.native.swap(None));
        self.close_signal.request(deadline(timeout));
    }
}

impl ProducerClient for KafkaProducer {
    fn produce(&self, topic: &TopicName, message: Message, ticket: Ticket) -> Result<(), Refused> {
        if let Some(error) = validate(&message, self.size_limit) {
            return Err(Refused { error, message, ticket });
        }
        // librdkafka may refuse an explicit partition, and the caller should learn that at once.
        let may_stage = message.partition.is_none();
        let slot = self.slots.fill(message, ticket);
        let refused = self.send(1, |native| {
            let result = match native {
                Some(native) => self.submit(native, topic, slot, may_stage),
                None => Err((closed(), slot)),
            };
            let refused = usize::from(result.is_err());
            (result.err().and_then(refusal), refused)
        });
        refused.map_or(Ok(()), Err)
    }

    fn produce_all(&self, topic: &TopicName, records: Vec<(Message, Ticket)>) -> Vec<Refused> {
        let mut all = Vec::with_capacity(records.len());
        let mut refused = Vec::new();
        for (message, ticket) in records {
            match validate(&message, self.size_limit) {
                Some(error) => refused.push(Refused { error, message, ticket }),
                None => all.push(self.slots.fill(message, ticket)),
            }
        }
        refused.extend(self.send(all.len(), |native| {
            let mut rejected = Vec::new();
            if let Some(native) = native {
                self.staging.flush(native);
                native.produce_all(topic, &mut all, &mut rejected);
            }
            let rejected = rejected.into_iter().map(|(code, slot)| (from_code(code), slot));
            // If the client is closed, `all` still holds every record.
            let left: Vec<_> = rejected.chain(all.drain(..).map(|slot| (closed(), slot))).collect();
            let count = left.len();
            (left.into_iter().filter_map(refusal).collect::<Vec<_>>(), count)
        }));
        refused
    }

    fn recall(&self, wanted: &dyn Fn(&dyn Completion) -> bool) -> Vec<(Message, Ticket)> {
        self.slots.recall(wanted)
    }

    fn warm(&self, topic: &TopicName, timeout: Duration) -> Result<TopicInfo, EngineError> {
        let native = self.native.load_full().ok_or_else(closed)?;
        // The client's own thread polls for errors.
        let left = self.monitor.await_handshake(native.client(), timeout, || ());
        let found = left.and_then(|left| topic_info(native.client(), topic.as_str(), left));
        found.map_err(|error| self.monitor.explain(error))?.ok_or_else(|| {
            let reason = format!("topic {topic} does not exist on cluster {}", self.cluster);
            failure(FailureKind::UnknownTopic, reason)
        })
    }

    fn meet(&self, topic: &TopicName, timeout: Duration) {
        let Some(native) = self.native.load_full() else { return };
        let Ok(info) = self.warm(topic, timeout) else { return };
        let all: Vec<_> = (0..info.partitions).collect();
        // `ListOffsets` goes to each leader, which opens the connections. The response is not needed.
        drop(known_log_ranges(native.client(), topic.as_str(), &all, timeout));
    }

    fn check_write_access(&self, topic: &TopicName, timeout: Duration) -> Result<(), EngineError> {
        let native = self.native.load_full().ok_or_else(|| self.fatal().unwrap_or_else(closed))?;
        if ffi::may_write(native.client(), topic.as_str(), timeout).map_err(from_code)? == Some(false) {
            let reason = format!("this producer lacks Write on topic {topic} on cluster {}", self.cluster);
            return Err(failure(FailureKind::Denied, reason));
        }
        // An idempotent producer fails fatally when the brokers refuse it a producer id.
        self.fatal().map_or(Ok(()), Err)
    }

    fn was_recreated(&self, topic: &TopicName, timeout: Duration) -> Result<bool, EngineError> {
        let native = self.native.load_full().ok_or_else(closed)?;
        let now = TopicIdLookup::default().topic_metadata(native.client(), topic.as_str(), timeout)?;
        let first = *self.first_seen.entry(topic.clone()).or_insert(now);
        Ok(match first.id.zip(now.id) {
            Some((first, now)) => first != now,
            // Brokers before Kafka 2.8 have no topic ids. Only a new topic can have fewer partitions.
            None => now.partitions < first.partitions,
        })
    }

    fn outstanding(&self) -> usize {
        self.counters.outstanding.load(Ordering::SeqCst)
    }

    fn hurry(&self, timeout: Duration) {
        if let Some(native) = self.native.load_full() {
            self.staging.flush(&native);
            ffi::flush_slice(native.client(), timeout);
        }
    }

    fn fatal(&self) -> Option<EngineError> {
        let (code, text) = ffi::fatal_error(self.native.load().as_deref()?.client())?;
        Some(failure(FailureKind::Fatal, format!("{code}: {text}")))
    }

    fn close(&self, timeout: Duration) -> usize {
        self.begin_close(timeout);
        // A completion may call this on the poll thread, which must not wait for itself.
        if thread::current().id() == self.poll_thread {
            return self.outstanding();
        }
        self.close_signal.wait();
        self.counters.purged.load(Ordering::SeqCst)
    }
}

impl Drop for KafkaProducer {
    fn drop(&mut self) {
        self.begin_close(DROP_GRACE);
    }
}

impl fmt::Debug for KafkaProducer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaProducer")
            .field("cluster", &self.cluster)
            .field("outstanding", &self.outstanding())
            .finish_non_exhaustive()
    }
}

/// Returns a refused record to its caller, unless it was recalled.
fn refusal((error, slot): (EngineError, Arc<RecordSlot>)) -> Option<Refused> {
    let error = slot.take_partitioner_error().unwrap_or(error);
    let (message, ticket) = slot.take_message();
    ticket.map(|ticket| Refused { error, message, ticket })
}

fn closed() -> EngineError {
    failure(FailureKind::Purged, "the producer is closed")
}

/// Refuses an oversized record, and values that librdkafka would silently change: it takes timestamp 0 for "now" and a
/// negative partition for "any".
fn validate(message: &Message, size_limit: SizeLimit) -> Option<EngineError> {
    if !size_limit.allows(message) {
        let reason = format!("the message is larger than message.max.bytes ({})", size_limit.message);
        return Some(failure(FailureKind::TooLarge, reason));
    }
    if let Some(timestamp) = message.timestamp_ms.filter(|it| *it <= 0) {
        return Some(failure(FailureKind::Rejected, format!("timestamp {timestamp} cannot be sent")));
    }
    let partition = message.partition.filter(|it| *it < 0)?;
    Some(failure(FailureKind::Rejected, format!("partition {partition} cannot exist")))
}
