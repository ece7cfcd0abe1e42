//! Swaps a topic's route without reordering its records and without failing a send.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{Mutex, oneshot},
    time::{Instant, timeout_at},
};
use zms_core::{
    metadata::name::TopicName,
    routing::{
        cutover::same_cluster,
        route::{TopicRoute, Traffic},
    },
    text::escaped,
};

use super::{
    added_partitions::AddedPartitions,
    connector::{ClientRejection, Connector},
    fence::{self, MigrationState},
    rejected,
};
use crate::{
    producer::pipeline::{
        ActiveRoute, ClientBinding, HoldReason, ProducerShared, RejectionListener, TopicPipeline,
    },
    routing::MigrationWriter,
};

/// Extra time for the old client of a recreated topic to deliver what it can: twice librdkafka's longest retry backoff.
const RETRY_GRACE: Duration = Duration::from_secs(2);

/// Owns a topic's route and its migration state. Manual switches, planned migrations and client replacements all go
/// through [`follow`](Self::follow).
pub(crate) struct Cutover {
    pub(crate) pipeline: Arc<TopicPipeline>,
    pub(crate) connector: Connector,
    /// Locked for a whole change of route, so that one task at a time drives the pipeline.
    pub(super) state: Mutex<CutoverState>,
    /// The number of newer routes that wait for `state`.
    queued_routes: AtomicUsize,
    /// Writes to the registry. `None` if the topic only follows routes.
    writer: parking_lot::Mutex<Option<Arc<dyn MigrationWriter>>>,
}

pub(super) struct CutoverState {
    /// The route adopted last, whether or not the pipeline could be switched to it.
    pub(super) route: Option<Arc<TopicRoute>>,
    /// Earlier clients that still had records in flight when the topic left them, oldest first.
    pub(super) abandoned: Vec<Arc<ClientBinding>>,
    pub(super) migration: MigrationState,
    /// Dropped to tell the router that it may deliver the next route.
    busy: Option<oneshot::Sender<()>>,
}

impl CutoverState {
    pub(super) fn allow_next_route(&mut self) {
        self.busy = None;
    }
}

impl Cutover {
    /// Creates a topic that holds its sends until it adopts a route.
    pub(crate) fn new(name: TopicName, shared: Arc<ProducerShared>) -> Arc<Self> {
        let migration = MigrationState::new(name.clone(), shared.config.delivery_timeout());
        Arc::new_cyclic(|this: &Weak<Self>| {
            let pipeline = Arc::new(TopicPipeline::new(name, shared, this.clone()));
            Self {
                connector: Connector::new(pipeline.clone()),
                pipeline,
                state: Mutex::new(CutoverState { route: None, abandoned: Vec::new(), migration, busy: None }),
                queued_routes: AtomicUsize::new(0),
                writer: parking_lot::Mutex::default(),
            }
        })
    }

    /// Adopts a route, and returns when sends follow it.
    ///
    /// `busy` is dropped earlier if all that remains is to wait for the old cluster's delivery reports, because a newer
    /// route may say that this cluster is dead.
    pub(crate) async fn adopt(
        self: Arc<Self>,
        route: Arc<TopicRoute>,
        writer: Option<Arc<dyn MigrationWriter>>,
        busy: oneshot::Sender<()>,
    ) {
        self.pipeline.mark_resolved();
        // Interrupts an earlier change of route that is waiting in `drain_in_order`.
        self.queued_routes.fetch_add(1, Ordering::AcqRel);
        self.pipeline.wake_waiters();
        let mut state = self.state.lock().await;
        self.queued_routes.fetch_sub(1, Ordering::AcqRel);

        self.pipeline.forget_confirmed_denial();
        state.route = Some(route.clone());
        state.busy = Some(busy);
        if writer.is_some() {
            *self.writer.lock() = writer;
        }
        fence::on_route(&self, &mut state, &route).await;
        if self.follows(&route) {
            self.connector.replace_rejection(None);
        } else {
            self.follow(&mut state, route).await;
        }
        fence::on_followed(&self, &mut state.migration);
        state.busy = None;
    }

    /// Tries again to follow the adopted route, if its client has failed, is stale, or could not be opened.
    pub(crate) async fn recover(self: Arc<Self>) {
        self.connector.probe_rejected().await;
        let mut state = self.state.lock().await;
        let Some(route) = state.route.clone() else { return };
        if self.has_client_failed() || !self.follows(&route) {
            self.follow(&mut state, route).await;
        }
    }

    /// Returns to a client with the configured batch size, unless the topic is held or its sends are stuck.
    pub(crate) async fn restore_batch_size(self: Arc<Self>) {
        let mut state = self.state.lock().await;
        let Some(active) = self.pipeline.active_owned() else { return };
        if state.route.as_ref() != Some(&active.route) || self.pipeline.is_held() {
            return;
        }
        let reason = HoldReason::Switching(active.cluster().clone());
        self.pipeline.hold(reason.clone());
        let is_drained = self.drain(&state, active.limits.linger).await == 0;
        if self.pipeline.hold_reason() == reason {
            if is_drained {
                self.connector.remove_batch_limit();
            }
            self.follow(&mut state, active.route.clone()).await;
        }
    }

    pub(crate) fn writer(&self) -> Option<Arc<dyn MigrationWriter>> {
        self.writer.lock().clone()
    }

    pub(crate) fn has_client_failed(&self) -> bool {
        self.pipeline.active().as_ref().is_some_and(|active| active.binding.lease.has_failed())
    }

    /// Returns whether sends do not follow the adopted route although no change is in progress. Also lets go of the
    /// abandoned clients that have become idle, so that they can be closed.
    pub(crate) fn needs_retry(&self) -> bool {
        let Ok(mut state) = self.state.try_lock() else { return false };
        state.abandoned.retain(|binding| !binding.is_idle());
        state.route.as_ref().is_some_and(|route| route.traffic == Traffic::Open && !self.follows(route))
    }

    pub(super) fn has_newer_route(&self) -> bool {
        self.queued_routes.load(Ordering::Acquire) > 0
    }

    fn follows(&self, route: &TopicRoute) -> bool {
        let is_current =
            |active: &ActiveRoute| *active.route == *route && !self.connector.is_stale(&active.binding);
        self.pipeline.hold_reason() == HoldReason::Open
            && self.pipeline.active().as_deref().is_some_and(is_current)
    }

    /// Makes sends follow `route`.
    pub(super) async fn follow(&self, state: &mut CutoverState, route: Arc<TopicRoute>) {
        if let Traffic::Held { reason } = &route.traffic {
            return self.pipeline.hold(HoldReason::Route(reason.clone()));
        }
        match self.connector.connect(&route).await {
            Ok(Some(next)) => {
                self.connector.replace_rejection(None);
                self.switch_to(state, next).await;
            }
            // The handle is closed.
            Ok(None) => {}
            Err(rejection) => self.fall_back(state, &route, rejection).await,
        }
    }

    /// Swaps in `next`. If that changes the client, holds the topic and drains the old client first.
    async fn switch_to(&self, state: &mut CutoverState, next: ActiveRoute) {
        let (pipeline, cluster) = (&self.pipeline, next.cluster().clone());
        let current = pipeline.active_owned().filter(|current| !Arc::ptr_eq(&current.binding, &next.binding));
        if let Some(current) = current {
            if state.migration.has_fresh_metadata(&next.binding.lease) {
                next.on_metadata();
            } else {
                pipeline.warm_up(&next).await;
            }
            pipeline.hold(HoldReason::Switching(cluster.clone()));
            // Sends that wait for buffer memory no longer depend on the old cluster.
            pipeline.quota.assign_cluster(&cluster);
            state.abandoned.retain(|binding| !binding.is_idle());
            // Both clients write to the same log then, so a message that is left behind would be stored after
            // newer ones. The client of a deleted topic has no such log.
            let continues_log = same_cluster(&current.route.cluster, &next.route.cluster)
                && !self.connector.is_stale(&current.binding);
            if !(continues_log || next.route.keeps_order()) {
                self.drain_or_abandon(state, &current, &next).await;
            } else if !self.drain_in_order(state).await {
                // The topic stays held until the newer route is followed.
                return;
            }
            pipeline.shared.counters.switches.increment();
        }
        let added = AddedPartitions::unconfirmed(pipeline.active_owned().as_deref(), &next);
        if added.is_some() {
            pipeline.hold(HoldReason::Route(format!(
                "cluster {cluster} has not reported the added partitions yet"
            )));
        }
        pipeline.swap(next);
        if let Some(added) = added
            && !added.confirm(self, state).await
        {
            return;
        }
        // If this cluster has just rejected a record, the review releases the topic.
        if pipeline.hold_reason() != HoldReason::Rejected(cluster) {
            pipeline.release().await;
        }
    }

    /// Drains the current client for new settings or a planned migration, which guarantee order. Needs no timeout,
    /// because every record gets a delivery report eventually. Returns `false` if a newer route interrupts the wait.
    async fn drain_in_order(&self, state: &mut CutoverState) -> bool {
        let CutoverState { abandoned, busy, .. } = state;
        let has_newer_route = |_| {
            let is_queued = self.has_newer_route();
            *busy = None;
            is_queued
        };
        self.pipeline.wait_idle(abandoned, has_newer_route).await == 0
    }

    /// Drains the current client for any other change, and abandons it if it stops reporting.
    async fn drain_or_abandon(&self, state: &mut CutoverState, current: &ActiveRoute, next: &ActiveRoute) {
        let (pipeline, linger) = (&self.pipeline, current.limits.linger);
        if self.connector.is_stale(&current.binding) && self.drain(state, linger + RETRY_GRACE).await > 0 {
            let messages = pipeline.recall(&current.binding);
            tracing::warn!(topic = %pipeline.name, messages, "resending messages that were queued for the deleted topic's leaders");
        }
        let in_flight = self.drain(state, linger).await;
        if in_flight == 0 {
            return;
        }
        let counters = &pipeline.shared.counters;
        counters.late_switches.increment();
        counters.left_behind.add(in_flight);
        state.abandoned.push(current.binding.clone());
        pipeline.quota.reset();
        tracing::warn!(
            topic = %pipeline.name, from = %current.cluster(), to = %next.cluster(), in_flight,
            "switching cluster with messages still in flight; later messages may overtake them"
        );
    }

    /// Waits until the current client is idle, has reported nothing for `switch_stall` plus `grace`, or `switch_limit`
    /// has passed. Returns the number of records still in flight.
    async fn drain(&self, state: &CutoverState, grace: Duration) -> usize {
        let options = &self.pipeline.shared.config.options;
        let stall = options.switch_stall + grace;
        let deadline = Instant::now() + options.switch_limit.max(stall);
        let mut in_flight = usize::MAX;
        while in_flight > 0 {
            let progress = self.pipeline.wait_idle(&state.abandoned, move |now| now < in_flight);
            let Ok(fewer) = timeout_at(deadline.min(Instant::now() + stall), progress).await else { break };
            in_flight = fewer;
        }
        in_flight
    }

    /// Handles a route without a working client. The topic keeps its previous settings if they are for the same cluster.
    /// Otherwise sends fail, because no consumer would read them on the old cluster.
    async fn fall_back(&self, state: &mut CutoverState, route: &TopicRoute, rejection: ClientRejection) {
        let (cluster, reason) = (&route.cluster.name, rejection.reason.clone());
        let previous = self.connector.reconnect(&route.cluster).await;
        let keeps_old_client = previous.is_some();
        let earlier = self.connector.replace_rejection(keeps_old_client.then_some(rejection));
        let is_logged = if keeps_old_client {
            earlier.is_some_and(|earlier| earlier.reason == reason)
        } else {
            matches!(self.pipeline.hold_reason(), HoldReason::Unusable { reason: earlier, .. } if earlier == reason)
        };
        if !is_logged {
            self.pipeline.shared.counters.unusable.increment();
            tracing::error!(topic = %self.pipeline.name, %cluster, reason = %escaped(&reason),
                keeps_old_client, "no client can be opened");
        }
        match previous {
            Some(previous) => self.switch_to(state, previous).await,
            None => self.pipeline.mark_unusable(cluster, reason),
        }
    }
}

impl RejectionListener for Cutover {
    fn on_rejected(self: Arc<Self>) {
        self.pipeline.shared.runtime.spawn(rejected::review(self.clone()));
    }
}
