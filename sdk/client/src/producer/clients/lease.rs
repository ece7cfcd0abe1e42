//! A cached client, and the lease by which a topic keeps it open.

use std::{
    hash::{Hash, Hasher},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::{OnceCell, Semaphore},
    time::Instant,
};
use zms_core::metadata::{
    ClusterSpec,
    name::{ClusterName, TopicName},
};

use super::early_flush::{FlushDemand, FlushGuard};
use crate::{
    engine::{EngineError, FailureKind, Partitioner, ProducerClient, TopicInfo},
    producer::status::ClientMeter,
};

/// How long a metadata response counts as proof that the settings of a client work.
const RECENT: Duration = Duration::from_secs(10);
/// Concurrent metadata requests of all clients with the same key. Each blocks a thread, and a thousand topics on an
/// unresponsive cluster must not take the threads that other clusters need.
const MAX_METADATA_REQUESTS: usize = 4;
/// A service is unlikely to send to all topics soon if a client has more than this many.
pub(crate) const MANY_TOPICS: usize = 100;

/// Topics with equal keys can share a client. Has no `Debug`, because the properties may contain a password.
#[derive(Clone)]
pub(crate) struct ClientKey {
    pub(crate) cluster: Arc<ClusterSpec>,
    pub(crate) properties: Vec<(String, String)>,
    pub(crate) adapts_linger: bool,
    /// Gives a topic that was created again a client that has not seen it before.
    pub(crate) generation: usize,
    /// A partitioner applies to a whole client, so its topic gets its own.
    pub(crate) partitioner: Option<Partitioner>,
}

impl ClientKey {
    pub(crate) fn same_settings(&self, other: &Self) -> bool {
        self.cluster.same_client(&other.cluster)
            && self.properties == other.properties
            && self.adapts_linger == other.adapts_linger
    }

    pub(crate) fn compresses(&self) -> bool {
        let own = self.properties.iter().map(|(name, value)| (name, value));
        own.chain(&self.cluster.properties).any(|(name, value)| {
            matches!(&**name, "compression.type" | "compression.codec") && value != "none"
        })
    }
}

impl PartialEq for ClientKey {
    fn eq(&self, other: &Self) -> bool {
        self.same_settings(other)
            && self.generation == other.generation
            && self.partitioner == other.partitioner
    }
}

impl Eq for ClientKey {}

impl Hash for ClientKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.cluster.name, &self.cluster.bootstrap, &self.properties).hash(state);
    }
}

/// Identifies a client for as long as it is cached or leased.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct ClientId(usize);

/// The metadata requests of all clients with the same key.
pub(super) struct MetadataRequests {
    permits: Arc<Semaphore>,
    last_response: Mutex<Option<Instant>>,
}

impl Default for MetadataRequests {
    fn default() -> Self {
        Self { permits: Arc::new(Semaphore::new(MAX_METADATA_REQUESTS)), last_response: Mutex::new(None) }
    }
}

/// An entry of the client cache. It exists before its client is opened.
pub(super) struct CachedClient {
    pub(super) key: ClientKey,
    pub(super) client: OnceCell<Arc<dyn ProducerClient>>,
    /// Rises only under the cache's lock, so that a client that is about to be closed is never leased.
    pub(super) leases: AtomicUsize,
    pub(super) is_retired: AtomicBool,
    pub(super) flush: FlushDemand,
    pub(super) meter: ClientMeter,
    is_marked_failed: AtomicBool,
    has_recalled_records: AtomicBool,
    last_released: Mutex<Option<Instant>>,
    metadata: Arc<MetadataRequests>,
}

impl CachedClient {
    pub(super) fn new(key: ClientKey, metadata: Arc<MetadataRequests>) -> Arc<Self> {
        Arc::new(Self {
            key,
            client: OnceCell::new(),
            leases: AtomicUsize::new(0),
            is_retired: AtomicBool::new(false),
            flush: FlushDemand::default(),
            meter: ClientMeter::default(),
            is_marked_failed: AtomicBool::new(false),
            has_recalled_records: AtomicBool::new(false),
            last_released: Mutex::new(None),
            metadata,
        })
    }

    pub(super) fn id(self: &Arc<Self>) -> ClientId {
        ClientId(Arc::as_ptr(self).addr())
    }

    pub(super) fn in_flight(&self) -> usize {
        self.client.get().map_or(0, |client| client.outstanding())
    }

    pub(super) fn has_failed(&self) -> bool {
        self.is_marked_failed.load(Ordering::Acquire)
            || self.client.get().is_some_and(|client| client.fatal().is_some())
    }

    /// Returns whether the client would send nothing but duplicates. Every record that was not recalled holds a lease.
    pub(super) fn has_only_recalled_records(&self) -> bool {
        self.leases.load(Ordering::Acquire) == 0
            && self.has_recalled_records.load(Ordering::Acquire)
            && self.in_flight() > 0
    }

    /// Returns the time since the last lease ended, or `None` if the client is leased or has records in flight.
    pub(super) fn idle_for(&self, now: Instant) -> Option<Duration> {
        if self.leases.load(Ordering::Acquire) > 0 || self.in_flight() > 0 {
            return None;
        }
        self.last_released.lock().map(|since| now.saturating_duration_since(since))
    }
}

/// Counts as one lease of an entry, whose client may still be opening.
pub(super) struct LeasedEntry(pub(super) Arc<CachedClient>);

impl LeasedEntry {
    /// Must be called under the cache's lock.
    pub(super) fn new(entry: &Arc<CachedClient>) -> Self {
        entry.leases.fetch_add(1, Ordering::AcqRel);
        Self(entry.clone())
    }
}

impl Drop for LeasedEntry {
    fn drop(&mut self) {
        *self.0.last_released.lock() = Some(Instant::now());
        self.0.leases.fetch_sub(1, Ordering::AcqRel);
    }
}

/// An open client. The cache does not close it as idle while it is leased.
pub(crate) struct ClientLease {
    pub(super) entry: LeasedEntry,
    pub(super) client: Arc<dyn ProducerClient>,
}

impl ClientLease {
    pub(crate) fn client(&self) -> &Arc<dyn ProducerClient> {
        &self.client
    }

    pub(crate) fn key(&self) -> &ClientKey {
        &self.entry.0.key
    }

    pub(crate) fn cluster(&self) -> &ClusterName {
        &self.key().cluster.name
    }

    pub(crate) fn meter(&self) -> &ClientMeter {
        &self.entry.0.meter
    }

    pub(crate) fn id(&self) -> ClientId {
        self.entry.0.id()
    }

    pub(crate) fn same_client(&self, other: &Self) -> bool {
        self.id() == other.id()
    }

    pub(crate) fn has_many_topics(&self) -> bool {
        self.entry.0.leases.load(Ordering::Relaxed) > MANY_TOPICS
    }

    /// Has the client fetch a topic's metadata. Takes up to twice `timeout`, including the wait for its turn.
    pub(crate) async fn fetch_metadata(
        &self,
        topic: &TopicName,
        timeout: Duration,
        runtime: &Handle,
    ) -> Result<TopicInfo, EngineError> {
        let (client, topic) = (self.client.clone(), topic.clone());
        let fetch = async move {
            let permit = self.entry.0.metadata.permits.clone().acquire_owned().await;
            let request = runtime.spawn_blocking(move || {
                let _permit = permit;
                client.warm(&topic, timeout)
            });
            request.await
        };
        match tokio::time::timeout(timeout * 2, fetch).await {
            Ok(Ok(response)) => {
                response.inspect(|_| *self.entry.0.metadata.last_response.lock() = Some(Instant::now()))
            }
            Ok(Err(error)) => Err(EngineError { kind: FailureKind::Other, reason: error.to_string() }),
            Err(_) => Err(EngineError {
                kind: FailureKind::QueueFull,
                reason: "the metadata request timed out".to_owned(),
            }),
        }
    }

    /// Returns whether any client with this key has recently had a metadata response.
    pub(crate) fn responded_recently(&self) -> bool {
        self.entry.0.metadata.last_response.lock().is_some_and(|at| at.elapsed() < RECENT)
    }

    /// Makes the client send without lingering until the guard is dropped.
    pub(crate) fn flush_early(&self, runtime: &Handle) -> FlushGuard {
        FlushGuard::new(self.entry.0.clone(), runtime)
    }

    /// Marks the client as unusable for all of its topics.
    pub(crate) fn mark_failed(&self) {
        self.entry.0.is_marked_failed.store(true, Ordering::Release);
    }

    /// Makes the cache close the client as soon as no topic uses it.
    pub(crate) fn mark_recalled(&self) {
        self.entry.0.has_recalled_records.store(true, Ordering::Release);
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.entry.0.is_marked_failed.load(Ordering::Acquire)
    }
}
