//! A client on a second cluster, on a thread of its own.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use crossbeam_channel::{Receiver, RecvTimeoutError, bounded};
use tokio::sync::watch;
use zms_core::{metadata::name::ClusterName, routing::route::GroupRoute};

use super::driver::{ClientState, Driver};
use crate::consumer::{
    control::{context::Context, stop::StopDeadline},
    member::close::ClosingClients,
};

pub(super) struct SecondaryConsumer {
    pub(super) cluster: ClusterName,
    pub(super) context: Arc<Context>,
    route: watch::Sender<Arc<GroupRoute>>,
    recalled: Arc<AtomicBool>,
    outcome: Receiver<Outcome>,
    thread: JoinHandle<()>,
}

/// How long one that nobody waits for may take to leave.
const FAREWELL: Duration = Duration::from_secs(10);

/// What became of it.
pub(super) enum Outcome {
    /// It was recalled: here is its client, and those that are still closing.
    Back(Box<ClientState>, ClosingClients),
    /// It has left, with so many handlers still running.
    Left(usize),
}

impl SecondaryConsumer {
    /// Has `station` driven on a thread of its own, on the cluster of `route`.
    pub(super) fn start(home: &Driver, station: ClientState, route: Arc<GroupRoute>) -> io::Result<Self> {
        let context = Arc::new(home.context.beside(&route));
        let (sender, receiver) = watch::channel(Arc::clone(&route));
        let recalled = Arc::<AtomicBool>::default();
        let (outcome_is, outcome) = bounded(1);
        let mut driver = home.beside(Arc::clone(&context), receiver);
        let (order, cluster) = (Arc::clone(&recalled), route.cluster.name.clone());
        let name = format!("zms-{}-move", route.group);
        let thread = thread::Builder::new().name(name).spawn(move || {
            let mut station = driver.reroute(station, route);
            while driver.context.stop.deadline().is_none() {
                if order.load(Relaxed) {
                    // Whoever recalled it may have ended meanwhile; the client then closes in the background.
                    return drop(outcome_is.send(Outcome::Back(Box::new(station), driver.into_closers())));
                }
                if let Some(route) = driver.news() {
                    station = driver.reroute(station, route);
                }
                station = driver.round(station);
            }
            drop(outcome_is.send(Outcome::Left(driver.end(station))));
        })?;
        Ok(Self { cluster, context, route: sender, recalled, outcome, thread })
    }

    /// Another route, on the same cluster.
    pub(super) fn tell(&self, route: Arc<GroupRoute>) {
        self.route.send_replace(route);
    }

    /// Has it give its client back.
    pub(super) fn recall(&self) {
        self.recalled.store(true, Relaxed);
    }

    /// Has it finish what runs, commit, and leave its cluster.
    pub(super) fn dismiss(&self, deadline: StopDeadline) {
        self.context.stop.request(deadline);
    }

    /// Whether its thread has panicked, and its client is gone with it.
    pub(super) fn is_lost(&self) -> bool {
        self.thread.is_finished() && self.outcome.is_empty()
    }

    /// What became of it, within `limit`; `None` while it goes on.
    pub(super) fn outcome(&self, limit: Duration) -> Option<Outcome> {
        match self.outcome.recv_timeout(limit) {
            Ok(outcome) => Some(outcome),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => Some(Outcome::Left(0)),
        }
    }

    /// Waits for its end until `patience` ends; how many of its handlers still run.
    pub(super) fn end(self, patience: Instant) -> usize {
        match self.outcome(patience.saturating_duration_since(Instant::now())) {
            Some(Outcome::Left(running)) => running,
            Some(Outcome::Back(..)) | None => 0,
        }
    }
}

impl Drop for SecondaryConsumer {
    /// Also when whoever had it panics: nobody else would tell it to leave its cluster. An earlier order holds.
    fn drop(&mut self) {
        self.dismiss(StopDeadline::after(FAREWELL));
    }
}
