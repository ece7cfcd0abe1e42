//! Opens each client once, and closes it when it is idle or has failed.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use dashmap::DashMap;
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    time::{Instant, timeout_at},
};
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    routing::resolve::PRODUCER_EXPIRATION_PROPERTY,
    text::escaped,
};

use super::{
    early_flush::FlushGuard,
    group::ClientGroup,
    lease::{CachedClient, ClientId, ClientKey, ClientLease, LeasedEntry},
};
use crate::{
    engine::{Connections, Engine, OpenError, ProducerClient, ProducerSpec},
    producer::{
        options::{ACKS, LINGER, ProducerOptions},
        status::{ClientStats, Counters, WaitTimes},
    },
};

/// The timeout for closing a client in the background.
const BACKGROUND_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client may overrun the deadline of a close before the close stops waiting for it.
pub(crate) const CLOSE_GRACE: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(crate) enum LeaseError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error("the client of cluster {cluster} could not be opened: {reason}")]
    Crashed { cluster: ClusterName, reason: String },
    #[error("the handle is closed")]
    Closed,
}

pub(crate) struct ClientCache {
    pub(crate) engine: Arc<dyn Engine>,
    client_id: String,
    topics_per_client: usize,
    connections: Connections,
    groups: DashMap<ClientKey, ClientGroup>,
    is_closed: AtomicBool,
    /// The clients that [`close`](Self::close) is closing.
    closing: Mutex<Vec<Arc<dyn ProducerClient>>>,
    counters: Arc<Counters>,
    runtime: Handle,
}

impl ClientCache {
    pub(crate) fn new(engine: Arc<dyn Engine>, options: &ProducerOptions, counters: Arc<Counters>) -> Self {
        Self {
            engine,
            client_id: options.client_id.clone().unwrap_or_default(),
            topics_per_client: options.topics_per_client,
            connections: options.connections.map_or(Connections::Adaptive, Connections::Fixed),
            groups: DashMap::new(),
            is_closed: AtomicBool::new(false),
            closing: Mutex::default(),
            counters,
            runtime: Handle::current(),
        }
    }

    /// Leases a topic's client for `key`, opening it on a blocking thread on first use.
    ///
    /// If the future is dropped, the next caller opens the client.
    pub(crate) async fn lease(&self, key: ClientKey, topic: &TopicName) -> Result<ClientLease, LeaseError> {
        let entry = {
            let mut group = self.groups.entry(key.clone()).or_default();
            LeasedEntry::new(group.assign(&key, topic, self.topics_per_client))
        };
        let client = entry.0.client.get_or_try_init(|| self.open(&entry.0.key)).await?.clone();
        if self.is_closed.load(Ordering::SeqCst) {
            // The cache was closed while this client was being opened.
            self.spawn_close(&entry.0, Duration::ZERO);
            return Err(LeaseError::Closed);
        }
        Ok(ClientLease { entry, client })
    }

    pub(crate) fn spec(&self, key: &ClientKey) -> ProducerSpec {
        ProducerSpec {
            cluster: key.cluster.clone(),
            client_id: self.client_id.clone(),
            properties: key.properties.clone(),
        }
    }

    async fn open(&self, key: &ClientKey) -> Result<Arc<dyn ProducerClient>, LeaseError> {
        if self.is_closed.load(Ordering::SeqCst) {
            return Err(LeaseError::Closed);
        }
        let engine = self.engine.clone();
        let spec = self.spec(key);
        let partitioner = key.partitioner.clone();
        let adapts_linger = key.adapts_linger;
        let connections = self.connections;
        let open = move || -> Result<_, OpenError> {
            let client = match partitioner {
                Some(partitioner) => engine.open_producer_with_partitioner(&spec, partitioner)?,
                None => engine.open_producer(&spec)?,
            };
            if let Some(ms) = spec.cluster.properties.get(PRODUCER_EXPIRATION_PROPERTY) {
                client.set_producer_expiration(Duration::from_millis(ms.parse().unwrap_or(0)));
            }
            client.set_connections(connections);
            if adapts_linger && let Err(error) = client.adapt_linger() {
                let cluster = &spec.cluster.name;
                tracing::warn!(%cluster, error = %escaped(&error),
                    "cannot start a thread, so every message waits for linger.ms");
            }
            Ok(client)
        };
        let opened = self.runtime.spawn_blocking(open).await;
        let client = opened.map_err(|error| LeaseError::Crashed {
            cluster: key.cluster.name.clone(),
            reason: error.to_string(),
        })??;
        self.counters.clients_now.fetch_add(1, Ordering::Relaxed);
        Ok(client)
    }

    /// Removes the failed clients and closes them in the background. Returns whether there were any.
    pub(crate) fn evict_failed(&self) -> bool {
        let failed = self.remove_where(CachedClient::has_failed);
        for entry in &failed {
            self.counters.replaced_clients.increment();
            let error = entry.client.get().and_then(|client| client.fatal());
            let reason =
                error.map_or_else(|| "the client rejected a record".to_owned(), |error| error.reason);
            tracing::error!(cluster = %entry.key.cluster.name, reason = %escaped(&reason),
                "replacing a producer client after a fatal error");
            self.spawn_close(entry, Duration::ZERO);
        }
        !failed.is_empty()
    }

    /// Closes, in the background, the clients that have been unused for `timeout`.
    pub(crate) fn close_idle(&self, timeout: Duration) {
        let now = Instant::now();
        for entry in self.remove_where(|entry| entry.idle_for(now) >= Some(timeout)) {
            tracing::debug!(cluster = %entry.key.cluster.name, "closing an idle producer client");
            self.spawn_close(&entry, BACKGROUND_CLOSE_TIMEOUT);
        }
    }

    /// Closes the unused clients that still queue recalled records. An engine that cannot withhold them would
    /// deliver them when their cluster returns.
    pub(crate) fn discard_recalled(&self) {
        for entry in self.remove_where(CachedClient::has_only_recalled_records) {
            tracing::debug!(cluster = %entry.key.cluster.name, "closing a producer client whose messages were resent");
            self.spawn_close(&entry, Duration::ZERO);
        }
    }

    /// Closes all clients in parallel, and opens none from now on.
    ///
    /// `deadline` is read only after [`shorten_close`](Self::shorten_close) can see the clients, so that no earlier
    /// deadline is missed.
    pub(crate) async fn close(&self, deadline: impl Fn() -> Instant) {
        self.is_closed.store(true, Ordering::SeqCst);
        let clients = {
            let mut closing = self.closing.lock();
            closing.extend(self.remove_where(|_| true).iter().filter_map(|entry| self.retire(entry)));
            closing.clone()
        };
        let timeout = deadline().saturating_duration_since(Instant::now());
        let close =
            |client: Arc<dyn ProducerClient>| tokio::task::spawn_blocking(move || client.close(timeout));
        for closing in clients.into_iter().map(close).collect::<Vec<_>>() {
            match timeout_at(deadline() + CLOSE_GRACE, closing).await {
                Ok(Ok(_purged)) => {}
                Ok(Err(error)) => {
                    tracing::error!(error = %escaped(&error), "closing a producer client failed");
                }
                Err(_) => {
                    tracing::error!("a producer client overran its deadline and closes in the background");
                }
            }
        }
    }

    /// Gives a close that is in progress a shorter timeout.
    pub(crate) fn shorten_close(&self, timeout: Duration) {
        let clients = self.closing.lock().clone();
        for client in clients {
            tokio::task::spawn_blocking(move || client.close(timeout));
        }
    }

    /// Closes all clients without waiting, and opens none from now on.
    pub(crate) fn close_in_background(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        for entry in self.remove_where(|_| true) {
            self.spawn_close(&entry, BACKGROUND_CLOSE_TIMEOUT);
        }
    }

    /// Makes the clients of one cluster, or of all, send without lingering until the guards are dropped.
    pub(crate) fn flush_early(&self, cluster: Option<&ClusterName>) -> Vec<FlushGuard> {
        let open = self.open_clients().into_iter();
        open.filter(|entry| cluster.is_none_or(|name| entry.key.cluster.name == *name))
            .map(|entry| FlushGuard::new(entry, &self.runtime))
            .collect()
    }

    /// Describes the open clients, ordered by cluster. `silence` is how long each has gone without a delivery report.
    pub(crate) fn stats(&self, silence: &HashMap<ClientId, Duration>) -> Vec<ClientStats> {
        let mut open = self.open_clients();
        open.sort_by(|a, b| a.key.cluster.name.cmp(&b.key.cluster.name));
        let describe = |entry: &Arc<CachedClient>| {
            let property = |name| {
                entry.key.properties.iter().find(|(key, _)| key == name).map(|(_, value)| value.clone())
            };
            let silent_for = silence.get(&entry.id()).copied().unwrap_or_default();
            ClientStats {
                cluster: entry.key.cluster.name.clone(),
                acks: property(ACKS),
                linger_ms: property(LINGER),
                topics: entry.leases.load(Ordering::Relaxed),
                reports: WaitTimes::new(&entry.meter.reports, entry.in_flight()),
                silent_for,
                longest_stall: entry.meter.longest_stall().max(silent_for),
            }
        };
        open.iter().map(describe).collect()
    }

    /// Returns a copy, so that the map is not locked while the clients are queried.
    fn open_clients(&self) -> Vec<Arc<CachedClient>> {
        let mut open = Vec::new();
        for group in &self.groups {
            open.extend(group.clients().filter(|entry| entry.client.initialized()).cloned());
        }
        open
    }

    fn spawn_close(&self, entry: &CachedClient, timeout: Duration) {
        if let Some(client) = self.retire(entry) {
            self.runtime.spawn_blocking(move || client.close(timeout));
        }
    }

    /// Returns the entry's client for closing: only to the first caller, and only if it was ever opened.
    fn retire(&self, entry: &CachedClient) -> Option<Arc<dyn ProducerClient>> {
        let client = entry.client.get()?.clone();
        if entry.is_retired.swap(true, Ordering::AcqRel) {
            return None;
        }
        self.counters.clients_now.fetch_sub(1, Ordering::Relaxed);
        Some(client)
    }

    fn remove_where(&self, matches: impl Fn(&CachedClient) -> bool) -> Vec<Arc<CachedClient>> {
        let mut removed = Vec::new();
        self.groups.retain(|_, group| {
            removed.extend(group.remove_where(&matches));
            !group.is_empty()
        });
        removed
    }
}
