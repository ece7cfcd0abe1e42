//! Drives one client: keeps it on the cluster that the route names. It goes to another one by itself when the route was
//! changed by hand.

mod assignor;
mod detour;
mod failing;
mod last;
mod leaving;
mod replacement;
mod rerouting;

pub(super) use last::ClosedAtLast;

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
    closing::Closers,
    context::{Context, Phase},
    holdings::Holdings,
    inspect::PauseReason,
    itinerary::Itinerary,
    member::{Member, Wish},
    moving::left_before,
    observer::Observer,
    opening::Away,
    options::Options,
    overrides::{describe_refused, usable},
    pool::{Plan, Pool},
    route_feed::RouteFeed,
    switch::Departure,
};
use crate::{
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

pub(super) struct Driver {
    pub(super) context: Arc<Context>,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) options: Options,
    plan: Plan,
    route: RouteFeed,
    pub(super) latest: Arc<GroupRoute>,
    itinerary: Itinerary,
    closers: Closers,
    /// Of clusters and topics that were left while handlers ran.
    pools: Vec<Pool>,
    /// Clients in a row that failed for good.
    fatalities: u32,
    replacement: Option<Replacement>,
    assignor_hints: Arc<AssignorHints>,
}

pub(super) enum Station {
    Away(Away),
    Joined(Box<Joined>),
}

impl Station {
    /// What its client is, or will be, opened for.
    pub(super) fn route(&self) -> &Arc<GroupRoute> {
        match self {
            Self::Away(away) => &away.target,
            Self::Joined(joined) => &joined.member.route,
        }
    }

    pub(super) fn cluster(&self) -> &ClusterName {
        &self.route().cluster.name
    }

    pub(super) fn holdings(&self) -> Option<&Holdings> {
        match self {
            Self::Away(_) => None,
            Self::Joined(joined) => Some(&joined.member.holdings),
        }
    }
}

pub(super) struct Joined {
    member: Member,
    since: Instant,
    /// Why the client was opened without some of the group's settings.
    refused_settings: Option<String>,
    departure: Option<Departure>,
    /// Opened for the first look at the cluster that is to be left.
    observer: Option<Observer>,
    detour: Option<detour::DetourProbe>,
    next_reading: Instant,
    assignor: AssignorCheck,
    /// The start offsets that the client was opened with, for a successor with another assignor.
    heritage: Option<Vec<i64>>,
}

impl Joined {
    fn failure(&self) -> Option<(&EngineError, Instant)> {
        self.assignor.failure().or_else(|| self.member.failure())
    }
}

impl Driver {
    pub(super) fn new(
        context: Arc<Context>,
        engine: Arc<dyn Engine>,
        (options, plan): (Options, Plan),
        mut route: watch::Receiver<Arc<GroupRoute>>,
        peers: Option<PeerReader>,
    ) -> Self {
        let latest = Arc::clone(&route.borrow_and_update());
        let (itinerary, closers) = (Itinerary::default(), Closers::default());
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
    pub(super) fn beside(&self, context: Arc<Context>, route: watch::Receiver<Arc<GroupRoute>>) -> Self {
        let (options, plan) = (self.options.clone(), self.plan.clone());
        let assignor_hints = Arc::clone(&self.assignor_hints);
        Self { assignor_hints, ..Self::new(context, Arc::clone(&self.engine), (options, plan), route, None) }
    }

    /// Nothing is open yet.
    pub(super) fn begin(&mut self) -> Station {
        let Some(before) = left_before(&self.latest, &self.options.mode) else {
            return Station::Away(Away::towards(Arc::clone(&self.latest), false));
        };
        self.itinerary.add(Arc::clone(&self.latest));
        Station::Away(Away { resumes: true, ..Away::towards(before, false) })
    }

    /// One turn: opens a client, or lets the one that is open work.
    pub(super) fn round(&mut self, station: Station) -> Station {
        self.pools.retain(Pool::is_running);
        let station = match station {
            Station::Away(away) => self.try_open(away),
            Station::Joined(joined) => self.turn(joined),
        };
        self.show(&station);
        self.advance_replacement(station)
    }

    /// Clients that are still closing.
    pub(super) fn into_closers(self) -> Closers {
        self.closers
    }

    /// Waits for these, too, at its end.
    pub(super) fn take_over(&mut self, closers: Closers) {
        self.closers.take_over(closers);
    }

    fn try_open(&mut self, mut away: Away) -> Station {
        while let Some(order) = self.context.orders.next() {
            order.refuse(&self.context.group);
        }
        if Instant::now() < away.not_before || !self.closers.have_room() {
            self.context.stop.wait(LOOK);
            return Station::Away(away);
        }
        if !self.choose_assignor(&mut away) {
            return Station::Away(away);
        }
        let pool = match away.pool.take() {
            Some(pool) => Ok(*pool),
            None => self.context.crew.start(&self.plan).map_err(|e| format!("no thread for a worker: {e}")),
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
                Station::Joined(Box::new(Joined {
                    refused_settings: describe_refused(&usable(&member.route, &self.options.properties).1),
                    member,
                    since: now,
                    departure: None,
                    observer: None,
                    detour: None,
                    next_reading: now,
                    assignor: AssignorCheck::new(away.negotiation),
                    heritage: away.heritage,
                }))
            }
            Err(reason) => self.refused(away, reason),
        }
    }

    fn turn(&mut self, mut joined: Box<Joined>) -> Station {
        let moving = !self.itinerary.is_empty();
        if moving {
            // From now on: a turn may itself wait long for an old cluster that does not answer.
            let (now, limits) = (Instant::now(), self.options.departure);
            joined.departure.get_or_insert_with(|| Departure::new(now, limits));
        }
        let wish = self.wish(&joined.member.place);
        while let Some(order) = self.context.orders.next() {
            joined.member.obey(order, wish);
        }
        if let Err(error) = joined.member.turn(wish) {
            return match error.kind {
                FailureKind::Fenced => self.fenced(*joined, error),
                _ => self.replace(*joined, &error),
            };
        }
        if joined.member.holdings.new_topic_id.get().is_some() {
            return self.reopen_on_new_topic(joined.member);
        }
        if self.check_assignor(&mut joined) {
            return self.rejoin(*joined);
        }
        if joined.member.holdings.is_joined() && !joined.member.is_rejected() {
            // First, so that whoever waited for it finds it healthy.
            self.context.view().has_run = true;
            self.context.enter(Phase::Running);
        }
        match self.may_leave(&mut joined) {
            Some(leave) => self.depart(*joined, leave),
            None => Station::Joined(joined),
        }
    }

    fn wish(&self, place: &ClusterPlacement) -> Wish {
        let hold = match () {
            () if !place.handled => Some(PauseReason::Ahead),
            () if self.latest.suspended => Some(PauseReason::Suspended),
            () => None,
        };
        let is_waited_for = !self.itinerary.is_empty() || !place.handled || place.marks.is_some();
        Wish { hold, hurry: is_waited_for }
    }

    /// Leaves the group, by the deadline of the order to stop; how many handlers still run.
    pub(super) fn end(mut self, station: Station) -> usize {
        self.abandon_itinerary(&station, "the subscription is shutting down");
        let stop = &self.context.stop;
        let fallback = Instant::now();
        let end = || stop.deadline().map_or(fallback, |deadline| deadline.end);
        let handlers = || stop.deadline().map_or(fallback, |deadline| deadline.handlers);
        let pool = match station {
            Station::Joined(joined) => {
                let mut member = joined.member;
                member.wind_up(handlers);
                member.last_commit(handlers);
                let (client, pool) = member.into_parts();
                self.closers.close(client, end());
                Some(Box::new(pool))
            }
            Station::Away(away) => away.pool,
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

    fn show(&self, station: &Station) {
        let now = Instant::now();
        if let Station::Joined(joined) = station {
            let Member { route, holdings, .. } = &joined.member;
            let error = joined.failure();
            // A failure of the client before lasts until this one has its place.
            if error.is_some() || holdings.is_joined() {
                self.context.supervision.watch(&route.cluster.name, error, now);
            }
        }
        let mut view = self.context.view();
        view.seen = (now, SystemTime::now());
        view.route = self.latest.cluster.name.clone();
        let (route, holdings) = match station {
            Station::Away(away) => (&away.target, None),
            Station::Joined(joined) => (&joined.member.route, Some(&joined.member.holdings)),
        };
        view.cluster = route.cluster.name.clone();
        view.topic = route.topic.clone();
        view.holdings = holdings.cloned();
        if let Station::Joined(joined) = station {
            let rejected = self.replacement.as_ref().and_then(Replacement::failure);
            view.unused_settings = rejected.or_else(|| joined.refused_settings.clone());
            view.failure = joined.failure().map(|(error, _)| error.to_string());
        }
        if holdings.is_some_and(|holdings| holdings.is_joined()) {
            (view.has_run, view.without) = (true, None);
        } else {
            view.without.get_or_insert_with(SystemTime::now);
        }
    }
}
