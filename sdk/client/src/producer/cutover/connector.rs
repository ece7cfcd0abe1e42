//! Opens the client for a route, and validates it so that a registry edit cannot cost a topic its working client.

use std::{
    collections::BTreeMap,
    mem,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use parking_lot::Mutex;
use zms_core::{
    metadata::{ClusterSpec, name::ClusterName, property::drop_refused},
    routing::route::TopicRoute,
    text::escaped,
};

use super::batch_limit::BatchLimit;
use crate::{
    engine::{FailureKind, ProducerSpec},
    producer::{
        clients::{ClientKey, ClientLease, LeaseError},
        options::{ClientLimits, EffectiveConfig, PARTITIONER, ProducerConfigError, check_supported},
        pipeline::{ActiveRoute, ClientBinding, ProducerShared, TopicPipeline},
    },
};

/// Opens the clients of one topic.
pub(crate) struct Connector {
    pipeline: Arc<TopicPipeline>,
    /// How often the topic was found deleted and created again.
    generation: AtomicUsize,
    /// Set while the topic uses its previous settings instead of those in the registry.
    rejection: Mutex<Option<ClientRejection>>,
    batch_limit: Mutex<Option<BatchLimit>>,
}

/// The reason why a topic cannot use the client that its route describes.
#[derive(Clone)]
pub(super) struct ClientRejection {
    pub(super) reason: String,
    /// The client, if it opened but could not fetch the topic's metadata. It stays open for the next probe.
    candidate: Option<Arc<ClientLease>>,
}

impl ClientRejection {
    fn unopened(error: &impl ToString) -> Self {
        Self { reason: error.to_string(), candidate: None }
    }
}

impl Connector {
    pub(super) fn new(pipeline: Arc<TopicPipeline>) -> Self {
        Self {
            pipeline,
            generation: AtomicUsize::new(0),
            rejection: Mutex::default(),
            batch_limit: Mutex::default(),
        }
    }

    /// Opens the client for a route, and probes it if it would replace other settings for the same cluster. Returns
    /// `None` if the handle is closed.
    pub(super) async fn connect(
        &self,
        route: &Arc<TopicRoute>,
    ) -> Result<Option<ActiveRoute>, ClientRejection> {
        let config = self.config_for(route).map_err(|error| ClientRejection::unopened(&error))?;
        let key = self.key(route.cluster.clone(), config.properties, config.limits);
        let is_edit = self
            .active_on(&route.cluster)
            .is_some_and(|active| active.route != *route && !active.binding.lease.key().same_settings(&key));
        let lease = match self.lease(key).await {
            Ok(lease) => lease,
            Err(LeaseError::Closed) => return Ok(None),
            Err(error) => return Err(ClientRejection::unopened(&error)),
        };
        if is_edit {
            let is_same =
                |known: &ClientRejection| known.candidate.as_ref().is_some_and(|it| it.same_client(&lease));
            let known = self.rejection.lock().clone().filter(is_same);
            if let Some(known) = known {
                return Err(known);
            }
            if let Err(reason) = self.probe(&lease).await {
                return Err(ClientRejection { reason, candidate: Some(Arc::new(lease)) });
            }
        }
        Ok(Some(ActiveRoute::new(&self.pipeline, route.clone(), config.limits, self.bind(lease))))
    }

    /// Returns the route in use if it leads to `cluster`, with a new client if the old one has failed.
    pub(super) async fn reconnect(&self, cluster: &ClusterSpec) -> Option<ActiveRoute> {
        let active = self.active_on(cluster)?;
        let ClientKey { cluster, properties, .. } = active.binding.lease.key().clone();
        let binding = match self.lease(self.key(cluster, properties, active.limits)).await {
            Ok(lease) => self.bind(lease),
            Err(_) if active.binding.lease.has_failed() => return None,
            Err(_) => active.binding.clone(),
        };
        Some(ActiveRoute::new(&self.pipeline, active.route.clone(), active.limits, binding))
    }

    /// Opens a client for the target of the migration in `route`, and checks that it can write to the topic.
    pub(super) async fn connect_target(
        &self,
        route: &TopicRoute,
        target: Arc<ClusterSpec>,
    ) -> Result<ClientLease, String> {
        let shared = &self.pipeline.shared;
        // In strict mode, the ACL fence or seal of an earlier migration denies all writes until the cutover.
        let fence = route.moving.as_ref().and_then(|moving| moving.record.value.write_fence(&target.name));
        let is_fenced = fence.is_some_and(|fence| fence.acl.is_some() || fence.seal.is_some());
        let is_forced = !route.keeps_order();
        let route = TopicRoute { cluster: target, ..route.clone() };
        let config = self.config_for(&route).map_err(|error| error.to_string())?;
        let key = self.key(route.cluster, config.properties, config.limits);
        let lease = self.lease(key).await.map_err(|error| error.to_string())?;
        self.pipeline.fetch_metadata(&lease).await.map_err(|error| error.reason)?;
        if is_forced {
            // The migration does not wait for the result, and the first sends would queue behind the requests.
            return Ok(lease);
        }
        let (client, topic) = (lease.client().clone(), self.pipeline.name.clone());
        let timeout = shared.config.options.metadata_timeout;
        let access = shared.runtime.spawn_blocking(move || {
            client.meet(&topic, timeout);
            if is_fenced { Ok(()) } else { client.check_write_access(&topic, timeout) }
        });
        // A panic in these optional steps must not hold up the migration.
        access.await.unwrap_or(Ok(())).map_err(|error| error.reason)?;
        Ok(lease)
    }

    /// Returns the settings of the client that `route` would need on another cluster.
    pub(crate) fn spec_on(
        &self,
        route: &TopicRoute,
        cluster: Arc<ClusterSpec>,
    ) -> Result<ProducerSpec, String> {
        let route = TopicRoute { cluster, ..route.clone() };
        let config = self.config_for(&route).map_err(|error| error.to_string())?;
        Ok(self.pipeline.shared.clients.spec(&self.key(route.cluster, config.properties, config.limits)))
    }

    /// Probes a rejected client again, and lifts the rejection if it works now. Call this without the cutover's lock: a
    /// migration must not wait for a probe that times out.
    pub(super) async fn probe_rejected(&self) {
        let candidate = self.rejection.lock().as_ref().and_then(|rejection| rejection.candidate.clone());
        if let Some(candidate) = candidate
            && self.probe(&candidate).await.is_ok()
        {
            self.replace_rejection(None);
        }
    }

    pub(super) fn replace_rejection(&self, rejection: Option<ClientRejection>) -> Option<ClientRejection> {
        mem::replace(&mut self.rejection.lock(), rejection)
    }

    /// Returns why the topic keeps its previous settings, if it does.
    pub(crate) fn rejection_reason(&self) -> Option<String> {
        self.rejection.lock().as_ref().map(|rejection| rejection.reason.clone())
    }

    /// Gives the topic's next client smaller batches than the `rejected` one. Returns `false` if that has to
    /// wait until the registry rules out a write fence.
    pub(super) fn shrink_batches(
        &self,
        cluster: &ClusterName,
        rejected: usize,
        is_route_current: bool,
    ) -> bool {
        let mut limit = self.batch_limit.lock();
        let lower = BatchLimit::below(limit.as_ref(), cluster, rejected);
        let shrinks = is_route_current || lower.is_plausible();
        if shrinks {
            tracing::info!(topic = %self.pipeline.name, %cluster, bytes = lower.bytes, "lowering the batch size to fit the topic's max.message.bytes");
            *limit = Some(lower);
        }
        shrinks
    }

    /// Returns `true` whenever it is time to try the configured batch size again.
    pub(crate) fn take_batch_limit_expiry(&self) -> bool {
        self.batch_limit.lock().as_mut().is_some_and(BatchLimit::take_expiry)
    }

    pub(super) fn remove_batch_limit(&self) {
        *self.batch_limit.lock() = None;
    }

    /// Makes every client that the topic has used so far stale.
    pub(crate) fn mark_recreated(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns whether the topic was created again since it started to use this client.
    pub(crate) fn is_stale(&self, binding: &ClientBinding) -> bool {
        binding.lease.key().generation != self.generation.load(Ordering::Acquire)
    }

    /// Returns the client configuration for a route, without those of the topic's overrides that cannot work.
    ///
    /// An edit that brings such an override to a running producer is an error instead, so that the producer keeps its
    /// client. An invalid partitioner is always an error, because any other one would move keys.
    fn config_for(&self, route: &TopicRoute) -> Result<EffectiveConfig, ProducerConfigError> {
        let (topic, ProducerShared { config, clients, pool, .. }) =
            (&self.pipeline.name, &*self.pipeline.shared);
        let apply = |overrides: &BTreeMap<String, String>, on_unknown: &dyn Fn(&str)| {
            check_supported(overrides, &*clients.engine, on_unknown)?;
            let requested = config.options.requested.with_overrides(overrides, |_| ())?;
            requested.resolve(&route.cluster.properties, pool.max_request_size())
        };
        let complete = apply(&route.producer, &|name| {
            tracing::warn!(%topic, name, "ignoring an unknown producer setting in the registry");
        });
        let is_edit = self.pipeline.active().as_ref().is_some_and(|active| {
            active.route.cluster.same_client(&route.cluster) && active.route.producer != route.producer
        });
        if complete.is_ok() || is_edit {
            return complete;
        }
        let mut overrides = route.producer.clone();
        let invalid = drop_refused(&mut overrides, |subset| apply(subset, &|_| ()).map(drop));
        overrides.extend(route.producer.get(PARTITIONER).map(|name| (PARTITIONER.to_owned(), name.clone())));
        let config = apply(&overrides, &|_| ())?;
        for dropped in invalid {
            tracing::warn!(%topic, dropped = %escaped(&dropped),
                "ignoring an invalid producer setting in the registry");
        }
        Ok(config)
    }

    fn key(
        &self,
        cluster: Arc<ClusterSpec>,
        mut properties: Vec<(String, String)>,
        limits: ClientLimits,
    ) -> ClientKey {
        if let Some(limit) = &*self.batch_limit.lock() {
            limit.apply(&cluster.name, &mut properties);
        }
        let partitioner = self.pipeline.shared.config.options.partitioners.get(&self.pipeline.name).cloned();
        let generation = self.generation.load(Ordering::Acquire);
        ClientKey { cluster, properties, adapts_linger: limits.adapts_linger, generation, partitioner }
    }

    async fn lease(&self, key: ClientKey) -> Result<ClientLease, LeaseError> {
        self.pipeline.shared.clients.lease(key, &self.pipeline.name).await
    }

    /// Returns the current binding if it is on the same client, or else a new one.
    fn bind(&self, lease: ClientLease) -> Arc<ClientBinding> {
        let current = self.pipeline.binding().filter(|binding| binding.lease.same_client(&lease));
        current.unwrap_or_else(|| Arc::new(ClientBinding::new(&self.pipeline, lease)))
    }

    async fn probe(&self, lease: &ClientLease) -> Result<(), String> {
        if self.pipeline.skips_warm_up(lease) && lease.responded_recently() {
            return Ok(());
        }
        match self.pipeline.fetch_metadata(lease).await {
            Ok(()) => Ok(()),
            // The probe timed out in the queue behind those of other topics.
            Err(error) if error.kind == FailureKind::QueueFull && lease.responded_recently() => Ok(()),
            Err(error) => Err(format!(
                "a client with the new settings cannot fetch the topic's metadata ({error}); check the bootstrap servers and credentials of cluster {}",
                lease.cluster()
            )),
        }
    }

    /// Returns the route in use, if it leads to this cluster. The name counts as reassigned to another cluster only if
    /// both the address and the Kafka cluster id have changed: either alone may be a typing error.
    fn active_on(&self, cluster: &ClusterSpec) -> Option<Arc<ActiveRoute>> {
        self.pipeline.active_owned().filter(|active| {
            let current = &active.route.cluster;
            let ids = current.kafka_id.as_ref().zip(cluster.kafka_id.as_ref());
            let is_reassigned =
                current.bootstrap != cluster.bootstrap && ids.is_some_and(|(old, new)| old != new);
            current.name == cluster.name && !is_reassigned
        })
    }
}
