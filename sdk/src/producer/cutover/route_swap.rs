//! Changing a topic's route: from the old client to the new one, with order kept and nobody told "closed".

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};
use zms_core::{
    migration::ProducerParticipant,
    routing::route::{TopicRoute, Traffic},
};

use super::{connector::RejectedClient, fence::Moves};
use crate::producer::{
    clients::cache::ClientLease,
    pipeline::{
        hold::HoldReason,
        topic::{ActiveRoute, ClientBinding, Topic},
    },
    status::stats::Counters,
};
use crate::{
    engine::{EngineError, FailureKind},
    routing::MigrationWriter,
};

/// Extra time for the old client of a recreated topic to deliver what it can: twice librdkafka's longest retry backoff.
const RETRY_GRACE: Duration = Duration::from_secs(2);

/// What the one that changes a topic's route knows.
pub(crate) struct CutoverState {
    /// The route adopted last, whether or not it could be followed.
    wanted: Option<Arc<TopicRoute>>,
    /// Earlier clients that still have messages of the topic.
    pub(crate) left_behind: Vec<Arc<ClientBinding>>,
    pub(crate) moves: Moves,
    /// Dropped when a newer route is welcome.
    waits: Option<oneshot::Sender<()>>,
}

/// What waiting for the cluster that is left has come to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Leaving {
    /// Sends may go to the next one.
    Over,
    /// A newer route has to be followed instead.
    Overtaken,
}

impl CutoverState {
    pub(crate) fn new(part: ProducerParticipant) -> Self {
        Self { wanted: None, left_behind: Vec::new(), moves: Moves::new(part), waits: None }
    }

    /// The route adopted last.
    pub(crate) fn wanted(&self) -> Option<Arc<TopicRoute>> {
        self.wanted.clone()
    }
}

impl Topic {
    /// Follows a route. Ends when sends do. `waits` is dropped before, when only the last reports of another cluster are
    /// waited for: then a newer route is welcome.
    pub(crate) async fn adopt(
        self: Arc<Self>,
        route: Arc<TopicRoute>,
        voice: Option<Arc<dyn MigrationWriter>>,
        waits: oneshot::Sender<()>,
    ) {
        self.route_arrived();
        // Whoever follows an earlier route waits no longer for the cluster that it leaves.
        self.newer.fetch_add(1, Ordering::AcqRel);
        self.reports.notify_waiters();
        let mut turn = self.turn.lock().await;
        self.newer.fetch_sub(1, Ordering::AcqRel);
        self.holding().known.take_if(|known| known.is_denial);
        turn.wanted = Some(route.clone());
        turn.waits = Some(waits);
        self.answer(&mut turn, &route, voice).await;
        if self.follows(&route) {
            *self.rejected() = None;
        } else {
            self.follow(&mut turn, route).await;
        }
        turn.waits = None;
    }

    /// Tries again to follow the route, if its client failed or could not be opened.
    pub(crate) async fn recover(self: Arc<Self>) {
        self.probe_rejected().await;
        let mut turn = self.turn.lock().await;
        let Some(route) = turn.wanted.clone() else { return };
        if self.client_has_failed() || !self.follows(&route) {
            self.follow(&mut turn, route).await;
        }
    }

    /// Whether [`recover`](Self::recover) is called for: at once when the client failed, at a `retry` also when the
    /// route could not be followed.
    pub(crate) fn needs_recovery(&self, retry: bool) -> bool {
        if self.client_has_failed() {
            return true;
        }
        // Whoever has the turn now is following a route anyway.
        let Some(mut turn) = self.turn.try_lock().ok().filter(|_| retry) else { return false };
        // Their clients would never be closed.
        turn.left_behind.retain(|link| !link.is_idle());
        turn.wanted.as_ref().is_some_and(|route| route.traffic == Traffic::Open && !self.follows(route))
    }

    fn client_has_failed(&self) -> bool {
        self.active.load().as_ref().is_some_and(|active| active.link.lease.has_failed())
    }

    /// Whether sends follow this route already.
    fn follows(&self, route: &TopicRoute) -> bool {
        self.why() == HoldReason::Open
            && self
                .active
                .load()
                .as_ref()
                .is_some_and(|active| *active.route == *route && !self.is_stale(&active.link))
    }

    async fn follow(self: &Arc<Self>, turn: &mut CutoverState, route: Arc<TopicRoute>) {
        if let Traffic::Held { reason } = &route.traffic {
            self.hold(HoldReason::Route(reason.clone()));
            return;
        }
        match self.open_client(&route).await {
            Ok(Some(next)) => {
                *self.rejected() = None;
                self.change(turn, next).await;
            }
            // The handle is closed: nothing is taken or held any more.
            Ok(None) => {}
            Err(rejected) => self.unusable(turn, &route, rejected).await,
        }
    }

    /// The new client is there; sends move over to it.
    async fn change(self: &Arc<Self>, turn: &mut CutoverState, next: ActiveRoute) {
        let current = self.active.load_full();
        if let Some(current) = current.filter(|current| !Arc::ptr_eq(&current.link, &next.link)) {
            self.warm(&next).await;
            if self.leave(turn, &current, &next).await == Leaving::Overtaken {
                // The gate holds until the newer route is followed.
                return;
            }
            Counters::count(&self.core.counters.switches);
        }
        self.account.house(next.cluster());
        if self.active.load().is_none() {
            self.charge_held_to_cluster();
        }
        // Whoever looks where refused messages go releases the topic, unless it has changed its client since.
        let waits_for_news = self.why() == HoldReason::Refused(next.cluster().clone());
        self.active.store(Some(Arc::new(next)));
        if !waits_for_news {
            self.release().await;
        }
    }

    /// Holds new sends and waits until those on the current client have their reports, or none come any more.
    async fn leave(
        self: &Arc<Self>,
        turn: &mut CutoverState,
        current: &ActiveRoute,
        next: &ActiveRoute,
    ) -> Leaving {
        self.hold(HoldReason::Switching(next.cluster().clone()));
        // Those who wait for room do not wait for the old cluster any more.
        self.account.house(next.cluster());
        turn.left_behind.retain(|link| !link.is_idle());
        if next.route.keeps_order() {
            return self.nothing_in_flight_here(turn).await;
        }
        if self.is_stale(&current.link)
            && self.reported(turn, current.bounds.linger + RETRY_GRACE).await.is_err()
        {
            let messages = self.recall_from(&current.link);
            tracing::warn!(topic = %self.name, messages, "resending messages that were queued for the deleted topic's leaders");
        }
        let Err(in_flight) = self.reported(turn, current.bounds.linger).await else {
            return Leaving::Over;
        };
        let counters = &self.core.counters;
        Counters::count(&counters.late_switches);
        counters.left_behind.fetch_add(u64::try_from(in_flight).unwrap_or(u64::MAX), Ordering::Relaxed);
        turn.left_behind.push(current.link.clone());
        self.account.renew();
        tracing::warn!(
            topic = %self.name, from = %current.cluster(), to = %next.cluster(), in_flight,
            "changing cluster without the reports of all messages: those may be reordered against later ones"
        );
        Leaving::Over
    }

    /// Waits until nothing is in flight on the current client, as long as that takes: every message has its report in
    /// the end, and a move promises order. Only a newer route is not kept waiting: it may say that the cluster is dead.
    async fn nothing_in_flight_here(&self, turn: &mut CutoverState) -> Leaving {
        loop {
            let report = self.reports.notified();
            tokio::pin!(report);
            report.as_mut().enable();
            if self.in_flight_here(turn) == 0 {
                return Leaving::Over;
            }
            if self.newer.load(Ordering::Acquire) > 0 {
                return Leaving::Overtaken;
            }
            turn.waits = None;
            report.await;
        }
    }

    /// Waits until nothing is in flight on the current client. The number still there when no report has come for
    /// the stall limit, or the whole limit has passed.
    async fn reported(&self, turn: &CutoverState, linger: Duration) -> Result<(), usize> {
        let options = &self.core.config.options;
        let stall = options.switch_stall + linger;
        let limit = Instant::now() + options.switch_limit.max(stall);
        let (mut least, mut patience) = (usize::MAX, limit);
        loop {
            let report = self.reports.notified();
            tokio::pin!(report);
            report.as_mut().enable();
            let in_flight = self.in_flight_here(turn);
            if in_flight == 0 {
                return Ok(());
            }
            if in_flight < least {
                least = in_flight;
                patience = limit.min(Instant::now() + stall);
            }
            if timeout_at(patience, report).await.is_err() {
                return Err(in_flight);
            }
        }
    }

    /// Messages in flight but for those left behind on earlier clients. The gate is read first: see [`ActiveRoute::ended`].
    fn in_flight_here(&self, turn: &CutoverState) -> usize {
        let all = self.gate.in_flight();
        let elsewhere = turn.left_behind.iter().map(|link| link.in_flight.load(Ordering::Acquire));
        all.saturating_sub(elsewhere.sum::<usize>())
    }

    /// Fetches the topic's metadata by a client, so that the first send through it does not wait for that.
    ///
    /// Not of a topic that nobody has sent to, where the client has many: it keeps 8 KiB for each topic that it was asked
    /// about, for good, and looks at all of them again and again.
    pub(crate) async fn warm(&self, next: &ActiveRoute) {
        if self.skips_warm_up(&next.link.lease) {
            return;
        }
        match self.warm_up(&next.link.lease).await {
            Ok(()) => next.note_metadata(),
            Err(EngineError { reason, .. }) => {
                tracing::warn!(topic = %self.name, cluster = %next.cluster(), reason, "the cluster does not know the topic, or does not answer");
            }
        }
    }

    /// The same; why it could not be had.
    pub(crate) async fn warm_up(&self, lease: &ClientLease) -> Result<(), EngineError> {
        let (client, name) = (lease.client().clone(), self.name.clone());
        let limit = self.core.config.options.warm_limit;
        let turn = lease.warming();
        let warming = async move {
            let turn = turn.acquire_owned().await;
            let warm = self.core.runtime.spawn_blocking(move || {
                let _turn = turn;
                client.warm(&name, limit)
            });
            warm.await
        };
        match timeout_at(Instant::now() + limit * 2, warming).await {
            Ok(Ok(answer)) => answer.map(|_| lease.note_answer()),
            Ok(Err(error)) => Err(EngineError { kind: FailureKind::Other, reason: error.to_string() }),
            Err(_) => Err(EngineError {
                kind: FailureKind::QueueFull,
                reason: "the cluster's client does not answer".to_owned(),
            }),
        }
    }

    pub(crate) fn skips_warm_up(&self, lease: &ClientLease) -> bool {
        lease.has_many_topics() && !self.figures.has_any() && self.gate.in_flight() == 0
    }

    /// Handles a route without a working client. The topic keeps its previous settings if they are for the same cluster.
    /// Otherwise sends fail, because no consumer would read them on the old cluster.
    async fn unusable(
        self: &Arc<Self>,
        turn: &mut CutoverState,
        route: &TopicRoute,
        rejected: RejectedClient,
    ) {
        let (cluster, reason) = (&route.cluster.name, rejected.reason.clone());
        let previous = self.previous_client(&route.cluster).await;
        let keeps = previous.is_some();
        let before = std::mem::replace(&mut *self.rejected(), keeps.then_some(rejected));
        let is_reported = if keeps {
            before.is_some_and(|before| before.reason == reason)
        } else {
            matches!(self.why(), HoldReason::Unusable { reason: before, .. } if before == reason)
        };
        if !is_reported {
            Counters::count(&self.core.counters.unusable);
            tracing::error!(topic = %self.name, %cluster, %reason, keeps_old_client = keeps, "no client can be opened");
        }
        match previous {
            Some(previous) => self.change(turn, previous).await,
            None => self.give_up(cluster, reason),
        }
    }

    /// The topic's use of a client: the present one, if it is the same client.
    pub(crate) fn link(&self, lease: ClientLease) -> Arc<ClientBinding> {
        let current = self.active.load();
        match current.as_ref() {
            Some(active) if active.link.lease.same_client(&lease) => active.link.clone(),
            _ => {
                let acked = self.acked_anew(lease.cluster());
                Arc::new(ClientBinding::new(lease, acked))
            }
        }
    }
}
