//! Validates a replacement client, so that a registry edit cannot cost a topic its working client.

use std::sync::{Arc, MutexGuard, PoisonError, atomic::Ordering};

use zms_core::{metadata::ClusterSpec, routing::route::TopicRoute};

use crate::engine::FailureKind;
use crate::producer::{
    clients::cache::{ClientKey, ClientLease, LeaseError},
    pipeline::topic::{ActiveRoute, Topic},
};

/// Why a topic cannot use the client that its route describes.
#[derive(Clone)]
pub(crate) struct RejectedClient {
    pub(crate) reason: String,
    /// The client, if it opened but could not fetch the topic's metadata. It stays open for the next probe.
    candidate: Option<Arc<ClientLease>>,
}

impl RejectedClient {
    fn unopened(reason: String) -> Self {
        Self { reason, candidate: None }
    }
}

impl Topic {
    /// Opens the client for a route, and probes it if it would replace other settings for the same cluster. `None` if the
    /// handle is closed.
    pub(crate) async fn open_client(
        self: &Arc<Self>,
        route: &Arc<TopicRoute>,
    ) -> Result<Option<ActiveRoute>, RejectedClient> {
        let settings = self.settings(route).map_err(|error| RejectedClient::unopened(error.to_string()))?;
        let key = self.client_key(route.cluster.clone(), settings.properties);
        let is_edit =
            self.active_on(&route.cluster).is_some_and(|active| !active.link.lease.key().same_settings(&key));
        let lease = match self.core.clients.lease(key).await {
            Ok(lease) => lease,
            Err(LeaseError::Closed) => return Ok(None),
            Err(error) => return Err(RejectedClient::unopened(error.to_string())),
        };
        if is_edit {
            let is_same =
                |known: &RejectedClient| known.candidate.as_ref().is_some_and(|it| it.same_client(&lease));
            let known = self.rejected().clone().filter(is_same);
            if let Some(known) = known {
                return Err(known);
            }
            if let Err(reason) = self.probe(&lease).await {
                return Err(RejectedClient { reason, candidate: Some(Arc::new(lease)) });
            }
        }
        Ok(Some(ActiveRoute::new(self, route.clone(), settings.bounds, self.link(lease))))
    }

    /// The settings in use, if they are for this cluster, with a new client if theirs has failed.
    pub(crate) async fn previous_client(self: &Arc<Self>, cluster: &ClusterSpec) -> Option<ActiveRoute> {
        let active = self.active_on(cluster)?;
        let ClientKey { cluster, properties, .. } = active.link.lease.key().clone();
        let link = match self.core.clients.lease(self.client_key(cluster, properties)).await {
            Ok(lease) => self.link(lease),
            Err(_) if active.link.lease.has_failed() => return None,
            Err(_) => active.link.clone(),
        };
        Some(ActiveRoute::new(self, active.route.clone(), active.bounds, link))
    }

    /// Probes a rejected client again, and lifts the rejection if it works now. Call this without the route lock: a
    /// migration must not wait for a probe that times out.
    pub(crate) async fn probe_rejected(&self) {
        let candidate = self.rejected().as_ref().and_then(|rejected| rejected.candidate.clone());
        if let Some(candidate) = candidate
            && self.probe(&candidate).await.is_ok()
        {
            *self.rejected() = None;
        }
    }

    pub(crate) fn client_key(
        &self,
        cluster: Arc<ClusterSpec>,
        properties: Vec<(String, String)>,
    ) -> ClientKey {
        ClientKey { cluster, properties, generation: self.generation.load(Ordering::Acquire) }
    }

    /// Set while the topic uses its previous settings instead of those in the registry.
    pub(crate) fn rejected(&self) -> MutexGuard<'_, Option<RejectedClient>> {
        self.rejected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn probe(&self, lease: &ClientLease) -> Result<(), String> {
        if self.skips_warm_up(lease) && lease.answered_recently() {
            return Ok(());
        }
        match self.warm_up(lease).await {
            Ok(()) => Ok(()),
            // The probe timed out in the queue behind those of other topics.
            Err(error) if error.kind == FailureKind::QueueFull && lease.answered_recently() => Ok(()),
            Err(error) => Err(format!(
                "a client with the new settings cannot fetch the topic's metadata ({error}); check the bootstrap servers and credentials of cluster {}",
                lease.cluster()
            )),
        }
    }

    /// The route in use, if it leads to this cluster. The name counts as reassigned to another cluster only if both the
    /// address and the Kafka cluster id have changed: either alone may be a typing error.
    fn active_on(&self, cluster: &ClusterSpec) -> Option<Arc<ActiveRoute>> {
        self.active.load_full().filter(|active| {
            let current = &active.route.cluster;
            let ids = current.kafka_id.as_ref().zip(cluster.kafka_id.as_ref());
            let is_reassigned =
                current.bootstrap != cluster.bootstrap && ids.is_some_and(|(old, new)| old != new);
            current.name == cluster.name && !is_reassigned
        })
    }
}
