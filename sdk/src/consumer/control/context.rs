//! What the handle and the poll thread of a subscription share.

use std::{
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::{Duration, Instant, SystemTime},
};

use tokio::sync::watch;
use zms_core::{
    metadata::name::{ClusterName, GroupName, TopicName},
    routing::route::GroupRoute,
};

use super::{
    health_monitor::HealthMonitor, migration_status::MigrationStatus, seek_queue::SeekQueue, stop::StopSignal,
};
use crate::consumer::{
    partition::assigned::{AssignedPartitions, SubscriptionShared},
    status::{error::Fault, health::PersistentFailureKind},
    worker::pool_sizer::PoolSizer,
};

pub(crate) struct Context {
    pub(crate) group: GroupName,
    pub(crate) shared: Arc<SubscriptionShared>,
    pub(crate) sizer: Arc<PoolSizer>,
    pub(crate) stop: StopSignal,
    pub(crate) seeks: SeekQueue,
    pub(crate) health_monitor: HealthMonitor,
    /// Why the subscription ends by itself.
    pub(crate) fault: OnceLock<Fault>,
    pub(crate) dropped: OnceLock<Dropped>,
    pub(crate) phase: watch::Sender<Phase>,
    pub(super) registry: Option<RegistryProbe>,
    view: Mutex<View>,
}

/// How far a subscription has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    Opening,
    Refused(String),
    Joining,
    Running,
    /// Ended, with this many handlers left running.
    Closed(usize),
}

/// What can be seen of the poll thread's state.
pub(crate) struct View {
    pub(crate) cluster: ClusterName,
    pub(crate) topic: TopicName,
    pub(crate) route: ClusterName,
    pub(crate) assigned: Option<Arc<AssignedPartitions>>,
    pub(crate) failure: Option<String>,
    /// Why settings from the registry are not in use.
    pub(crate) unused_settings: Option<String>,
    pub(crate) migration: MigrationStatus,
    /// It has had an assignment at some time.
    pub(crate) has_run: bool,
    /// Since when it has none.
    pub(crate) without: Option<SystemTime>,
    /// When the poll thread last came round.
    pub(crate) seen: (Instant, SystemTime),
}

/// Reports whether a subscription can follow the registry.
#[derive(Clone)]
pub(crate) struct RegistryProbe {
    /// Returns the start of the current registry outage.
    pub(crate) away_since: Arc<dyn Fn() -> Option<SystemTime> + Send + Sync>,
    /// Returns the reason why the subscription cannot follow its entry.
    pub(crate) stale_reason: Arc<dyn Fn() -> Option<String> + Send + Sync>,
}

/// The state in which the application dropped a subscription that it had not shut down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dropped {
    /// It had no assignment yet and was never waited for: the application did not store it.
    Unused,
    /// The drop may be deliberate.
    AfterUse,
}

impl Context {
    pub(crate) fn new(
        shared: Arc<SubscriptionShared>,
        sizer: Arc<PoolSizer>,
        route: &GroupRoute,
        registry: Option<RegistryProbe>,
    ) -> Self {
        Self {
            group: route.group.clone(),
            shared,
            sizer,
            stop: StopSignal::default(),
            seeks: SeekQueue::default(),
            health_monitor: HealthMonitor::default(),
            fault: OnceLock::new(),
            dropped: OnceLock::new(),
            phase: watch::Sender::new(Phase::Opening),
            registry,
            view: Mutex::new(View {
                cluster: route.cluster.name.clone(),
                topic: route.topic.clone(),
                route: route.cluster.name.clone(),
                assigned: None,
                failure: None,
                unused_settings: None,
                migration: MigrationStatus::default(),
                has_run: false,
                without: Some(SystemTime::now()),
                seen: (Instant::now(), SystemTime::now()),
            }),
        }
    }

    /// For a second client of the same subscription, which shares what it counts and its limits, and is ended by itself.
    pub(crate) fn beside(&self, route: &GroupRoute) -> Self {
        Self::new(Arc::clone(&self.shared), Arc::clone(&self.sizer), route, None)
    }

    // A plain lock: held to copy a few fields, never across a call to a client.
    pub(crate) fn view(&self) -> MutexGuard<'_, View> {
        self.view.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// For how long the registry has been away.
    pub(crate) fn registry_away(&self) -> Option<Duration> {
        let since = self.registry.as_ref().and_then(|probe| (probe.away_since)())?;
        // A clock that was set back says nothing.
        Some(since.elapsed().unwrap_or_default())
    }

    /// Moves on to `phase`; waiters wake only when it is another one. A closed subscription stays closed.
    pub(crate) fn enter(&self, phase: Phase) {
        self.phase.send_if_modified(|present| {
            let news = !matches!(present, Phase::Closed(_)) && *present != phase;
            if news {
                *present = phase;
            }
            news
        });
    }

    /// The subscription ends by itself, for this reason.
    pub(crate) fn fail(&self, fault: Fault) {
        let cluster = self.view().cluster.clone();
        let reason = fault.to_string();
        self.health_monitor.fail(PersistentFailureKind::Ended, &cluster, &reason, Instant::now());
        self.view().failure = Some(reason);
        // The first one is the cause.
        let _ = self.fault.set(fault);
    }
}
