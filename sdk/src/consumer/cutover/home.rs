//! The subscription's own thread: keeps it on the clusters that its route names.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tracing::{error, info};
use zms_core::{
    metadata::name::ClusterName,
    migration::{Membership, Placement},
    routing::route::GroupRoute,
};

use super::{
    companion::{Outcome, SecondaryConsumer},
    driver::{ClientState, Driver},
    part::{Answering, Part},
    place::{elsewhere, standing_of},
};
use crate::consumer::{
    control::{migration_status::MigrationStatus, stop::StopDeadline, worker_monitor::WorkerMonitor},
    member::connect::Connecting,
    options::mode::Mode,
};

/// How long the own client is left alone while a companion gives its client back.
const HANDOVER: Duration = Duration::from_millis(20);
/// A member that has not seen the registry for so long waits on no target. Longer than a session, so that a restart of the
/// registry has nobody leave.
const BLIND: Duration = Duration::from_secs(60);
/// Between two attempts to have a companion.
const RECONNECT_BACKOFF: Duration = Duration::from_secs(1);

pub(crate) struct PrimaryConsumer {
    driver: Driver,
    part: Part,
    /// Where the last route wants clients.
    standing: Placement,
    companion: Option<SecondaryConsumer>,
    /// No other companion before.
    not_before: Instant,
    /// Companions that leave their cluster.
    leaving: Vec<SecondaryConsumer>,
}

impl PrimaryConsumer {
    pub(crate) fn new(driver: Driver, answering: Option<Answering>) -> Self {
        let route = &driver.latest;
        let mut part = Part::new(route.group.clone(), membership(&driver, route), answering);
        part.adopt(route);
        let standing = standing_of(route);
        let (companion, leaving) = (None, Vec::new());
        let home = Self { driver, part, standing, companion, not_before: Instant::now(), leaving };
        home.publish();
        home
    }

    /// Runs until the order to stop, and leaves the group; how many handlers still run.
    pub(crate) fn run(mut self) -> usize {
        let mut station = self.driver.begin();
        let mut monitor = WorkerMonitor::new();
        while self.driver.context.stop.deadline().is_none() {
            while let Some(route) = self.driver.news() {
                station = self.follow(station, route);
            }
            station = self.arrange(station);
            station = self.driver.round(station);
            monitor.check(&self.driver.context, &self.driver.options);
            let there = self.companion.as_ref().and_then(|there| there.context.view().assigned.clone());
            self.part.turn(&self.driver.latest, &self.driver.engine, (station.assigned(), there.as_deref()));
        }
        self.end(station)
    }

    fn follow(&mut self, station: ClientState, route: Arc<GroupRoute>) -> ClientState {
        self.part.share(&route.group, membership(&self.driver, &route));
        self.part.adopt(&route);
        self.publish();
        let standing = standing_of(&route);
        if standing.held.is_some() {
            // Everybody stays where they are, and handles nothing.
            self.tell_companion(&route);
            return station;
        }
        self.standing = standing;
        self.tell_companion(&route);
        if self.goes_by_record(&station) { station } else { self.driver.reroute(station, route) }
    }

    /// Shows what the subscription does for a move.
    fn publish(&self) {
        let moving = self.driver.latest.moving.clone();
        let beside = self.companion.as_ref().map(|companion| Arc::clone(&companion.context));
        self.driver.context.view().migration = MigrationStatus { moving, beside };
    }

    fn tell_companion(&self, route: &GroupRoute) {
        let Some(companion) = &self.companion else { return };
        if let Some(route) = elsewhere(route, &companion.cluster) {
            companion.tell(route);
        }
    }

    /// Whether the home is to be another one, and a record says what becomes of the one that was.
    fn goes_by_record(&self, station: &ClientState) -> bool {
        let (here, wanted) = (station.cluster(), &self.driver.latest.cluster.name);
        let is_awaited = self.companion.as_ref().is_some_and(|companion| companion.cluster == *wanted);
        here != wanted && (is_awaited || self.standing.on(here).is_some())
    }

    /// Brings the clients nearer to where the route wants them.
    fn arrange(&mut self, station: ClientState) -> ClientState {
        self.leaving.retain(|companion| companion.outcome(Duration::ZERO).is_none());
        if let Some(lost) = self.companion.take_if(|companion| companion.is_lost()) {
            error!(group = %self.driver.latest.group, cluster = %lost.cluster, "the client on the second cluster has panicked; opening another one");
            self.publish();
            if !self.goes_by_record(&station) && *station.cluster() != self.driver.latest.cluster.name {
                // It was to be home next, and no record speaks of this one any more.
                return self.driver.reroute(station, Arc::clone(&self.driver.latest));
            }
        }
        if self.goes_by_record(&station) {
            return self.change_places(station);
        }
        let home = station.cluster();
        // A home that no record speaks of is left by hand: it is handled to its end first, and nobody goes ahead.
        let is_known = self.standing.on(home).is_some();
        let other = self.standing.guests.iter().find(|guest| is_known && guest.cluster != *home);
        let other = other.filter(|guest| guest.handled || !self.is_blind());
        self.accompany(other.map(|guest| guest.cluster.clone()));
        station
    }

    /// Nobody would hear here that the group has gone to the target. Partitions that are kept waiting there go to members that
    /// do.
    fn is_blind(&self) -> bool {
        self.driver.context.registry_away().is_some_and(|away| away >= BLIND)
    }

    /// Another cluster is home from now on. What was handled last goes on there, where the move has a use for it.
    fn change_places(&mut self, station: ClientState) -> ClientState {
        let route = Arc::clone(&self.driver.latest);
        let next = match &self.companion {
            Some(companion) if companion.cluster == route.cluster.name => {
                companion.recall();
                match companion.outcome(HANDOVER) {
                    None => return station,
                    Some(Outcome::Back(next, closers)) => {
                        self.driver.take_over(closers);
                        *next
                    }
                    Some(Outcome::Left(_)) => {
                        ClientState::Connecting(Connecting::towards(Arc::clone(&route), true))
                    }
                }
            }
            _ => ClientState::Connecting(Connecting::towards(Arc::clone(&route), true)),
        };
        self.companion = None;
        info!(group = %route.group, from = %station.cluster(), to = %route.cluster.name, "the group has gone to the new cluster");
        self.driver.context.shared.stats.switches.increment();
        let before = station.cluster().clone();
        self.start_companion(station, &before);
        self.driver.reroute(next, route)
    }

    /// Has a companion on this cluster and nowhere else.
    fn accompany(&mut self, wanted: Option<ClusterName>) {
        if let Some(companion) =
            self.companion.take_if(|companion| Some(&companion.cluster) != wanted.as_ref())
        {
            info!(group = %self.driver.latest.group, cluster = %companion.cluster, "the move has no more use for this cluster; leaving it");
            companion.dismiss(StopDeadline::after(self.driver.options.drain_limit * 2));
            self.leaving.push(companion);
            self.publish();
        }
        let Some(wanted) = wanted.filter(|_| self.companion.is_none() && Instant::now() >= self.not_before)
        else {
            return;
        };
        if let Some(route) = elsewhere(&self.driver.latest, &wanted) {
            self.start_companion(ClientState::Connecting(Connecting::towards(route, true)), &wanted);
        }
    }

    fn start_companion(&mut self, station: ClientState, cluster: &ClusterName) {
        self.not_before = Instant::now() + RECONNECT_BACKOFF;
        let route = elsewhere(&self.driver.latest, cluster).unwrap_or_else(|| Arc::clone(station.route()));
        match SecondaryConsumer::start(&self.driver, station, route) {
            Ok(companion) => {
                self.companion = Some(companion);
                self.publish();
            }
            Err(error) => {
                error!(%cluster, %error, "no thread for a client on a second cluster; trying again");
            }
        }
    }

    fn end(self, station: ClientState) -> usize {
        let Self { driver, companion, leaving, .. } = self;
        let deadline = driver.context.stop.deadline().unwrap_or_else(|| StopDeadline::after(Duration::ZERO));
        let others: Vec<SecondaryConsumer> = companion.into_iter().chain(leaving).collect();
        // Side by side: each has the whole time.
        for companion in &others {
            companion.dismiss(deadline);
        }
        let running = driver.end(station);
        running + others.into_iter().map(|companion| companion.end(deadline.end)).sum::<usize>()
    }
}

fn membership(driver: &Driver, route: &GroupRoute) -> Membership {
    match Mode::of(&driver.options.mode, route) {
        Ok(Mode::ManualAssign(_)) => Membership::Broadcast,
        _ => Membership::Shared,
    }
}
