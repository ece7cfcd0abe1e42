//! The router: the table of entries, and the dispatch of watch and session events to them.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, OnceLock, Weak},
    time::{Duration, SystemTime},
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::{Semaphore, oneshot, watch},
    time::Instant,
};
use zms_core::{
    metadata::{
        ChangeId, ClusterSpec,
        name::{GroupName, TopicName},
    },
    migration::registration::RegistrationData,
};

use super::{
    config::RoutingConfig,
    entry::Entry,
    error::ResolveError,
    group_topics::TopicShare,
    inspection::{EntryInspection, RoutingCounters, RoutingInspection},
    interner::Interner,
    lease::{GroupLease, Lease, TopicLease, unregister},
    migration_writer::EntryWriter,
    provenance::KnownIdentity,
    registration::Registration,
    route::Route,
    secrets::Secrets,
    sink::TopicSink,
    snapshot::{Snapshot, now_ms},
    standby::TrialSignal,
    target::RouteTarget,
    watch_index::{EntryId, WatchIndex},
};
use crate::{
    registry::port::{ChangeListener, Session, SessionState, SharedRegistry},
    settings::SecurityGuard,
};

/// Keeps the routes of all topics and groups of one handle up to date.
///
/// An event only marks the affected entries dirty. Each dirty entry has exactly one task, so a slow entry never delays
/// another, and an idle entry has no task.
pub(crate) struct Router {
    me: Weak<Self>,
    pub(super) registry: SharedRegistry,
    pub(super) config: RoutingConfig,
    pub(super) runtime: Handle,
    pub(super) session: watch::Receiver<Session>,
    /// Limits concurrent registry calls, so that a full re-read does not flood the registry.
    pub(super) calls: Semaphore,
    /// The snapshot counts its own failures.
    pub(super) counters: Mutex<RoutingCounters>,
    pub(super) snapshot: Arc<Snapshot>,
    pub(super) secrets: Secrets,
    pub(super) security: SecurityGuard,
    pub(super) clusters: Interner<ClusterSpec>,
    /// Held across the read of the identity, so that the entries share it.
    pub(super) identity: tokio::sync::Mutex<KnownIdentity>,
    /// Set once a client tries its topic's standby.
    pub(super) trials: OnceLock<Arc<TrialSignal>>,
    /// No registry or client code is called under this lock.
    table: Mutex<Table>,
    /// The start of the current outage, on the monotonic clock and the wall clock.
    down_since: Mutex<Option<(Instant, SystemTime)>>,
    pub(super) stop: watch::Sender<bool>,
    /// The last change of each path for which a warning was logged.
    reported: Mutex<BTreeMap<String, ChangeId>>,
}

#[derive(Default)]
struct Table {
    entries: BTreeMap<EntryId, Arc<Entry>>,
    watches: WatchIndex,
    last_id: u64,
    closed: bool,
}

impl Router {
    /// Starts the router. Must be called within a tokio runtime, which then runs its tasks.
    pub(crate) fn start(registry: SharedRegistry, config: RoutingConfig) -> Arc<Self> {
        let mut session = registry.session();
        let at_start = *session.borrow_and_update();
        let unreachable_since = with_wall_clock(config.unreachable_since.unwrap_or_else(Instant::now));
        let snapshot = Arc::new(Snapshot::new(config.snapshot.clone(), &config.registry));
        let router = Arc::new_cyclic(|me| Self {
            me: Weak::clone(me),
            runtime: Handle::current(),
            session: session.clone(),
            calls: Semaphore::new(config.concurrent_calls.max(1)),
            counters: Mutex::default(),
            snapshot: Arc::clone(&snapshot),
            secrets: Secrets::new(config.secrets.clone()),
            security: SecurityGuard::default(),
            clusters: Interner::default(),
            identity: tokio::sync::Mutex::default(),
            trials: OnceLock::new(),
            table: Mutex::default(),
            down_since: Mutex::new((at_start.state != SessionState::Connected).then_some(unreachable_since)),
            stop: watch::Sender::new(false),
            reported: Mutex::default(),
            registry,
            config,
        });
        let listener: Weak<dyn ChangeListener> = Arc::downgrade(&router) as _;
        router.registry.listen(listener);
        router.runtime.spawn(snapshot.write_until(router.stop.subscribe()));
        router.runtime.spawn(follow_session(Arc::downgrade(&router), session, at_start));
        router
    }

    /// Resolves a topic and pushes its routes to `sink` until the lease is dropped.
    ///
    /// Waits up to `resolve_timeout` for a route, and then for as long as the sink takes to adopt it. Dropping the
    /// future releases the topic.
    pub(crate) async fn topic(
        self: &Arc<Self>,
        topic: &TopicName,
        sink: Arc<dyn TopicSink>,
    ) -> Result<TopicLease, ResolveError> {
        let lease = self.resolve(RouteTarget::topic(topic.clone(), sink)).await?;
        Ok(TopicLease(lease))
    }

    /// Like [`Router::topic`], but returns `None` if `unwanted` completes before there is a route. An adoption in
    /// progress always finishes.
    pub(crate) async fn topic_unless(
        self: &Arc<Self>,
        topic: &TopicName,
        sink: Arc<dyn TopicSink>,
        unwanted: impl Future<Output = ()>,
    ) -> Result<Option<TopicLease>, ResolveError> {
        let lease = self.open(RouteTarget::topic(topic.clone(), sink))?;
        let has_route = self.first_adoption(&lease.entry, unwanted).await?;
        Ok(has_route.then(|| TopicLease(lease)))
    }

    /// Like [`Router::member`], with a default registration.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) async fn group(self: &Arc<Self>, group: &GroupName) -> Result<GroupLease, ResolveError> {
        self.member(group, RegistrationData::new(zms_core::migration::registration::Role::Member)).await
    }

    /// Resolves a group and registers a member with `registration` as its initial data. Timeout and cancellation are as
    /// for [`Router::topic`].
    pub(crate) async fn member(
        self: &Arc<Self>,
        group: &GroupName,
        registration: RegistrationData,
    ) -> Result<GroupLease, ResolveError> {
        let lease = self.resolve(RouteTarget::group(group.clone(), registration)).await?;
        GroupLease::new(lease).ok_or(ResolveError::Closed)
    }

    /// Like [`Router::member`], for one of the group's several topics.
    pub(crate) async fn member_for(
        self: &Arc<Self>,
        group: &GroupName,
        share: TopicShare,
        registration: RegistrationData,
    ) -> Result<GroupLease, ResolveError> {
        let lease = self.resolve(RouteTarget::group_share(group.clone(), share, registration)).await?;
        GroupLease::new(lease).ok_or(ResolveError::Closed)
    }

    /// Resolves a topic for a standalone reader, which does not register. `group` only names the reader in its routes.
    pub(crate) async fn reader(
        self: &Arc<Self>,
        topic: &TopicName,
        group: &GroupName,
    ) -> Result<GroupLease, ResolveError> {
        let lease = self.resolve(RouteTarget::reader(topic.clone(), group.clone())).await?;
        GroupLease::new(lease).ok_or(ResolveError::Closed)
    }

    /// Returns the current state of all entries.
    pub(crate) fn inspect(&self) -> RoutingInspection {
        let (counters, failed_snapshots) = (*self.counters.lock(), self.snapshot.failures());
        let age = |at| Duration::from_millis(now_ms().saturating_sub(at));
        RoutingInspection {
            entries: self.entries().iter().map(|entry| inspect_entry(entry)).collect(),
            counters: RoutingCounters { failed_snapshots, ..counters },
            snapshot_age: self.snapshot.written_at_ms().map(age),
        }
    }

    /// Returns the topics whose producers use a stale route, each with the reason.
    pub(crate) fn stale_topics(&self) -> Vec<(TopicName, String)> {
        let stale = |entry: &Arc<Entry>| match &entry.target {
            RouteTarget::Topic { topic, .. } => entry.stale_reason().map(|reason| (topic.clone(), reason)),
            RouteTarget::Group { .. } | RouteTarget::Reader { .. } => None,
        };
        self.entries().iter().filter_map(stale).collect()
    }

    /// Returns a warning for each cluster in use whose entry has lost its security settings.
    pub(crate) fn refused_downgrades(&self) -> Vec<String> {
        let is_used = |path: &str| self.table.lock().watches.watchers(path).next().is_some();
        let warnings = self.security.warnings().into_iter();
        warnings.filter_map(|(path, warning)| is_used(&path).then_some(warning)).collect()
    }

    /// Releases all leases, writes the snapshot and stops all tasks, within `limit`. Later resolutions fail. Does not
    /// close the registry. Idempotent.
    pub(crate) async fn close(self: &Arc<Self>, limit: Duration) {
        let entries = {
            let mut table = self.table.lock();
            table.closed = true;
            std::mem::take(&mut table.entries)
        };
        // Run both concurrently, so that an unresponsive registry cannot prevent the snapshot write.
        let leave = join_all(entries.into_values().map(|entry| self.retire(entry)));
        let work = async { tokio::join!(leave, self.snapshot.flush()) };
        if tokio::time::timeout(limit, work).await.is_err() {
            tracing::warn!(?limit, "timed out removing registrations; they expire with the session");
        }
        self.stop.send_replace(true);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.table.lock().closed
    }

    async fn resolve(self: &Arc<Self>, target: RouteTarget) -> Result<Lease, ResolveError> {
        let lease = self.open(target)?;
        self.first_adoption(&lease.entry, std::future::pending()).await?;
        Ok(lease)
    }

    fn open(self: &Arc<Self>, target: RouteTarget) -> Result<Lease, ResolveError> {
        let registration = Registration::of(&target, &self.config);
        let entry = {
            let mut table = self.table.lock();
            if table.closed {
                return Err(ResolveError::Closed);
            }
            table.last_id += 1;
            let id = EntryId(table.last_id);
            let entry = Arc::new_cyclic(|entry| {
                let writer = EntryWriter { router: Weak::clone(&self.me), entry: Weak::clone(entry) };
                Entry::new(id, target, Arc::new(writer), registration)
            });
            table.entries.insert(id, Arc::clone(&entry));
            entry
        };
        self.mark_dirty(&entry);
        Ok(Lease { router: Arc::clone(self), entry })
    }

    /// Releases an entry and unregisters it in the background. The returned future completes after the first attempt.
    pub(super) fn retire(self: &Arc<Self>, entry: Arc<Entry>) -> impl Future<Output = ()> + use<> {
        entry.retire();
        let mut table = self.table.lock();
        table.entries.remove(&entry.id);
        table.watches.remove(entry.id);
        drop(table);
        let (tried, first_attempt) = oneshot::channel();
        self.runtime.spawn(unregister(Arc::clone(self), entry, tried));
        async move {
            // An error means that the task has ended, which also ends the wait.
            first_attempt.await.unwrap_or_default();
        }
    }

    /// Returns the shared copy of `path`.
    pub(super) fn shared(&self, path: &str) -> Arc<str> {
        self.table.lock().watches.shared(path)
    }

    pub(super) fn update_watches(&self, entry: &Entry, change: impl FnOnce(&mut WatchIndex)) {
        let mut table = self.table.lock();
        // An entry that was released in the meantime must not be indexed again.
        if table.entries.contains_key(&entry.id) {
            change(&mut table.watches);
        }
    }

    /// Returns the time at which an unresolved entry falls back to the snapshot.
    pub(super) fn grace_end(&self) -> Instant {
        let since = *self.down_since.lock();
        since.map_or_else(Instant::now, |(since, _)| since) + self.config.offline_grace
    }

    /// Returns the start of the current registry outage, if any.
    pub(crate) fn away_since(&self) -> Option<SystemTime> {
        self.down_since.lock().map(|(_, since)| since)
    }

    /// Returns `true` once for each change of `path`. Many entries share a cluster node, and only one should log a
    /// warning.
    pub(super) fn is_first_report(&self, path: &str, changed: ChangeId) -> bool {
        let mut reported = self.reported.lock();
        reported.insert(path.to_owned(), changed) != Some(changed)
    }

    fn session_changed(&self, before: Session, now: Session) {
        let connected = now.state == SessionState::Connected;
        let mut down_since = self.down_since.lock();
        *down_since =
            if connected { None } else { down_since.or_else(|| Some(with_wall_clock(Instant::now()))) };
        drop(down_since);
        if before.state == SessionState::Connected && now.state == SessionState::Disconnected {
            tracing::warn!("lost the connection to the registry; keeping all routes until it is restored");
        }
        if connected && now.connection != before.connection {
            if before.connection > 0 {
                self.counters.lock().reconnects += 1;
                tracing::info!(epoch = now.epoch, "reconnected to the registry; re-reading all entries");
            }
            self.mark_all_dirty();
        }
    }

    fn mark_all_dirty(&self) {
        for entry in self.entries() {
            self.mark_dirty(&entry);
        }
    }

    pub(super) fn mark_dirty(&self, entry: &Arc<Entry>) {
        if entry.mark_dirty()
            && let Some(router) = self.me.upgrade()
        {
            self.runtime.spawn(router.reconcile(Arc::clone(entry)));
        }
    }

    pub(super) fn entries(&self) -> Vec<Arc<Entry>> {
        self.table.lock().entries.values().cloned().collect()
    }
}

impl ChangeListener for Router {
    fn changed(&self, path: &str) {
        let concerned: Vec<Arc<Entry>> = {
            let table = self.table.lock();
            table.watches.watchers(path).filter_map(|id| table.entries.get(&id).cloned()).collect()
        };
        for entry in concerned {
            self.mark_dirty(&entry);
        }
    }
}

impl fmt::Debug for Router {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Router").field("session", &*self.session.borrow()).finish_non_exhaustive()
    }
}

/// Marks all entries dirty after each reconnect, and periodically in case a watch event was lost. Holds only a weak
/// reference while it waits, so that an unused router is dropped.
async fn follow_session(router: Weak<Router>, mut session: watch::Receiver<Session>, mut seen: Session) {
    let Some((mut stop, every)) = router.upgrade().map(|it| (it.stop.subscribe(), it.config.reread_every))
    else {
        return;
    };
    let mut next_reread = Instant::now() + jittered(every);
    loop {
        let is_time = tokio::select! {
            changed = session.changed() => match changed {
                Ok(()) => false,
                Err(_) => return,
            },
            () = tokio::time::sleep_until(next_reread) => true,
            _ = stop.wait_for(|stopped| *stopped) => return,
        };
        let Some(router) = router.upgrade() else { return };
        if is_time {
            next_reread = Instant::now() + jittered(every);
            router.counters.lock().rereads += 1;
            router.mark_all_dirty();
            continue;
        }
        let now = *session.borrow_and_update();
        router.session_changed(seen, now);
        if now.state == SessionState::Closed {
            return;
        }
        seen = now;
    }
}

/// Returns a random duration within 25% of `mean`.
fn jittered(mean: Duration) -> Duration {
    mean * 3 / 4 + mean / 2 * fastrand::u32(..1000) / 1000
}

fn with_wall_clock(since: Instant) -> (Instant, SystemTime) {
    let now = SystemTime::now();
    (since, now.checked_sub(since.elapsed()).unwrap_or(now))
}

fn inspect_entry(entry: &Entry) -> EntryInspection {
    let status = entry.status();
    let status = status.borrow();
    let fault = status.fault.as_ref().map(ToString::to_string);
    EntryInspection {
        entry: entry.target.to_string(),
        route: status.route.as_ref().map(|route| (route.cluster().clone(), route.source())),
        trouble: fault.or_else(|| entry.unfollowed_change(&status)).or_else(|| status.last_error.clone()),
        moving: status.route.as_ref().and_then(Route::moving),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jitter_spreads_around_the_mean() {
        let mean = Duration::from_secs(60);
        let drawn: Vec<Duration> = (0..1000).map(|_| jittered(mean)).collect();
        assert!(drawn.iter().all(|delay| *delay >= mean * 3 / 4 && *delay < mean * 5 / 4));
        assert!(drawn.iter().any(|delay| *delay < mean) && drawn.iter().any(|delay| *delay > mean));
    }
}
