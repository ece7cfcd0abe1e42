//! Waits for an entry's first route, and falls back to the snapshot while the registry is unreachable.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::FusedFuture};
use tokio::time::Instant;
use zms_core::routing::route::Source;

use super::{
    adoption::Comparison,
    entry::{AdoptionGuard, Entry},
    error::ResolveError,
    read::{self, NodeSource, ReadContext, ReadOutcome, ReadResult},
    route::Resolution,
    router::Router,
    snapshot::Saved,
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
        if let Some(resolution) = self.saved(entry).await {
            let mut adoption = entry.adoption.lock().await;
            let is_first = adoption.compare(&resolution) == Comparison::New && adoption.is_empty();
            if is_first && !entry.is_retired() && self.push(entry, &resolution.route).await {
                adoption.adopted(&resolution);
                entry.set_route(&resolution);
            }
        }
    }

    async fn saved(&self, entry: &Entry) -> Option<Resolution> {
        let saved = self.snapshot.saved().await;
        let origin = Source::Snapshot { written_at_ms: self.snapshot.written_at_ms().unwrap_or_default() };
        let context = ReadContext { router: self, source: &saved, origin, session: None };
        let ReadResult { outcome, nodes } = read::read(&entry.target, None, context).await.ok()?;
        let ReadOutcome::Route(route) = outcome else { return None };
        saved.log_use();
        Some(Resolution { route, nodes })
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
