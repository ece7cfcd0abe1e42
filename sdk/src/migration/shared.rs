//! The clients, caches and limits that concurrent migrations share.

use std::sync::Arc;

use tokio::{sync::Semaphore, time::Instant};
use zms_core::migration::{CoordinatorConfig, Now};

use super::{clusters::Clusters, copy::CopyLimits, groups::Groups, inventory::ScanCache};
use crate::{engine::Engines, registry::port::SharedRegistry, util::clock::unix_ms};

/// The maximum number of topics whose producers one process pauses at a time. Held records use buffer memory
/// during a pause.
const MAX_PAUSED_TOPICS: usize = 8;

/// The state that all migrations of a [`Migrator`](super::Migrator) and its clones share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) registry: SharedRegistry,
    pub(super) clusters: Clusters,
    pub(super) groups: Groups,
    pub(super) scans: ScanCache,
    /// The permits to pause a topic's producers.
    pub(super) pauses: Arc<Semaphore>,
    pub(super) copies: CopyLimits,
    pub(super) settings: CoordinatorConfig,
    begun: Instant,
}

impl Shared {
    pub(super) fn new(registry: SharedRegistry, engines: Engines, settings: CoordinatorConfig) -> Self {
        Self {
            clusters: Clusters::new(Arc::clone(&registry), engines.using(&registry)),
            groups: Groups::new(Arc::clone(&registry)),
            registry,
            scans: ScanCache::default(),
            pauses: Arc::new(Semaphore::new(MAX_PAUSED_TOPICS)),
            copies: CopyLimits::new(),
            settings,
            begun: Instant::now(),
        }
    }

    /// Returns the state for periodic checks, which read the registry through its cache if it has one.
    pub(super) fn cached(self: &Arc<Self>) -> Arc<Self> {
        let Some(registry) = self.registry.cached() else { return Arc::clone(self) };
        let mut cached = Self::new(registry, self.clusters.engines.clone(), self.settings.clone());
        cached.clusters.share_clients(&self.clusters);
        Arc::new(Self { begun: self.begun, ..cached })
    }

    pub(super) fn now(&self) -> Now {
        Now { monotonic: self.begun.elapsed(), unix_ms: unix_ms() }
    }
}
