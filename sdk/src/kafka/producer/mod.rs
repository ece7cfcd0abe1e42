//! The producer: hands records to librdkafka, whose reports come back on one thread of this client.
//!
//! That thread owns the native client. It serves reports until it is told to close, then flushes, purges what is left
//! at the limit, serves those reports too, and only then destroys the client, so neither a caller of `close` nor a
//! thread that drops the last handle ever waits for librdkafka's threads to end.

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
        Batch, Completion, EngineError, FailureKind, OpenError, ProducerClient, ProducerSpec, Refused,
        Ticket, TopicInfo, TopicMetadata,
    },
    message::Message,
};

/// What a client dropped without `close` gets to send what it holds.
const DROP_GRACE: Duration = Duration::from_secs(5);

type Native = NativeProducer<ProducerContext, RecordSlot>;

/// A producer on one cluster.
pub(super) struct KafkaProducer {
    cluster: String,
    /// `None` once a close began.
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

/// Allocations kept for the next records. As many as may be on their way at once by a buffer of some size: what comes back
/// together is needed again soon. They are given back when nothing is reported for a while.
const POOLED_SLOTS: usize = 1 << 16;

/// Milliseconds of linger from which on records may wait for one more, so that many are handed over together.
const MIN_STAGING_LINGER_MS: f64 = 2.0;

impl KafkaProducer {
    pub(super) fn open(spec: &ProducerSpec, tokens: &TokenCache) -> Result<Self, OpenError> {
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
        let native: Native = settings
            .open(ProducerContext { log: Arc::clone(&log), token_source: tokens.of(&spec.cluster.name) })?;
        let native = Arc::new(native);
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
            .map_err(|error| OpenError::Config {
                cluster: spec.cluster.name.to_string(),
                reason: format!("no thread for delivery reports: {error}"),
            })?;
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

    /// Counts records before they are handed over, because their reports may come before that returns; and before the
    /// look whether a close began, so that the close either stops them or waits for their reports. What is refused is
    /// counted no more.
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
            match self.staging.put(native, topic, slot) {
                Ok(()) => return Ok(()),
                Err(slot) => slot,
            }
        } else {
            self.staging.flush(native);
            slot
        };
        native.produce(topic, slot).map_err(|(code, slot)| (from_code(code), slot))
    }

    /// From here on nothing is taken.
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
            // Without a client all of them are left.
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
        // A question that only leaders answer. The answer is of no use, and without one the first record waits.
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
        if let Some(kept) = self.native.load_full() {
            self.staging.flush(&kept);
            ffi::flush_slice(kept.client(), timeout);
        }
    }

    fn fatal(&self) -> Option<EngineError> {
        let (code, text) = ffi::fatal_error(self.native.load().as_deref()?.client())?;
        Some(failure(FailureKind::Fatal, format!("{code}: {text}")))
    }

    fn close(&self, timeout: Duration) -> usize {
        self.begin_close(timeout);
        // A completion may close the client that reports to it; waiting there would be waiting for itself.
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

/// What comes back of a record that was not taken, unless it was taken back already.
fn refusal((error, slot): (EngineError, Arc<RecordSlot>)) -> Option<Refused> {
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
