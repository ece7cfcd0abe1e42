//! The clients, caches and limits that concurrent migrations share.

use std::{sync::Arc, time::Duration};

use tokio::{sync::Semaphore, time::Instant};
use zms_core::{
    metadata::name::{GroupName, TopicName},
    migration::{CoordinatorConfig, Mode, Now},
};
use zms_sdk_client::{
    engine::Engines,
    registry::port::{RegistryError, SharedRegistry},
    util::clock::unix_ms,
};

use super::{
    clusters::Clusters,
    copy::CopyLimits,
    groups::{Binding, Groups},
    inventory::ScanCache,
    presence::Presence,
};

/// The maximum number of topics whose producers one process pauses at a time. Held records use buffer memory
/// during a pause.
const MAX_PAUSED_TOPICS: usize = 8;
/// The default of [`Shared::wait`], which is also that of `zmsctl --wait`. A check that lacks a fact refuses the
/// migration, so it waits longer than the coordinator's queries, which are repeated.
const DEFAULT_WAIT: Duration = Duration::from_secs(10);

/// The state that all migrations of a [`Migrator`](super::Migrator) and its clones share.
#[derive(Debug, Clone)]
pub(super) struct Shared {
    pub(super) registry: SharedRegistry,
    pub(super) clusters: Clusters,
    pub(super) groups: Arc<Groups>,
    pub(super) scans: Arc<ScanCache>,
    /// The permits to pause a topic's producers.
    pub(super) pauses: Arc<Semaphore>,
    pub(super) copies: Arc<CopyLimits>,
    pub(super) settings: CoordinatorConfig,
    /// How long a check or a status waits for one fact from the brokers.
    pub(super) wait: Duration,
    pub(super) presence: Presence,
    begun: Instant,
}

impl Shared {
    pub(super) fn new(registry: SharedRegistry, engines: Engines, settings: CoordinatorConfig) -> Self {
        Self {
            clusters: Clusters::new(Arc::clone(&registry), engines.using(&registry)),
            groups: Arc::new(Groups::new(Arc::clone(&registry))),
            registry,
            scans: Arc::default(),
            pauses: Arc::new(Semaphore::new(MAX_PAUSED_TOPICS)),
            copies: Arc::new(CopyLimits::new()),
            settings,
            wait: DEFAULT_WAIT,
            presence: Presence::of_program(),
            begun: Instant::now(),
        }
    }

    /// Returns the state for periodic checks, which read the registry through its cache if it has one.
    pub(super) fn cached(self: &Arc<Self>) -> Arc<Self> {
        let Some(registry) = self.registry.cached() else { return Arc::clone(self) };
        let mut cached = Self::new(registry, self.clusters.engines.clone(), self.settings.clone());
        cached.clusters.share_clients(&self.clusters);
        Arc::new(Self { wait: self.wait, begun: self.begun, ..cached })
    }

    /// Returns the same state, with [patient](Clusters::patient) queries.
    pub(super) fn patient(&self) -> Self {
        Self { clusters: self.clusters.patient(self.wait, false), ..self.clone() }
    }

    /// Like [`patient`](Self::patient), for one report of a status. A dead cluster delays it only once.
    pub(super) fn patient_once(&self) -> Self {
        Self { clusters: self.clusters.patient(self.wait, true), ..self.clone() }
    }

    /// Like [`patient`](Self::patient), except for a forced migration, which must not wait for a dead source.
    pub(super) fn patient_in(&self, mode: &Mode) -> Self {
        if *mode == Mode::Forced { self.clone() } else { self.patient() }
    }

    pub(super) fn now(&self) -> Now {
        Now { monotonic: self.begun.elapsed(), unix_ms: unix_ms() }
    }

    /// The cache finds the topic's groups, so the number of requests does not depend on the other groups.
    pub(super) async fn groups_of(&self, topic: &TopicName) -> Result<Vec<GroupName>, RegistryError> {
        let bindings = self.groups.read().await?;
        let groups = bindings.values().filter_map(|binding| match binding {
            Binding::To(group, topics, _) if topics.contains(topic) => Some(group.clone()),
            _ => None,
        });
        Ok(groups.collect())
    }
}
