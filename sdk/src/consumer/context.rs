//! What the handle and the poll thread of a subscription share.

mod looking;
mod moves;

pub(super) use moves::Journey;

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
    control::Orders,
    enrolment::RegistryProbe,
    error::Fault,
    health::PersistentFailureKind,
    holdings::{Books, Holdings},
    pool::Crew,
    stop::Stop,
    subscription::Dropped,
    supervision::Supervision,
};

pub(super) struct Context {
    pub(super) group: GroupName,
    pub(super) books: Arc<Books>,
    pub(super) crew: Arc<Crew>,
    pub(super) stop: Stop,
    pub(super) orders: Orders,
    pub(super) supervision: Supervision,
    /// Why the subscription ends by itself.
    pub(super) fault: OnceLock<Fault>,
    pub(super) dropped: OnceLock<Dropped>,
    pub(super) phase: watch::Sender<Phase>,
    registry: Option<RegistryProbe>,
    view: Mutex<View>,
}

/// How far a subscription has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Phase {
    Opening,
    Refused(String),
    Joining,
    Running,
    /// Ended, with this many handlers left running.
    Closed(usize),
}

/// What can be seen of the poll thread's state.
pub(super) struct View {
    pub(super) cluster: ClusterName,
    pub(super) topic: TopicName,
    pub(super) route: ClusterName,
    pub(super) holdings: Option<Arc<Holdings>>,
    pub(super) failure: Option<String>,
    /// Why settings from the registry are not in use.
    pub(super) unused_settings: Option<String>,
    pub(super) journey: Journey,
    /// It has had an assignment at some time.
    pub(super) has_run: bool,
    /// Since when it has none.
    pub(super) without: Option<SystemTime>,
    /// When the poll thread last came round.
    pub(super) seen: (Instant, SystemTime),
}

impl Context {
    pub(super) fn new(
        books: Arc<Books>,
        crew: Arc<Crew>,
        route: &GroupRoute,
        registry: Option<RegistryProbe>,
    ) -> Self {
        Self {
            group: route.group.clone(),
            books,
            crew,
            stop: Stop::default(),
            orders: Orders::default(),
            supervision: Supervision::default(),
            fault: OnceLock::new(),
            dropped: OnceLock::new(),
            phase: watch::Sender::new(Phase::Opening),
            registry,
            view: Mutex::new(View {
                cluster: route.cluster.name.clone(),
                topic: route.topic.clone(),
                route: route.cluster.name.clone(),
                holdings: None,
                failure: None,
                unused_settings: None,
                journey: Journey::default(),
                has_run: false,
                without: Some(SystemTime::now()),
                seen: (Instant::now(), SystemTime::now()),
            }),
        }
    }

    /// For a second client of the same subscription, which shares what it counts and its limits, and is ended by itself.
    pub(super) fn beside(&self, route: &GroupRoute) -> Self {
        Self::new(Arc::clone(&self.books), Arc::clone(&self.crew), route, None)
    }

    // A plain lock: held to copy a few fields, never across a call to a client.
    pub(super) fn view(&self) -> MutexGuard<'_, View> {
        self.view.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// For how long the registry has been away.
    pub(super) fn registry_away(&self) -> Option<Duration> {
        let since = self.registry.as_ref().and_then(|probe| (probe.away_since)())?;
        // A clock that was set back says nothing.
        Some(since.elapsed().unwrap_or_default())
    }

    /// Moves on to `phase`; waiters wake only when it is another one. A closed subscription stays closed.
    pub(super) fn enter(&self, phase: Phase) {
        self.phase.send_if_modified(|present| {
            let news = !matches!(present, Phase::Closed(_)) && *present != phase;
            if news {
                *present = phase;
            }
            news
        });
    }

    /// The subscription ends by itself, for this reason.
    pub(super) fn fail(&self, fault: Fault) {
        let cluster = self.view().cluster.clone();
        let reason = fault.to_string();
        self.supervision.fail(PersistentFailureKind::Ended, &cluster, &reason, Instant::now());
        self.view().failure = Some(reason);
        // The first one is the cause.
        let _ = self.fault.set(fault);
    }
}
