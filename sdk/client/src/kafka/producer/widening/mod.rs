//! Shares out a producer's partitions among several librdkafka clients while its requests queue.
//!
//! librdkafka puts one partition into each request, and an idempotent client has five requests in flight on a
//! connection. One client therefore serves five partitions of a broker in a round trip. See
//! <https://github.com/confluentinc/librdkafka/issues/1700>.
//!
//! | File | Job |
//! |---|---|
//! | `pacing` | Decides the number of clients |
//! | `meter` | Feeds that decision from the brokers' threads |
//! | `manager` | Opens, prepares and closes the further clients, on a thread that exists only for them |
//! | `handover` | Moves partitions once their clients have none of the topic's records |
//! | `lockout` | Notices clients that cannot connect, as under a connection limit |
//! | `topic` | Sends each record to the client of its partition |
//!
//! The first client lives as long as the producer. It makes all requests other than sends, and gets the
//! records of every topic that has not been shared out.

mod handover;
mod lockout;
mod manager;
mod meter;
mod pacing;
mod topic;

use std::{
    collections::{HashMap, HashSet},
    fmt, io,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering},
    },
    thread::{self, Thread},
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use dashmap::DashMap;
use parking_lot::Mutex;
use zms_core::{metadata::name::TopicName, text::escaped};

use self::{
    manager::Manager,
    meter::Meter,
    pacing::Pacing,
    topic::{Release, WideTopic},
};
use super::{DROP_GRACE, KafkaProducer, STICKY, validate};
use crate::{
    engine::{
        Capabilities, Connections, EngineError, OpenError, Partitioner, ProducerClient, ProducerSpec,
        RecordBlock, StagedBlock, TopicInfo,
    },
    kafka::{
        admin::identity::IdentityCheck,
        config::ClientSettings,
        ffi::{BatchLimits, BuiltinPartitioner},
        tokens::TokenCache,
    },
    util::thread::spawn_detached,
};

/// The requests that an idempotent client has in flight on a connection.
const IDEMPOTENT_WINDOW: usize = 5;
/// Lets any test run with a fixed number of clients, or with `random`. A release build ignores it.
const TEST_VARIABLE: &str = "ZMS_TEST_CONNECTIONS";

/// A producer on one cluster, with one client or several.
pub(in crate::kafka) struct WideProducer(Arc<Shared>);

struct Shared {
    this: Weak<Self>,
    spec: ProducerSpec,
    tokens: TokenCache,
    partitioner: Option<Partitioner>,
    settings: Settings,
    producer_expiration: OnceLock<Duration>,
    first: Arc<KafkaProducer>,
    first_meter: Arc<Meter>,
    /// Begins with `first`. Only the manager changes this and `topics`.
    clients: ArcSwap<Vec<Arc<KafkaProducer>>>,
    topics: ArcSwap<HashMap<TopicName, Arc<WideTopic>>>,
    /// Whether a send to any other topic adds that to `new_topics`.
    is_wide: AtomicBool,
    new_topics: Mutex<HashSet<TopicName>>,
    partition_counts: DashMap<TopicName, Arc<AtomicI32>>,
    /// The records that the topics hold.
    held: AtomicUsize,
    pacing: Arc<Mutex<Pacing>>,
    adapts_linger: AtomicBool,
    is_random: AtomicBool,
    manager: Mutex<Option<Thread>>,
    is_closed: AtomicBool,
}

/// The effective properties that the clients share.
struct Settings {
    is_idempotent: bool,
    delivery_timeout: Duration,
    linger: Duration,
    /// The limits at which records without a key change their partition.
    keyless: BatchLimits,
    /// `None` if it ignores keys.
    partitioner: Option<BuiltinPartitioner>,
}

impl WideProducer {
    pub(in crate::kafka) fn open(
        spec: &ProducerSpec,
        tokens: &TokenCache,
        partitioner: Option<Partitioner>,
    ) -> Result<Self, OpenError> {
        let properties = ClientSettings::producer(spec)?;
        let settings = Settings::read(&properties);
        let window = properties.value("max.in.flight.requests.per.connection").unwrap_or(usize::MAX);
        let window = if settings.is_idempotent { window.min(IDEMPOTENT_WINDOW) } else { window };
        let pacing = Arc::new(Mutex::new(Pacing::new(window, settings.linger, Instant::now())));
        let meter = Meter::new(0, Arc::clone(&pacing));
        let identity = || IdentityCheck::begin(&spec.cluster, &spec.properties, tokens);
        let first = Arc::new(KafkaProducer::open(
            spec,
            tokens,
            partitioner.clone(),
            Arc::clone(&meter) as _,
            identity,
        )?);
        let shared = Arc::new_cyclic(|this| Shared {
            this: this.clone(),
            spec: spec.clone(),
            tokens: tokens.clone(),
            partitioner,
            settings,
            producer_expiration: OnceLock::new(),
            clients: ArcSwap::from_pointee(vec![Arc::clone(&first)]),
            first,
            first_meter: Arc::clone(&meter),
            topics: ArcSwap::default(),
            is_wide: AtomicBool::new(false),
            new_topics: Mutex::default(),
            partition_counts: DashMap::with_shard_amount(2),
            held: AtomicUsize::new(0),
            pacing,
            adapts_linger: AtomicBool::new(false),
            is_random: AtomicBool::new(false),
            manager: Mutex::new(None),
            is_closed: AtomicBool::new(false),
        });
        meter.attach(Arc::downgrade(&shared), &shared.first);
        let producer = Self(shared);
        if let Some(connections) = connections_for_tests() {
            producer.set_connections(connections);
        }
        Ok(producer)
    }

    /// Returns the blocks that have no report yet. A block appears once for each client that has a part of
    /// it.
    fn blocks(&self) -> Vec<Arc<dyn RecordBlock>> {
        // A held block moves to a client, so it is found in one place or in both.
        let held: Vec<_> = self.0.topics.load_full().values().flat_map(|topic| topic.held()).collect();
        self.0.clients.load_full().iter().flat_map(|client| client.blocks()).chain(held).collect()
    }

    /// Returns the clients, each of which is closing.
    fn begin_close(&self, timeout: Duration) -> Arc<Vec<Arc<KafkaProducer>>> {
        let shared = &*self.0;
        shared.is_closed.store(true, Ordering::SeqCst);
        shared.topics.load_full().values().for_each(|topic| topic.release(shared, Release::Send));
        let clients = shared.clients.load_full();
        clients.iter().for_each(|client| client.begin_close(timeout));
        shared.manager.lock().iter().for_each(Thread::unpark);
        clients
    }
}

impl ProducerClient for WideProducer {
    fn produce_block(&self, topic: &TopicName, block: &Arc<dyn RecordBlock>) -> Vec<(usize, EngineError)> {
        let shared = &*self.0;
        if let Some(error) = validate(block.records(), shared.first.size_limit) {
            return vec![(0, error)];
        }
        // The manager waits for this reference after it has added a topic.
        let topics = shared.topics.load();
        if let Some(topic) = topics.get(topic) {
            return topic.produce(shared, block);
        }
        if shared.is_wide.load(Ordering::Relaxed) && shared.new_topics.lock().insert(topic.clone()) {
            shared.wake_manager();
        }
        shared.first.enqueue(topic, block, None)
    }

    fn stage(&self, block: Arc<dyn StagedBlock>) -> bool {
        self.0.clients.load().iter().any(|client| client.stage(Arc::clone(&block)))
    }

    fn adapt_linger(&self) -> io::Result<()> {
        self.0.adapts_linger.store(true, Ordering::Relaxed);
        self.0.first.start_linger()
    }

    fn set_connections(&self, connections: Connections) {
        let shared = &*self.0;
        let connections = match connections {
            Connections::Adaptive => connections_for_tests().unwrap_or(connections),
            chosen => chosen,
        };
        match connections {
            Connections::Adaptive => shared.pacing.lock().adapt_width(),
            Connections::Fixed(count) => shared.pacing.lock().fix_width(count),
            Connections::Random => shared.pacing.lock().fix_width(pacing::LIMIT),
        }
        shared.is_random.store(connections == Connections::Random, Ordering::Relaxed);
        shared.is_wide.store(shared.pacing.lock().width() > 1, Ordering::Relaxed);
    }

    fn set_producer_expiration(&self, expiration: Duration) {
        self.0.producer_expiration.get_or_init(|| expiration);
        self.0.first.set_producer_expiration(expiration);
    }

    fn recall_blocks(&self, wanted: &dyn Fn(&dyn RecordBlock) -> bool) -> Vec<Arc<dyn RecordBlock>> {
        self.blocks().into_iter().filter(|block| wanted(&**block)).collect()
    }

    fn withhold_recalled(&self) {
        // This waits for a release that has not seen the recall. Later ones drop the recalled blocks.
        self.0.topics.load_full().values().for_each(|topic| drop(topic.held()));
        self.0.clients.load().iter().for_each(|client| client.withhold_recalled());
    }

    fn warm(&self, topic: &TopicName, timeout: Duration) -> Result<TopicInfo, EngineError> {
        self.0.first.warm(topic, timeout).inspect(|info| self.0.note_partitions(topic, info.partitions))
    }

    fn meet(&self, topic: &TopicName, timeout: Duration) {
        drop(self.check_leaders(topic, timeout));
    }

    fn check_leaders(&self, topic: &TopicName, timeout: Duration) -> Result<(), EngineError> {
        let partitions: Vec<_> = (0..self.warm(topic, timeout)?.partitions).collect();
        self.0.first.connect_to_leaders(topic, &partitions, timeout)
    }

    fn check_write_access(&self, topic: &TopicName, timeout: Duration) -> Result<(), EngineError> {
        self.0.first.check_write_access(topic, timeout)
    }

    fn was_recreated(&self, topic: &TopicName, timeout: Duration) -> Result<bool, EngineError> {
        self.0.first.was_recreated(topic, timeout)
    }

    fn outstanding(&self) -> usize {
        let held = self.0.held.load(Ordering::SeqCst);
        held + self.0.clients.load().iter().map(|client| client.outstanding()).sum::<usize>()
    }

    fn hurry(&self, timeout: Duration) {
        let clients = self.0.clients.load_full();
        let slice = timeout / u32::try_from(clients.len()).unwrap_or(u32::MAX);
        clients.iter().for_each(|client| client.hurry(slice));
    }

    fn fatal(&self) -> Option<EngineError> {
        self.0.clients.load().iter().find_map(|client| client.fatal())
    }

    fn close(&self, timeout: Duration) -> usize {
        let clients = self.begin_close(timeout);
        // Completions on two poll threads may call this, and must not wait for each other.
        if clients.iter().any(|client| client.poll_thread == thread::current().id()) {
            return self.outstanding();
        }
        clients.iter().map(|client| client.await_close()).sum()
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    fn ping(&self, topic: &TopicName, timeout: Duration) -> Result<(), EngineError> {
        self.warm(topic, timeout).map(drop)
    }
}

impl Drop for WideProducer {
    fn drop(&mut self) {
        self.begin_close(DROP_GRACE);
    }
}

impl fmt::Debug for WideProducer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaProducer")
            .field("cluster", &self.0.spec.cluster.name)
            .field("clients", &self.0.clients.load().len())
            .field("outstanding", &self.outstanding())
            .finish_non_exhaustive()
    }
}

impl Shared {
    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    /// Notes a partition count that the first client has received.
    fn note_partitions(&self, topic: &TopicName, count: i32) {
        self.partition_counts.entry(topic.clone()).or_default().fetch_max(count, Ordering::SeqCst);
    }

    /// Starts the manager's thread if it is not running.
    fn wake_manager(&self) {
        let mut manager = self.manager.lock();
        if let Some(thread) = &*manager {
            thread.unpark();
        } else if let Some(shared) = self.this.upgrade().filter(|_| !self.is_closed()) {
            let started = spawn_detached("zms-widen", move || Manager::new(shared).run());
            let cluster = &self.spec.cluster.name;
            match started {
                Ok(thread) => *manager = Some(thread),
                Err(error) => {
                    tracing::warn!(%cluster, error = %escaped(&error),
                        "cannot start a thread for further connections");
                }
            }
        }
    }
}

impl Settings {
    /// A value that librdkafka refuses is of no concern, because no client opens with it.
    fn read(properties: &ClientSettings) -> Self {
        let time = |name| {
            properties
                .value(name)
                .and_then(|ms: f64| Duration::try_from_secs_f64(ms / 1e3).ok())
                .unwrap_or_default()
        };
        Self {
            is_idempotent: properties.value("enable.idempotence") == Some(true),
            delivery_timeout: Some(time("message.timeout.ms"))
                .filter(|timeout| !timeout.is_zero())
                .unwrap_or(Duration::MAX),
            linger: time("linger.ms"),
            keyless: if properties.get(STICKY).is_some() {
                BatchLimits { records: usize::MAX, bytes: usize::MAX, linger: time(STICKY) }
            } else {
                BatchLimits {
                    records: properties.value("batch.num.messages").unwrap_or_default(),
                    bytes: properties.value("batch.size").unwrap_or_default(),
                    linger: time("linger.ms"),
                }
            },
            partitioner: properties.get("partitioner").and_then(BuiltinPartitioner::named),
        }
    }
}

fn connections_for_tests() -> Option<Connections> {
    let value =
        cfg!(all(debug_assertions, feature = "testing")).then(|| std::env::var(TEST_VARIABLE).ok())??;
    Some(value.parse().map_or(Connections::Random, Connections::Fixed))
}
