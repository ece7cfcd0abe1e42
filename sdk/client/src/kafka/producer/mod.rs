//! The producer client. Callers enqueue records in librdkafka, and one poll thread serves the delivery reports.
//!
//! The poll thread owns the librdkafka client. On close it flushes until the deadline, purges the remaining records, serves
//! their reports, and only then destroys the client. Neither `close` nor dropping the producer waits for librdkafka's
//! threads to exit.

mod delivery_reports;
mod inferred_acks;
mod linger_thread;
mod pauses;
mod poll_thread;
mod recalled;
mod rejected_batch;
mod renewal;
mod rewind;
mod size_limit;
mod stall;
mod widening;

use std::{
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    thread::ThreadId,
    time::{Duration, Instant},
};

use arc_swap::ArcSwapOption;
use dashmap::DashMap;
use zms_core::metadata::{ClusterSpec, name::TopicName};

pub(super) use self::widening::WideProducer;
use self::{
    delivery_reports::{Counters, DeliveryReportHandler, ProducerContext},
    linger_thread::LingerThread,
    pauses::Pauses,
    poll_thread::{CloseSignal, PollThread},
    recalled::RecalledTopics,
    renewal::Renewal,
    rewind::Rewind,
    size_limit::SizeLimit,
    stall::StallGuard,
};
use super::{
    admin::{identity::IdentityCheck, write_access::WriteAccess},
    config::ClientSettings,
    connection::ConnectionMonitor,
    error::{failure, from_code},
    ffi::{self, BatchLimits, Interceptor, NativePartitioner, NativeProducer, Part, deadline},
    logging::ClientLog,
    metadata::{topic_info, topic_metadata},
    offsets::known_log_ranges,
    tokens::TokenCache,
};
use crate::{
    engine::{
        BlockRecords, EngineError, FailureKind, OpenError, OversizedBatch, Partitioner, ProducerSpec,
        RecordBlock, StagedBlock, TopicInfo, TopicMetadata,
        admin_spec::admin_spec,
        staging::{MIN_LINGER, ReportRate, Staging},
    },
    message::MAX_HEADERS,
    util::thread::spawn_detached,
};

/// The flush timeout of a producer that is dropped without `close`.
const DROP_GRACE: Duration = Duration::from_secs(5);

const STICKY: &str = "sticky.partitioning.linger.ms";

type Native = NativeProducer<ProducerContext>;

/// One librdkafka client of a [`WideProducer`].
struct KafkaProducer {
    /// With the producer's own security properties.
    cluster: ClusterSpec,
    tokens: TokenCache,
    /// `None` once closing has begun.
    native: ArcSwapOption<Native>,
    closed: AtomicBool,
    counters: Arc<Counters>,
    monitor: Arc<ConnectionMonitor>,
    close_signal: Arc<CloseSignal>,
    staging: Arc<Staging>,
    linger_thread: Arc<LingerThread>,
    size_limit: SizeLimit,
    /// Each topic as [`was_recreated`](Self::was_recreated) first found it.
    first_seen: DashMap<TopicName, TopicMetadata>,
    poll_thread: ThreadId,
}

impl KafkaProducer {
    fn open(
        spec: &ProducerSpec,
        tokens: &TokenCache,
        partitioner: Option<Partitioner>,
        observer: Arc<dyn Interceptor>,
        identity: impl FnOnce() -> Result<Option<IdentityCheck>, OpenError>,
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
        let linger =
            settings.value("linger.ms").and_then(|ms: f64| Duration::try_from_secs_f64(ms / 1e3).ok());
        let delivery_timeout =
            settings.value("message.timeout.ms").filter(|ms| *ms > 0).map(Duration::from_millis);
        let is_idempotent = settings.value("enable.idempotence") == Some(true);
        let stall = is_idempotent.then(|| StallGuard::new(linger.unwrap_or_default()));
        // Below this, batches are also too small for a rotation of partitions.
        let linger = linger.filter(|linger| *linger >= MIN_LINGER);
        settings.intercept(Arc::clone(&observer));
        let context = ProducerContext {
            observer,
            rotation: linger.and_then(|linger| enable_rotation(&mut settings, linger, partitioner.is_some())),
            log: Arc::clone(&log),
            producer_expiration: OnceLock::new(),
            partitioner: partitioner.map(NativePartitioner::new).map(Box::new),
        };
        let monitor = Arc::new(settings.monitor());
        if let Some(check) = identity()? {
            check.install(&mut settings, &monitor);
        }
        let rewind = (size_limit.batch > OversizedBatch::MIN_SIZE).then(|| Rewind::new(is_idempotent));
        if let Some(rewind) = &rewind {
            settings.intercept(Arc::clone(&rewind.requests) as _);
        }
        let native: Arc<Native> = Arc::new(settings.open(tokens, context)?);
        let close_signal = Arc::new(CloseSignal::default());
        let handler = DeliveryReportHandler {
            counters: Arc::clone(&counters),
            log,
            monitor: Arc::clone(&monitor),
            purge_cause: None,
            last_writes: is_idempotent.then(inferred_acks::LastWrites::default),
            outcomes: Vec::new(),
        };
        let staging = Arc::new(Staging::default());
        let linger_thread = Arc::new(LingerThread::default());
        let poll_thread = PollThread {
            native: Arc::clone(&native),
            handler,
            close_signal: Arc::clone(&close_signal),
            staging: Arc::clone(&staging),
            linger_thread: Arc::clone(&linger_thread),
            rate: linger.map(|linger| ReportRate::new(linger, Instant::now())),
            stall,
            rewind,
            renewal: delivery_timeout.map(Renewal::new),
            recalled: RecalledTopics::default(),
            pauses: Pauses::default(),
        };
        let thread = spawn_detached("zms-producer", move || poll_thread.run())
            .map_err(|error| settings.unusable(&format!("cannot start the poll thread: {error}")))?;
        Ok(Self {
            cluster: admin_spec(&spec.cluster, &spec.properties),
            tokens: tokens.clone(),
            native: ArcSwapOption::new(Some(native)),
            closed: AtomicBool::new(false),
            counters,
            monitor,
            close_signal,
            staging,
            linger_thread,
            size_limit,
            first_seen: DashMap::new(),
            poll_thread: thread.id(),
        })
    }

    /// Returns the blocks that librdkafka has. Returns none once closing has begun.
    fn blocks(&self) -> Vec<Arc<dyn RecordBlock>> {
        self.native.load().as_ref().map_or_else(Vec::new, |native| native.blocks())
    }

    /// Refuses further records and tells the poll thread to close.
    fn begin_close(&self, timeout: Duration) {
        self.closed.store(true, Ordering::SeqCst);
        let native = self.native.swap(None);
        self.linger_thread.stop();
        self.close_signal.request(deadline(timeout));
        // The poll thread waits for this reference before it destroys the client.
        native.inspect(|native| native.interrupt());
    }

    /// Enqueues a valid block, or that `part` of it, and returns the refused records.
    fn enqueue(
        &self,
        topic: &TopicName,
        block: &Arc<dyn RecordBlock>,
        part: Option<&Part>,
    ) -> Vec<(usize, EngineError)> {
        // Records are counted first, for two reasons. Their reports may arrive before `produce` returns. And the count
        // precedes the check of `closed`, so a concurrent close either refuses them or waits for their reports.
        let count = part.map_or(block.records().len(), <[_]>::len);
        let in_flight = self.counters.outstanding.fetch_add(count, Ordering::SeqCst) + count;
        let refused: Vec<_> =
            match self.native.load().as_deref().filter(|_| !self.closed.load(Ordering::SeqCst)) {
                Some(native) => {
                    let cause = |record| native.client().context().partitioner_error(record);
                    let rejected = native.produce(topic, block, part).into_iter();
                    rejected
                        .map(|(record, code)| {
                            (record.index(), cause(record).unwrap_or_else(|| from_code(code)))
                        })
                        .collect()
                }
                None => (0..count).map(|at| (part.map_or(at, |part| part[at].0), closed())).collect(),
            };
        self.linger_thread.on_send(in_flight);
        if !refused.is_empty() {
            self.counters.outstanding.fetch_sub(refused.len(), Ordering::SeqCst);
        }
        refused
    }

    fn stage(&self, block: Arc<dyn StagedBlock>) -> bool {
        self.staging.add(block)
    }

    fn start_linger(&self) -> io::Result<()> {
        let Some(native) = &*self.native.load() else { return Ok(()) };
        self.linger_thread.start(Arc::downgrade(native), Arc::clone(&self.counters))
    }

    fn set_producer_expiration(&self, expiration: Duration) {
        if let Some(native) = &*self.native.load() {
            native.client().context().producer_expiration.get_or_init(|| expiration);
        }
    }

    fn withhold_recalled(&self) {
        if let Some(native) = &*self.native.load() {
            native.find_recalled();
        }
    }

    fn warm(&self, topic: &TopicName, timeout: Duration) -> Result<TopicInfo, EngineError> {
        let native = self.native.load_full().ok_or_else(closed)?;
        // The client's own thread polls for errors.
        let left = self.monitor.await_handshake(native.client(), timeout, || ());
        let found = left.and_then(|left| topic_info(native.client(), topic.as_str(), left));
        let found = found.map_err(|error| self.monitor.explain(error))?;
        found.inspect(|info| native.set_partition_count(topic, info.partitions)).ok_or_else(|| {
            let reason = format!("topic {topic} does not exist on cluster {}", self.cluster.name);
            failure(FailureKind::UnknownTopic, reason)
        })
    }

    fn connect_to_leaders(
        &self,
        topic: &TopicName,
        partitions: &[i32],
        timeout: Duration,
    ) -> Result<(), EngineError> {
        let native = self.native.load_full().ok_or_else(closed)?;

        // `ListOffsets` goes to each leader, which opens the connections.
        let (_, error) = known_log_ranges(native.client(), topic.as_str(), partitions, timeout)?;
        error.map_or(Ok(()), Err)
    }

    fn check_write_access(&self, topic: &TopicName, timeout: Duration) -> Result<(), EngineError> {
        if self.closed.load(Ordering::SeqCst) {
            return Err(closed());
        }
        if WriteAccess::default().is_granted(&self.cluster, &self.tokens, topic, timeout)? == Some(false) {
            let reason =
                format!("this producer lacks Write on topic {topic} on cluster {}", self.cluster.name);
            return Err(failure(FailureKind::Denied, reason));
        }
        // An idempotent producer fails fatally when the brokers refuse it a producer id.
        self.fatal().map_or(Ok(()), Err)
    }

    fn was_recreated(&self, topic: &TopicName, timeout: Duration) -> Result<bool, EngineError> {
        let native = self.native.load_full().ok_or_else(closed)?;
        let now = topic_metadata(native.client(), topic.as_str(), timeout)?;
        native.set_partition_count(topic, now.partitions);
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
            ffi::flush_slice(native.client(), timeout);
        }
    }

    fn fatal(&self) -> Option<EngineError> {
        let (code, text) = ffi::fatal_error(self.native.load().as_deref()?.client())?;
        Some(failure(FailureKind::Fatal, format!("{code}: {text}")))
    }

    /// Waits for the end of a close that has begun, and returns the number of records that it has purged.
    fn await_close(&self) -> usize {
        self.close_signal.wait();
        self.counters.purged.load(Ordering::SeqCst)
    }
}

impl Drop for KafkaProducer {
    fn drop(&mut self) {
        self.begin_close(DROP_GRACE);
    }
}

/// Replaces librdkafka's sticky partitioner, unless the application has configured it or another built-in partitioner.
fn enable_rotation(
    settings: &mut ClientSettings,
    linger: Duration,
    has_partitioner: bool,
) -> Option<BatchLimits> {
    let (records, bytes) = (settings.value("batch.num.messages")?, settings.value("batch.size")?);
    (settings.get(STICKY).is_none() && (has_partitioner || settings.has_default_partitioner())).then(|| {
        settings.put(STICKY, "0");
        BatchLimits { records, bytes, linger }
    })
}

fn closed() -> EngineError {
    failure(FailureKind::Purged, "the producer is closed")
}

/// Refuses an oversized record, and values that librdkafka would silently change: it takes timestamp 0 for "now" and a
/// negative partition for "any".
fn validate(records: &BlockRecords, size_limit: SizeLimit) -> Option<EngineError> {
    // Packed records are small and valid.
    let BlockRecords::One(message) = records else { return None };
    if !size_limit.allows(message) {
        let reason = format!("the message is larger than message.max.bytes ({})", size_limit.message);
        return Some(failure(FailureKind::TooLarge, reason));
    }
    if message.delay.is_set() {
        return Some(EngineError::no_delay_levels());
    }
    if let Some(timestamp) = message.timestamp_ms.filter(|it| *it <= 0) {
        return Some(failure(FailureKind::Rejected, format!("timestamp {timestamp} cannot be sent")));
    }
    if message.headers.len() > MAX_HEADERS {
        let reason = format!("the message has more than {MAX_HEADERS} headers, so no consumer could read it");
        return Some(failure(FailureKind::Rejected, reason));
    }
    // A reader with librdkafka gets the name as a C string.
    if let Some(header) = message.headers.iter().find(|header| header.name.contains('\0')) {
        let reason = format!("the header name {:?} contains a NUL character", header.name);
        return Some(failure(FailureKind::Rejected, reason));
    }
    let partition = message.partition.filter(|it| *it < 0)?;
    Some(failure(FailureKind::Rejected, format!("partition {partition} cannot exist")))
}
