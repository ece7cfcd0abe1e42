//! The router's state for one topic or group in use.

use std::{
    ops::Deref,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use zms_core::{
    metadata::{GroupMeta, TopicMeta, name::TopicName, path},
    migration::failover::ClientReport,
    routing::route::Source,
    text::escaped,
};

use super::{
    adoption::Adoption,
    fault::RouteFault,
    group_topics::unfollowed_change,
    links::LinkedTopics,
    migration_writer::MigrationWriter,
    peers::group_entry,
    registration::Registration,
    route::{Resolution, Route},
    snapshot::Nodes,
    standby::StandbyClient,
    target::RouteTarget,
    task_state::TaskState,
    watch_index::EntryId,
};

/// A topic or group in use. Each lease has its own entry, so leases of the same name are independent.
pub(super) struct Entry {
    pub(super) id: EntryId,
    pub(super) target: RouteTarget,
    /// Passed to the client with each route.
    pub(super) writer: Arc<dyn MigrationWriter>,
    /// Held across registry calls.
    pub(super) registration: tokio::sync::Mutex<Registration>,
    /// The latest migration acknowledgement that has not been passed to the registration yet, and its session.
    pub(super) pending_ack: Mutex<Option<(u64, String)>>,
    /// The client's latest report, which the registration may not have yet.
    pub(super) report: Mutex<Option<ClientReport>>,
    /// Set if the client tries its topic's standby.
    pub(super) standby_client: OnceLock<Arc<StandbyClient>>,
    /// Held while a route is pushed, so that the routes of one entry are adopted in order.
    pub(super) adoption: tokio::sync::Mutex<Adoption>,
    status: watch::Sender<EntryStatus>,
    work: Mutex<TaskState>,
    /// The number of rounds that the reconciler has started.
    rounds: AtomicU64,
    wake: Notify,
    retired: AtomicBool,
}

/// The observable state of an entry, for callers that wait for the first route and for inspection.
#[derive(Debug, Clone, Default)]
pub(super) struct EntryStatus {
    /// The route in use.
    pub(super) route: Option<Route>,
    /// The topics in the group entry that the route was read from.
    pub(super) group_topics: Vec<TopicName>,
    /// The retry topic and the dead-letter topic in that entry.
    pub(super) links: Option<Arc<LinkedTopics>>,
    /// Whether the topic entry that the route was read from has a standby.
    pub(super) has_standby: bool,
    /// Whether a route is being pushed to the client.
    pub(super) adopting: bool,
    /// Why the latest read was rejected.
    pub(super) fault: Option<RouteFault>,
    /// The error of the latest read, if it failed.
    pub(super) last_error: Option<String>,
    /// Whether the registry has responded at least once.
    pub(super) answered: bool,
    /// The latest round whose result is in use.
    pub(super) confirmed: u64,
}

/// Sets [`EntryStatus::adopting`] until it is dropped, even if the task ends early. The resolve timeout does not apply
/// while the flag is set.
pub(super) struct AdoptionGuard<E: Deref<Target = Entry>>(pub(super) E);

impl<E: Deref<Target = Entry>> AdoptionGuard<E> {
    pub(super) fn begin(entry: E) -> Self {
        entry.update(|status| status.adopting = true);
        Self(entry)
    }
}

impl<E: Deref<Target = Entry>> Drop for AdoptionGuard<E> {
    fn drop(&mut self) {
        self.0.update(|status| status.adopting = false);
    }
}

impl Entry {
    pub(super) fn new(
        id: EntryId,
        target: RouteTarget,
        writer: Arc<dyn MigrationWriter>,
        registration: Registration,
    ) -> Self {
        Self {
            id,
            target,
            writer,
            registration: tokio::sync::Mutex::new(registration),
            pending_ack: Mutex::default(),
            report: Mutex::default(),
            standby_client: OnceLock::new(),
            adoption: tokio::sync::Mutex::default(),
            status: watch::Sender::default(),
            work: Mutex::default(),
            rounds: AtomicU64::new(0),
            wake: Notify::new(),
            retired: AtomicBool::new(false),
        }
    }

    /// Marks the entry as needing a read. Returns `true` if the caller must spawn the reconciler.
    pub(super) fn mark_dirty(&self) -> bool {
        let start = self.work.lock().mark_dirty();
        if !start {
            self.wake.notify_one();
        }
        start
    }

    /// Starts a round, which covers all changes signalled so far.
    pub(super) fn begin(&self) {
        self.work.lock().begin();
        self.rounds.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns the number of rounds started. Any later round has a higher number.
    pub(super) fn rounds_begun(&self) -> u64 {
        self.rounds.load(Ordering::SeqCst)
    }

    /// Records that the result of the current round is in use.
    pub(super) fn confirm(&self) {
        self.update(|status| status.confirmed = self.rounds_begun());
    }

    /// Ends a round. Returns `true` if another one is needed.
    pub(super) fn finish(&self) -> bool {
        self.work.lock().finish()
    }

    /// Waits until the entry is marked dirty or retired.
    pub(super) async fn marked(&self) {
        self.wake.notified().await;
    }

    /// Marks the entry as unused, which stops its reconciler.
    pub(super) fn retire(&self) {
        self.retired.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    pub(super) fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Acquire)
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut EntryStatus)) {
        self.status.send_modify(change);
    }

    /// Publishes the route that the client now uses.
    pub(super) fn set_route(&self, Resolution { route, nodes, .. }: &Resolution) {
        let group = group_entry(nodes);
        let topics = group.as_ref().map_or_default(GroupMeta::topic_names);
        let links =
            group.map(|it| LinkedTopics { retries: it.retry_topic, dead_letters: it.dead_letter_topic });
        let has_standby = matches!(route, Route::Topic(route) if has_standby(&route.topic, nodes));
        self.update(|status| {
            status.has_standby = has_standby;
            status.links = links.map(Arc::new);
            let is_change = status.route.is_some() && status.group_topics != topics;
            status.group_topics = topics;
            if is_change && let Some(reason) = self.unfollowed_change(status) {
                tracing::warn!(entry = %self.target, "{}", escaped(&reason));
            }
            status.answered |= route.source() == Source::Registry;
            status.route = Some(route.clone());
            status.fault = None;
        });
    }

    /// Returns whether the client keeps its route against a registry that has gone back in time.
    pub(super) fn keeps_route(&self) -> bool {
        matches!(self.status.borrow().fault, Some(RouteFault::Restored { .. }))
    }

    pub(super) fn has_standby(&self) -> bool {
        self.status.borrow().has_standby
    }

    pub(super) fn status(&self) -> watch::Receiver<EntryStatus> {
        self.status.subscribe()
    }

    /// Returns why the route in use differs from the one in the registry, if it does.
    pub(super) fn stale_reason(&self) -> Option<String> {
        let status = self.status.borrow();
        status
            .route
            .as_ref()
            .and(status.fault.as_ref())
            .map(ToString::to_string)
            .or_else(|| self.unfollowed_change(&status))
    }

    pub(super) fn unfollowed_change(&self, status: &EntryStatus) -> Option<String> {
        status.route.as_ref().and_then(|_| unfollowed_change(self.target.share(), &status.group_topics))
    }
}

fn has_standby(topic: &TopicName, nodes: &Nodes) -> bool {
    let path = path::topic(topic);
    let entry =
        nodes.get(path.as_str()).and_then(|node| TopicMeta::parse(&path, &node.as_ref()?.data).ok()?);
    entry.is_some_and(|entry| entry.standby.is_some())
}
