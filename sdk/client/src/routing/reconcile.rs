//! The reconciler of an entry. Each round registers the client, reads the entry's nodes and adopts the resulting route.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::FutureExt;
use zms_core::{
    backoff::Backoff,
    metadata::{name::TopicName, settings::backup_path},
    routing::route::Source,
    text::escaped,
};

use super::{
    adoption::{Adoption, Comparison},
    entry::{AdoptionGuard, Entry},
    fault::{Rejection, RouteFault},
    read::{self, NodeSource, ReadContext, ReadOutcome, ReadResult},
    registration::RegistrationStatus,
    restore::Verdict,
    route::{Resolution, Route},
    router::Router,
    sink::TopicSink,
    standby::Standby,
    target::RouteTarget,
};
use crate::{
    registry::port::{BoxFuture, Node, RegistryError, SessionState},
    settings::ReadError,
};

/// The result of a round in which all registry calls succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Round {
    /// Nothing to do until the next change.
    Settled,
    /// The nodes were inconsistent. Read them again after a backoff.
    Again,
}

impl Router {
    /// Runs rounds until the entry is clean. The task then ends, so an idle entry has no task.
    pub(super) async fn reconcile(self: Arc<Self>, entry: Arc<Entry>) {
        let mut attempt = 0_u32;
        while !entry.is_retired() {
            entry.begin();
            let again = match self.round(&entry).await {
                Ok(Round::Settled) => false,
                Ok(Round::Again) => true,
                Err(error) => self.failed(&entry, &error),
            };
            if again {
                attempt = attempt.saturating_add(1);
                let delay = RETRY.delay(attempt, fastrand::u64(..));
                let _elapsed_or_marked = tokio::time::timeout(delay, entry.marked()).await;
                continue;
            }
            attempt = 0;
            if !entry.finish() {
                return;
            }
        }
    }

    /// Runs one round. If a registry call fails, nothing is adopted.
    async fn round(&self, entry: &Entry) -> Result<Round, RegistryError> {
        let session = *self.session.borrow();
        if session.state != SessionState::Connected {
            return Err(RegistryError::Unavailable { reason: "not connected".to_owned() });
        }
        let registered = self.register(entry, session.epoch).await?;
        let reader = LiveNodes { router: self, entry: Some(entry), watches: true };
        let context = reader.context(session.epoch);
        let mut is_repeated = false;
        let result = loop {
            let result = read::read(&entry.target, bound_topic(entry), context).await?;
            // A forced migration waits for no client, so it may have cut over between the reads of its record and
            // of the entry. A producer would then send new messages to the target before it resends older ones.
            if is_repeated || !looks_like_manual_switch(entry, &result.outcome) {
                break result;
            }
            is_repeated = true;
        };
        self.update_watches(entry, |watches| {
            watches.retain(entry.id, |path| result.nodes.contains_key(path));
        });
        // If the session expired during the read, the client was unregistered for part of it, and a migration may have
        // advanced without waiting for this client.
        if self.session.borrow().epoch != session.epoch {
            return Ok(Round::Again);
        }
        entry.update(|status| status.last_error = None);
        let lacks_registration = matches!(registered, RegistrationStatus::NoParent);
        match result.outcome {
            ReadOutcome::Changing => return Ok(Round::Again),
            ReadOutcome::Route(_) if lacks_registration => return Ok(Round::Again),
            ReadOutcome::Refused(Rejection { fault: RouteFault::Missing, .. }) => {
                entry.registration.lock().await.parent_was_deleted();
            }
            _ => {}
        }
        // Boxed, so that the rounds that wait for a permit stay small.
        let verdict = Box::pin(self.check_for_restore(entry, &result, session.connection)).await?;
        let ReadResult { outcome, nodes } = result;
        match (verdict, outcome) {
            (Verdict::Keep, _) => Ok(Round::Settled),
            (Verdict::RegisterAgain, _) | (_, ReadOutcome::Changing) => Ok(Round::Again),
            (Verdict::Follow(_), ReadOutcome::Refused(rejection)) => {
                self.record_rejection(entry, &mut *entry.adoption.lock().await, rejection);
                Ok(Round::Settled)
            }
            (Verdict::Follow(provenance), ReadOutcome::Route(route)) => {
                let round = self.adopt(entry, Resolution { route, nodes, provenance }).await;
                if entry.status().borrow().fault.is_none() {
                    Box::pin(self.withdraw_kept_route(entry)).await?;
                }
                Ok(round)
            }
        }
    }

    /// Returns whether a topic currently resolves, and saves its nodes in the snapshot. Sets no watch.
    pub(crate) async fn is_resolvable(&self, topic: &TopicName, sink: Arc<dyn TopicSink>) -> bool {
        let session = *self.session.borrow();
        if session.state != SessionState::Connected {
            return false;
        }
        let reader = LiveNodes { router: self, entry: None, watches: false };
        let target = RouteTarget::topic(topic.clone(), sink);
        let Ok(result) = read::read(&target, None, reader.context(session.epoch)).await else { return false };
        match (self.check_against_snapshot(&target, &result, session.connection).await, result) {
            (Ok(Some(provenance)), ReadResult { outcome: ReadOutcome::Route(route), nodes }) => {
                self.save(&target, &Resolution { route, nodes, provenance });
                true
            }
            // A producer will decide between the snapshot's route and that of the restored registry.
            (Ok(None), _) => true,
            _ => false,
        }
    }

    /// Reads a topic's standby. Also returns the paths that were read, which are watched.
    pub(super) async fn read_standby(
        &self,
        topic: &TopicName,
    ) -> Result<(Option<Standby>, Vec<String>), RegistryError> {
        let reader = LiveNodes { router: self, entry: None, watches: true };
        let epoch = self.session.borrow().epoch;
        read::read_standby(topic, reader.context(epoch)).await
    }

    async fn register(&self, entry: &Entry, epoch: u64) -> Result<RegistrationStatus, RegistryError> {
        let mut registration = entry.registration.lock().await;
        let registered = {
            let _permit = self.calls.acquire().await;
            registration.ensure(&*self.registry, epoch).await?
        };
        if let RegistrationStatus::Refused(Some(error)) = &registered {
            self.counters.lock().failed_registrations += 1;
            tracing::warn!(entry = %entry.target, error = %escaped(&error),
                "cannot register; continuing unregistered");
        }
        Ok(registered)
    }

    /// Applies a route read from the registry. All live route changes go through here.
    async fn adopt(&self, entry: &Entry, resolution: Resolution) -> Round {
        let mut adoption = entry.adoption.lock().await;
        if entry.is_retired() {
            return Round::Settled;
        }
        let comparison = adoption.compare(&resolution);
        if let Comparison::Older(rejection) = comparison {
            self.counters.lock().stale_reads += 1;
            self.record_rejection(entry, &mut adoption, rejection);
            return Round::Settled;
        }
        // Deleting the node also deleted the registration below it.
        if adoption.was_recreated(&resolution.nodes, &entry.target.path()) {
            entry.registration.lock().await.parent_was_deleted();
            adoption.forget_version(&entry.target.path());
            return Round::Again;
        }
        if comparison == Comparison::New && !self.push(entry, &resolution.route).await {
            return Round::Settled;
        }
        self.save(&entry.target, &resolution);
        entry.set_route(&resolution);
        adoption.adopted(resolution);
        entry.confirm();
        Round::Settled
    }

    /// Pushes a route to the client. Returns `false` if the client panicked; the next event then retries.
    pub(super) async fn push(&self, entry: &Entry, route: &Route) -> bool {
        let adopting = AdoptionGuard::begin(entry);
        let pushed = AssertUnwindSafe(entry.target.push(route, &entry.writer)).catch_unwind().await;
        drop(adopting);
        if pushed.is_err() {
            self.counters.lock().failed_adoptions += 1;
            tracing::error!(entry = %entry.target, cluster = %route.cluster(), "the client panicked while adopting a route");
            return false;
        }
        self.counters.lock().adoptions += 1;
        tracing::info!(
            entry = %entry.target, cluster = %route.cluster(), changed = route.changed().0, source = ?route.source(),
            "route adopted"
        );
        true
    }

    /// Publishes a rejection. Counts and logs it once per registry state, however often that state is read.
    pub(super) fn record_rejection(&self, entry: &Entry, adoption: &mut Adoption, rejection: Rejection) {
        let is_new = adoption.record_rejection(&rejection);
        match rejection.fault {
            RouteFault::Unreadable { .. } | RouteFault::Unsupported { .. } if is_new => {
                self.counters.lock().unreadable_nodes += 1;
            }
            RouteFault::Missing | RouteFault::UnknownCluster { .. } if is_new && !adoption.is_empty() => {
                self.counters.lock().missing_in_use += 1;
            }
            _ => {}
        }
        if is_new && !adoption.is_empty() {
            tracing::warn!(
                entry = %entry.target, reason = %escaped(&rejection.fault), changed = ?rejection.changed,
                "cannot use the registry's current data; keeping the last route"
            );
        }
        entry.update(|status| {
            status.answered = true;
            status.fault = Some(rejection.fault);
        });
    }

    /// Records a failed round and returns whether to retry. While disconnected there is no need: the reconnect marks
    /// every entry dirty.
    fn failed(&self, entry: &Entry, error: &RegistryError) -> bool {
        let mut is_first = false;
        entry.update(|status| is_first = status.last_error.replace(error.to_string()).is_none());
        // A registry that is closing stays connected until its session has ended.
        let connected =
            self.session.borrow().state == SessionState::Connected && !matches!(error, RegistryError::Closed);
        if connected {
            self.counters.lock().failed_reads += 1;
            if is_first {
                tracing::warn!(entry = %entry.target, error = %escaped(&error),
                    "registry read failed; retrying");
            }
        }
        connected
    }
}

/// Reads nodes from the registry. The watch of an entry is indexed before it can fire.
struct LiveNodes<'a> {
    router: &'a Router,
    entry: Option<&'a Entry>,
    watches: bool,
}

impl LiveNodes<'_> {
    fn context(&self, session: u64) -> ReadContext<'_> {
        ReadContext { router: self.router, source: self, origin: Source::Registry, session: Some(session) }
    }
}

impl NodeSource for LiveNodes<'_> {
    fn node<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, ReadError>> {
        Box::pin(async move {
            if let Some(entry) = self.entry {
                self.router.update_watches(entry, |watches| watches.add(entry.id, path));
            }
            let _permit = self.router.calls.acquire().await;
            let Router { registry, security, snapshot, .. } = self.router;
            let node = if self.watches { registry.watch(path).await? } else { registry.read(path).await? };
            let Some(node) = node else { return Ok(None) };
            // Boxed, so that the reads that wait for a permit stay small.
            let entry = Box::pin(security.restore(&**registry, path, node, snapshot.cluster(path))).await?;
            if !entry.erased.is_empty()
                && backup_path(path)
                    .is_some_and(|backup| self.router.is_first_report(&backup, entry.node.changed))
            {
                tracing::warn!(
                    path, keys = ?entry.erased,
                    "the ZMS console erased settings; using their backup until `zmsctl settings sync` restores them"
                );
            }
            Ok(Some(entry.node))
        })
    }
}

/// Returns whether a read leads to another cluster, although its migration record shows no cutover.
fn looks_like_manual_switch(entry: &Entry, outcome: &ReadOutcome) -> bool {
    let ReadOutcome::Route(route) = outcome else { return false };
    route.moving().is_none_or(|(_, phase)| phase.is_before_the_flip())
        && entry.status().borrow().route.as_ref().is_some_and(|last| last.cluster() != route.cluster())
}

/// Returns the topic that a group was bound to in its last route.
fn bound_topic(entry: &Entry) -> Option<TopicName> {
    match &entry.status().borrow().route {
        Some(Route::Group(route)) => Some(route.topic.clone()),
        _ => None,
    }
}

/// The backoff for registry calls that fail while the session is connected.
pub(super) const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
