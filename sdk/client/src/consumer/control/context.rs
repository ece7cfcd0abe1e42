//! The state that a subscription's handle shares with the poll loop of each topic.

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant, SystemTime},
};

use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use zms_core::{
    metadata::name::{ClusterName, GroupName, TopicName},
    routing::route::GroupRoute,
};

use super::{
    caught_up::CaughtUpRequests, health_monitor::HealthMonitor, migration_status::MigrationStatus,
    seek_queue::SeekQueue, stop::StopSignal,
};
use crate::{
    consumer::{
        partition::assigned::{AssignedPartitions, SubscriptionShared},
        status::{
            error::Fault,
            health::{Cause, PersistentFailureKind},
        },
        worker::{pool_sizer::PoolSizer, retry_store::RetryStore},
    },
    engine::EngineError,
    routing::LinkWatch,
};

pub(crate) struct SubscriptionContext {
    pub(crate) group: GroupName,
    pub(crate) shared: Arc<SubscriptionShared>,
    pub(crate) sizer: Arc<PoolSizer>,
    /// Shared by the subscription's topics.
    pub(crate) stop: Arc<StopSignal>,
    pub(crate) seeks: SeekQueue,
    pub(crate) caught_up: CaughtUpRequests,
    pub(crate) health_monitor: HealthMonitor,
    /// The fault that ended the subscription.
    pub(crate) fault: OnceLock<Fault>,
    pub(crate) phase: watch::Sender<Phase>,
    /// The subscription's retry topic, if it has one.
    pub(crate) retries: Option<Arc<RetryStore>>,
    pub(super) registry: Option<RegistryProbe>,
    view: Mutex<PollStatus>,
}

/// The lifecycle phase of a subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    Opening,
    Refused(String),
    Joining,
    Running,
    /// Ended, with this many handlers still running.
    Closed(usize),
}

/// The state that the poll loop publishes for inspection.
pub(crate) struct PollStatus {
    pub(crate) cluster: ClusterName,
    pub(crate) topic: TopicName,
    pub(crate) route: ClusterName,
    pub(crate) assigned: Option<Arc<AssignedPartitions>>,
    pub(crate) failure: Option<String>,
    /// Why settings from the registry are not in use.
    pub(crate) unused_settings: Option<String>,
    /// Why the dead-letter topic cannot be used.
    pub(crate) dead_letter_topic: Option<String>,
    /// Why retries cannot be sent to the retry topic.
    pub(crate) retry_topic: Option<String>,
    /// The topics in the group's entry that the subscription does not use.
    pub(crate) unused_links: Vec<Cause>,
    pub(crate) migration: MigrationStatus,
    /// Why the consumer does not get through the topic's former clusters.
    pub(crate) obstacle: Option<Cause>,
    /// The subscription has received an assignment at some point.
    pub(crate) has_run: bool,
    /// Since when it has had no assignment.
    pub(crate) unassigned_since: Option<SystemTime>,
    /// When the poll loop last finished a poll.
    pub(crate) last_poll: (Instant, SystemTime),
}

impl PollStatus {
    /// Records that the subscription has an assignment.
    pub(crate) fn mark_joined(&mut self) {
        (self.has_run, self.unassigned_since) = (true, None);
    }
}

/// Reports whether a subscription can follow the registry.
#[derive(Clone)]
pub(crate) struct RegistryProbe {
    /// The handle has only a Kafka address, and its registry exists in its own memory.
    pub(crate) is_direct: bool,
    /// Returns the start of the current registry outage.
    pub(crate) away_since: Arc<dyn Fn() -> Option<SystemTime> + Send + Sync>,
    /// Returns the reason why the subscription cannot follow its entry.
    pub(crate) stale_reason: Arc<dyn Fn() -> Option<String> + Send + Sync>,
    /// Makes the handle's producers follow a topic's route from now on, which also puts it into the snapshot.
    /// Returns whether the topic is registered, or why it has no route.
    pub(crate) keep_route: Arc<dyn Fn(TopicName) -> BoxFuture<'static, Result<bool, String>> + Send + Sync>,
    /// Returns why the handle could not send to a topic whose route it keeps.
    pub(crate) check_send: Arc<dyn Fn(TopicName) -> BoxFuture<'static, Option<EngineError>> + Send + Sync>,
    pub(crate) links: LinkWatch,
}

impl SubscriptionContext {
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
            stop: Arc::default(),
            seeks: SeekQueue::default(),
            caught_up: CaughtUpRequests::default(),
            health_monitor: HealthMonitor::default(),
            fault: OnceLock::new(),
            phase: watch::Sender::new(Phase::Opening),
            retries: None,
            registry,
            view: Mutex::new(PollStatus {
                cluster: route.cluster.name.clone(),
                topic: route.topic.clone(),
                route: route.cluster.name.clone(),
                assigned: None,
                failure: None,
                unused_settings: None,
                dead_letter_topic: None,
                retry_topic: None,
                unused_links: Vec::new(),
                migration: MigrationStatus::default(),
                obstacle: None,
                has_run: false,
                unassigned_since: Some(SystemTime::now()),
                last_poll: (Instant::now(), SystemTime::now()),
            }),
        }
    }

    /// Makes this topic stop, and report its failures, together with the subscription's `first` topic.
    pub(crate) fn beside(self, first: &Self) -> Self {
        Self { stop: Arc::clone(&first.stop), health_monitor: first.health_monitor.sibling(), ..self }
    }

    /// Creates the context of a secondary client. It shares the counters and limits, but is stopped separately.
    pub(crate) fn for_secondary(&self, route: &GroupRoute) -> Self {
        Self::new(Arc::clone(&self.shared), Arc::clone(&self.sizer), route, None)
    }

    // Held only to copy fields, never across a call to a client.
    pub(crate) fn view(&self) -> MutexGuard<'_, PollStatus> {
        self.view.lock()
    }

    /// Returns how long the registry has been unreachable.
    pub(crate) fn registry_away(&self) -> Option<Duration> {
        let since = self.registry.as_ref().and_then(|probe| (probe.away_since)())?;
        // Zero if the clock was set back.
        Some(since.elapsed().unwrap_or_default())
    }

    /// Enters `phase` and wakes waiters if it changed. `Closed` is final.
    pub(crate) fn enter(&self, phase: Phase) {
        self.phase.send_if_modified(|current| {
            let changed = !matches!(current, Phase::Closed(_)) && *current != phase;
            if changed {
                *current = phase;
            }
            changed
        });
    }

    /// Waits until the subscription starts to shut down or has ended.
    pub(crate) async fn stopping(&self) {
        let mut phase = self.phase.subscribe();
        tokio::select! {
            () = self.stop.requested() => {}
            _ = phase.wait_for(|phase| matches!(phase, Phase::Closed(_))) => {}
        }
    }

    /// Records a fault that ends the subscription.
    pub(crate) fn fail(&self, fault: Fault) {
        let cluster = self.view().cluster.clone();
        let reason = fault.to_string();
        self.health_monitor.fail(PersistentFailureKind::Ended, &cluster, &reason, Instant::now());
        self.view().failure = Some(reason);
        // Keep the first fault, which is the cause.
        let _ = self.fault.set(fault);
    }
}
