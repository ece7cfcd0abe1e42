//! Drives one client: keeps it on the cluster that the route names. It goes to another one by itself when the route was
//! changed by hand.

mod assignor;
mod detour;
mod failing;
mod last;
mod leaving;
mod replacement;
mod rerouting;

pub(crate) use last::ClosedAtLast;

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use tokio::sync::watch;
use tracing::warn;
use zms_core::{metadata::name::ClusterName, migration::ClusterPlacement, routing::route::GroupRoute};

use self::{
    assignor::{AssignorCheck, AssignorHints},
    replacement::Replacement,
};
use super::{
    itinerary::PendingClusters, left_before, observer::Observer, route_feed::RouteFeed, switch::DrainMonitor,
};
use crate::{
    consumer::{
        control::context::{Context, Phase},
        member::{Member, PollDirective, close::ClosingClients, connect::Connecting},
        options::{
            Options,
            overrides::{describe_refused, usable},
        },
        partition::assigned::AssignedPartitions,
        status::inspection::PauseReason,
        worker::pool::{Pool, PoolConfig},
    },
    engine::{Engine, EngineError, FailureKind},
    routing::PeerReader,
};

/// How often the order to stop and the route are looked at while no client is open.
const LOOK: Duration = Duration::from_millis(50);
/// Between two looks at the old cluster while the group moves.
const READING_INTERVAL: Duration = Duration::from_millis(500);
/// Limit on each question of a reading.
const READING_LIMIT: Duration = Duration::from_secs(2);
/// A client that worked for this long did not fail because of how it was opened.
const PROVEN: Duration = Duration::from_secs(60);

pub(crate) struct Driver {
    pub(crate) context: Arc<Context>,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) options: Options,
    plan: PoolConfig,
    route: RouteFeed,
    pub(crate) latest: Arc<GroupRoute>,
    itinerary: PendingClusters,
    closers: ClosingClients,
    /// Of clusters and topics that were left while handlers ran.
    pools: Vec<Pool>,
    /// Clients in a row that failed for good.
    fatalities: u32,
    replacement: Option<Replacement>,
    assignor_hints: Arc<AssignorHints>,
}

pub(crate) enum ClientState {
    Connecting(Connecting),
    Connected(Box<Connected>),
}

impl ClientState {
    /// What its client is, or will be, opened for.
    pub(crate) fn route(&self) -> &Arc<GroupRoute> {
        match self {
            Self::Connecting(away) => &away.target,
            Self::Connected(joined) => &joined.member.route,
        }
    }

    pub(crate) fn cluster(&self) -> &ClusterName {
        &self.route().cluster.name
    }

    pub(crate) fn assigned(&self) -> Option<&AssignedPartitions> {
        match self {
            Self::Connecting(_) => None,
            Self::Connected(joined) => Some(&joined.member.assigned),
        }
    }
}

pub(crate) struct Connected {
    member: Member,
    since: Instant,
    /// Why the client was opened without some of the group's settings.
    refused_settings: Option<String>,
    departure: Option<DrainMonitor>,
    /// Opened for the first look at the cluster that is to be left.
    observer: Option<Observer>,
    detour: Option<detour::DetourProbe>,
    next_reading: Instant,
    assignor: AssignorCheck,
    /// The start offsets that the client was opened with, for a successor with another assignor.
    inherited_offsets: Option<Vec<i64>>,
}

impl Connected {
    fn failure(&self) -> Option<(&EngineError, Instant)> {
        self.assignor.failure().or_else(|| self.member.failure())
    }
}

impl Driver {
    pub(crate) fn new(
        context: Arc<Context>,
        engine: Arc<dyn Engine>,
        (options, plan): (Options, PoolConfig),
        mut route: watch::Receiver<Arc<GroupRoute>>,
        peers: Option<PeerReader>,
    ) -> Self {
        let latest = Arc::clone(&route.borrow_and_update());
        let (itinerary, closers) = (PendingClusters::default(), ClosingClients::default());
        Self {
            context,
            engine,
            options,
            plan,
            route: RouteFeed::new(route),
            latest,
            itinerary,
            closers,
            pools: Vec::new(),
            fatalities: 0,
            replacement: None,
            assignor_hints: Arc::new(AssignorHints::new(peers)),
        }
    }

    /// The same for a second client.
    pub(crate) fn beside(&self, context: Arc<Context>, route: watch::Receiver<Arc<GroupRoute>>) -> Self {
        let (options, plan) = (self.options.clone(), self.plan.clone());
        let assignor_hints = Arc::clone(&self.assignor_hints);
        Self { assignor_hints, ..Self::new(context, Arc::clone(&self.engine), (options, plan), route, None) }
    }

    /// Nothing is open yet.
    pub(crate) fn begin(&mut self) -> ClientState {
        let Some(before) = left_before(&self.latest, &self.options.mode) else {
            return ClientState::Connecting(Connecting::towards(Arc::clone(&self.latest), false));
        };
        self.itinerary.add(Arc::clone(&self.latest));
        ClientState::Connecting(Connecting { resumes: true, ..Connecting::towards(before, false) })
    }

    /// One turn: opens a client, or lets the one that is open work.
    pub(crate) fn round(&mut self, station: ClientState) -> ClientState {
        self.pools.retain(Pool::is_running);
        let station = match station {
            ClientState::Connecting(away) => self.try_open(away),
            ClientState::Connected(joined) => self.turn(joined),
        };
        self.show(&station);
        self.advance_replacement(station)
    }

    /// Clients that are still closing.
    pub(crate) fn into_closers(self) -> ClosingClients {
        self.closers
    }

    /// Waits for these, too, at its end.
    pub(crate) fn take_over(&mut self, closers: ClosingClients) {
        self.closers.take_over(closers);
    }

    fn try_open(&mut self, mut away: Connecting) -> ClientState {
        while let Some(order) = self.context.seeks.next() {
            order.refuse(&self.context.group);
        }
        if Instant::now() < away.not_before || !self.closers.has_capacity() {
            self.context.stop.wait(LOOK);
            return ClientState::Connecting(away);
        }
        if !self.choose_assignor(&mut away) {
            return ClientState::Connecting(away);
        }
        let pool = match away.pool.take() {
            Some(pool) => Ok(*pool),
            None => self.context.sizer.start(&self.plan).map_err(|e| format!("no thread for a worker: {e}")),
        };
        let opened = pool.and_then(|pool| match away.open(&self.engine, &self.options, &self.context) {
            Ok(opened) => Ok((opened, pool)),
            Err(reason) => {
                away.pool = Some(Box::new(pool));
                Err(reason)
            }
        });
        match opened {
            Ok((opened, pool)) => {
                let limits = self.options.limits();
                let member = Member::new((away.target, away.moved), opened, pool, limits);
                let now = Instant::now();
                self.context.enter(Phase::Joining);
                ClientState::Connected(Box::new(Connected {
                    refused_settings: describe_refused(&usable(&member.route, &self.options.properties).1),
                    member,
                    since: now,
                    departure: None,
                    observer: None,
                    detour: None,
                    next_reading: now,
                    assignor: AssignorCheck::new(away.negotiation),
                    inherited_offsets: away.inherited_offsets,
                }))
            }
            Err(reason) => self.refused(away, reason),
        }
    }

    fn turn(&mut self, mut joined: Box<Connected>) -> ClientState {
        let moving = !self.itinerary.is_empty();
        if moving {
            // From now on: a turn may itself wait long for an old cluster that does not answer.
            let (now, limits) = (Instant::now(), self.options.departure);
            joined.departure.get_or_insert_with(|| DrainMonitor::new(now, limits));
        }
        let directive = self.directive(&joined.member.place);
        while let Some(order) = self.context.seeks.next() {
            joined.member.seek(order, directive);
        }
        if let Err(error) = joined.member.poll_once(directive) {
            return match error.kind {
                FailureKind::Fenced => self.fenced(*joined, error),
                _ => self.replace(*joined, &error),
            };
        }
        if joined.member.assigned.new_topic_id.get().is_some() {
            return self.reopen_on_new_topic(joined.member);
        }
        if self.check_assignor(&mut joined) {
            return self.rejoin(*joined);
        }
        if joined.member.assigned.is_joined() && !joined.member.is_rejected() {
            // First, so that whoever waited for it finds it healthy.
            self.context.view().has_run = true;
            self.context.enter(Phase::Running);
        }
        match self.may_leave(&mut joined) {
            Some(leave) => self.depart(*joined, leave),
            None => ClientState::Connected(joined),
        }
    }

    fn directive(&self, place: &ClusterPlacement) -> PollDirective {
        let hold = match () {
            () if !place.handled => Some(PauseReason::Ahead),
            () if self.latest.suspended => Some(PauseReason::Suspended),
            () => None,
        };
        let is_waited_for = !self.itinerary.is_empty() || !place.handled || place.marks.is_some();
        PollDirective { hold, urgent: is_waited_for }
    }

    /// Leaves the group, by the deadline of the order to stop; how many handlers still run.
    pub(crate) fn end(mut self, station: ClientState) -> usize {
        self.abandon_itinerary(&station, "the subscription is shutting down");
        let stop = &self.context.stop;
        let fallback = Instant::now();
        let end = || stop.deadline().map_or(fallback, |deadline| deadline.end);
        let handlers = || stop.deadline().map_or(fallback, |deadline| deadline.handlers);
        let pool = match station {
            ClientState::Connected(joined) => {
                let mut member = joined.member;
                member.drain(handlers);
                member.final_commit(handlers);
                let (client, pool) = member.into_parts();
                self.closers.close(client, end());
                Some(Box::new(pool))
            }
            ClientState::Connecting(away) => away.pool,
        };
        let mut left = 0;
        for pool in pool.into_iter().map(|pool| *pool).chain(self.pools.drain(..)) {
            left += pool.drain(handlers());
            pool.abort();
        }
        if !self.closers.finish(end()) {
            warn!(group = %self.context.group, "clients are still closing; they go on in the background");
        }
        left
    }

    /// No work comes to these workers any more. What runs is waited for at the end.
    fn retire(&mut self, pool: Pool) {
        self.pools.push(pool);
    }

    fn show(&self, station: &ClientState) {
        let now = Instant::now();
        if let ClientState::Connected(joined) = station {
            let Member { route, assigned, .. } = &joined.member;
            let error = joined.failure();
            // A failure of the client before lasts until this one has its place.
            if error.is_some() || assigned.is_joined() {
                self.context.health_monitor.watch(&route.cluster.name, error, now);
            }
        }
        let mut view = self.context.view();
        view.seen = (now, SystemTime::now());
        view.route = self.latest.cluster.name.clone();
        let (route, assigned) = match station {
            ClientState::Connecting(away) => (&away.target, None),
            ClientState::Connected(joined) => (&joined.member.route, Some(&joined.member.assigned)),
        };
        view.cluster = route.cluster.name.clone();
        view.topic = route.topic.clone();
        view.assigned = assigned.cloned();
        if let ClientState::Connected(joined) = station {
            let rejected = self.replacement.as_ref().and_then(Replacement::failure);
            view.unused_settings = rejected.or_else(|| joined.refused_settings.clone());
            view.failure = joined.failure().map(|(error, _)| error.to_string());
        }
        if assigned.is_some_and(|assigned| assigned.is_joined()) {
            (view.has_run, view.without) = (true, None);
        } else {
            view.without.get_or_insert_with(SystemTime::now);
        }
    }
}
