//! The pauses that the application or an operator has asked for.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use parking_lot::Mutex;
use tokio::sync::watch;
use zms_core::routing::route::GroupRoute;

use crate::consumer::status::inspection::PauseReason;

/// The pauses of one topic of a subscription. The poll loop stops fetching for them, and workers check them
/// before each call.
#[derive(Default)]
pub(crate) struct Pauses {
    // Locked only to change or read the set, which is nearly always empty.
    paused: Mutex<Paused>,
    /// Whether anything is paused, so that a call usually needs no lock.
    is_any: AtomicBool,
    /// The routes whose suspension applies: the reader's own and, for a retry topic, that of its group.
    routes: Vec<watch::Receiver<Arc<GroupRoute>>>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Paused {
    pub(crate) all: bool,
    pub(crate) partitions: BTreeSet<i32>,
    is_suspended: bool,
    /// The topic is a retry topic. `partitions` then names the partitions that its messages came from.
    is_of_retries: bool,
}

impl Pauses {
    /// `retries_of` is the route of the group whose retry topic the reader consumes, if it does.
    pub(crate) fn new(
        route: watch::Receiver<Arc<GroupRoute>>,
        retries_of: Option<watch::Receiver<Arc<GroupRoute>>>,
    ) -> Self {
        Self {
            paused: Mutex::new(Paused { is_of_retries: retries_of.is_some(), ..Paused::default() }),
            is_any: AtomicBool::new(false),
            routes: std::iter::once(route).chain(retries_of).collect(),
        }
    }

    pub(crate) fn current(&self) -> Paused {
        self.paused.lock().clone()
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut Paused)) {
        let mut paused = self.paused.lock();
        change(&mut paused);
        self.is_any.store(paused.is_requested() || paused.is_suspended, SeqCst);
    }

    /// Applies the suspension in the latest routes.
    pub(crate) fn follow_suspension(&self) {
        let is_suspended = self.routes.iter().any(|route| route.borrow().suspended);
        self.change(|paused| paused.is_suspended = is_suspended);
    }

    /// Returns `false` if [`stops_calls`](Self::stops_calls) is `false` for every partition.
    #[inline]
    pub(crate) fn is_any(&self) -> bool {
        self.is_any.load(SeqCst)
    }

    /// Returns `true` if no call may begin for a message whose `Delivery` names `partition`.
    pub(crate) fn stops_calls(&self, partition: i32) -> bool {
        let paused = self.paused.lock();
        paused.all || paused.is_suspended || paused.partitions.contains(&partition)
    }
}

impl Paused {
    /// Returns the pause reason if the application has stopped the fetching of `partition`.
    pub(crate) fn reason(&self, partition: i32) -> Option<PauseReason> {
        let is_named = !self.is_of_retries && self.partitions.contains(&partition);
        (self.all || is_named).then_some(PauseReason::Requested)
    }

    /// Returns `true` if the application has paused any partition.
    pub(crate) fn is_requested(&self) -> bool {
        self.all || !self.partitions.is_empty()
    }
}
