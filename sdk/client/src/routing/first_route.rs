//! Waits for an entry's first route, and falls back to the snapshot while the registry is unreachable.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::FusedFuture};
use tokio::time::Instant;
use zms_core::routing::route::Source;

use super::{
    adoption::Adoption,
    entry::{AdoptionGuard, Entry},
    error::ResolveError,
    provenance::Provenance,
    read::{self, NodeSource, ReadContext, ReadOutcome, ReadResult},
    route::Resolution,
    router::Router,
    snapshot::Saved,
    target::RouteTarget,
};
use crate::{
    registry::port::{BoxFuture, Node},
    settings::ReadError,
};

impl Router {
    /// Waits for the first route until `unwanted` completes, and returns whether there is one.
    ///
    /// An adoption in progress always finishes. Otherwise the entry is released and never adopts a route.
    pub(super) async fn first_adoption(
        self: &Arc<Self>,
        entry: &Arc<Entry>,
        unwanted: impl Future<Output = ()>,
    ) -> Result<bool, ResolveError> {
        let mut unwanted = pin!(unwanted.fuse());
        let started = Instant::now();
        let mut status = entry.status();
        let mut stop = self.stop.subscribe();
        let mut grace = pin!(tokio::time::sleep_until(self.grace_end()).fuse());
        loop {
            let now = status.borrow_and_update().clone();
            if now.route.is_some() {
                return Ok(true);
            }
            if self.is_closed() {
                return Err(ResolveError::Closed);
            }
            if let Some(fault) = now.fault.as_ref().filter(|fault| !fault.is_transient()) {
                let error = fault.error(&entry.target, started.elapsed());
                if self.release_if_unresolved(entry).await {
                    return Err(error);
                }
                continue;
            }
            let is_finished = tokio::select! {
                biased;
                _ = status.changed() => None,
                _ = stop.wait_for(|stopped| *stopped) => return Err(ResolveError::Closed),
                () = &mut grace, if !grace.is_terminated() => {
                    if !now.answered {
                        // The guard is created outside the task, so that it is dropped even if the runtime has shut
                        // down and the task never runs.
                        let adopting = AdoptionGuard::begin(Arc::clone(entry));
                        self.runtime.spawn(Arc::clone(self).adopt_offline(adopting));
                    }
                    None
                }
                () = &mut unwanted, if !unwanted.is_terminated() => Some(Ok(false)),
                // The timeout covers resolution only, not the time that the client takes to adopt the route.
                () = tokio::time::sleep_until(started + self.config.resolve_timeout), if !now.adopting => {
                    Some(Err(timed_out(entry, started.elapsed())))
                }
            };
            if let Some(outcome) = is_finished
                && self.release_if_unresolved(entry).await
            {
                return outcome;
            }
        }
    }

    /// Releases the entry unless it has a route, and returns whether it did. No route is pushed afterwards, because
    /// nothing would keep it up to date.
    async fn release_if_unresolved(self: &Arc<Self>, entry: &Arc<Entry>) -> bool {
        // Holding this lock excludes a concurrent push.
        let _adoption = entry.adoption.lock().await;
        let has_route = entry.status().borrow().route.is_some();
        if !has_route {
            drop(self.retire(Arc::clone(entry)));
        }
        !has_route
    }

    /// Adopts the route in the snapshot, unless the registry has provided one in the meantime.
    async fn adopt_offline(self: Arc<Self>, adopting: AdoptionGuard<Arc<Entry>>) {
        let entry = &adopting.0;
        if let Some(resolution) = self.saved(&entry.target).await {
            self.adopt_saved(entry, &mut *entry.adoption.lock().await, &resolution).await;
        }
    }

    /// Adopts a route from the snapshot as the entry's first, and returns whether it did.
    pub(super) async fn adopt_saved(
        &self,
        entry: &Entry,
        adoption: &mut Adoption,
        saved: &Resolution,
    ) -> bool {
        if !adoption.is_empty() || entry.is_retired() {
            return false;
        }
        self.snapshot.log_use();
        let is_pushed = self.push(entry, &saved.route).await;
        if is_pushed {
            adoption.adopted(saved.clone());
            entry.set_route(saved);
        }
        is_pushed
    }

    /// Returns the route in the snapshot.
    pub(super) async fn saved(&self, target: &RouteTarget) -> Option<Resolution> {
        let saved = self.snapshot.saved().await;
        let entry = saved.node(&target.path())?;
        let origin = Source::Snapshot { written_at_ms: self.snapshot.written_at_ms().unwrap_or_default() };
        let context = ReadContext { router: self, source: &saved, origin, session: None };
        let ReadResult { outcome, nodes } = Box::pin(read::read(target, None, context)).await.ok()?;
        let ReadOutcome::Route(route) = outcome else { return None };
        let stored =
            saved.node(&Provenance::key(target, &route)).and_then(|it| Provenance::from_node(&it, &entry));
        let provenance = stored.unwrap_or_else(|| Provenance {
            last_event_ms: route.record().last_event_ms(),
            ..Provenance::default()
        });
        Some(Resolution { route, nodes, provenance })
    }

    /// Stores a route in the snapshot.
    pub(super) fn save(&self, target: &RouteTarget, Resolution { route, nodes, provenance }: &Resolution) {
        let entry = nodes.get(target.path().as_str()).and_then(Option::as_ref);
        let mut nodes = nodes.clone();
        nodes.insert(Provenance::key(target, route).into(), entry.map(|entry| provenance.to_node(entry)));
        self.snapshot.put(&nodes);
    }
}

impl NodeSource for Saved<'_> {
    fn node<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, ReadError>> {
        Box::pin(async move { Ok(Saved::node(self, path)) })
    }
}

fn timed_out(entry: &Entry, waited: Duration) -> ResolveError {
    let status = entry.status();
    let status = status.borrow();
    if let Some(fault) = &status.fault {
        return fault.error(&entry.target, waited);
    }
    let last_error = status.last_error.clone().unwrap_or_else(|| format!("no answer in {waited:?}"));
    ResolveError::RegistryUnavailable { entry: entry.target.to_string(), reason: last_error }
}
