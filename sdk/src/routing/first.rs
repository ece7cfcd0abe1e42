//! An entry's first adoption: waited for, and while the registry is silent taken from the snapshot.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::FusedFuture};
use tokio::time::Instant;
use zms_core::{
    metadata::{ChangeId, property::Dropped},
    routing::route::Source,
};

use super::{
    ResolveError,
    adoption::Verdict,
    entry::{Adopting, Entry},
    refusal::Refusal,
    route::Resolution,
    router::Router,
    snapshot::Saved,
    view::{self, NodeSource, Outcome, View},
};
use crate::{
    registry::port::{BoxFuture, Node},
    settings::ReadError,
};

impl Router {
    /// Waits for an entry's first adoption.
    pub(super) async fn first_adoption(self: &Arc<Self>, entry: &Arc<Entry>) -> Result<(), ResolveError> {
        self.first_adoption_unless(entry, std::future::pending()).await.map(drop)
    }

    /// The same until it is `unwanted`; whether there is a route. Once one is being adopted that is carried through, wanted or
    /// not; otherwise the entry is given back, and adopts none any more.
    pub(super) async fn first_adoption_unless(
        self: &Arc<Self>,
        entry: &Arc<Entry>,
        unwanted: impl Future<Output = ()>,
    ) -> Result<bool, ResolveError> {
        let mut unwanted = pin!(unwanted.fuse());
        let started = Instant::now();
        let mut progress = entry.progress();
        let mut stop = self.stop.subscribe();
        let mut grace = Some(self.grace_end());
        loop {
            let now = progress.borrow_and_update().clone();
            if now.route.is_some() {
                return Ok(true);
            }
            if self.is_closed() {
                return Err(ResolveError::Closed);
            }
            if let Some(refusal) = now.refusal.as_ref().filter(|refusal| !refusal.may_pass()) {
                let error = refusal.error(&entry.subject, started.elapsed());
                if self.is_given_back(entry).await {
                    return Err(error);
                }
                continue;
            }
            let is_over = tokio::select! {
                biased;
                _ = progress.changed() => None,
                _ = stop.wait_for(|stopped| *stopped) => return Err(ResolveError::Closed),
                () = sleep_until(grace) => {
                    grace = None;
                    if !now.answered {
                        // Begins here, so that it also ends when the runtime has gone and nothing is spawned.
                        let adopting = Adopting::begin(Arc::clone(entry));
                        self.runtime.spawn(Arc::clone(self).adopt_offline(adopting));
                    }
                    None
                }
                () = &mut unwanted, if !unwanted.is_terminated() => Some(Ok(false)),
                // Once there is a route, how long it takes is up to whoever adopts it.
                () = tokio::time::sleep_until(started + self.config.resolve_timeout), if !now.adopting => {
                    Some(Err(timed_out(entry, started.elapsed())))
                }
            };
            if let Some(outcome) = is_over
                && self.is_given_back(entry).await
            {
                return outcome;
            }
        }
    }

    /// Gives an entry back that has no route; whether that is so. None is pushed afterwards: a route needs somebody who keeps it up
    /// to date.
    async fn is_given_back(self: &Arc<Self>, entry: &Arc<Entry>) -> bool {
        // No route is pushed while this is held.
        let _adoption = entry.adoption.lock().await;
        let has_route = entry.progress().borrow().route.is_some();
        if !has_route {
            drop(self.retire(Arc::clone(entry)));
        }
        !has_route
    }

    /// Adopts what the snapshot knows, unless the registry was faster. Dropped with the runtime only.
    async fn adopt_offline(self: Arc<Self>, adopting: Adopting<Arc<Entry>>) {
        let entry = &adopting.0;
        if let Some(resolution) = self.saved(entry).await {
            let mut adoption = entry.adoption.lock().await;
            let is_first = adoption.judge(&resolution) == Verdict::New && adoption.is_empty();
            if is_first && !entry.is_retired() && self.push(entry, &resolution.route).await {
                adoption.adopted(&resolution);
                entry.in_force(&resolution.route);
            }
        }
    }

    async fn saved(&self, entry: &Entry) -> Option<Resolution> {
        let saved = self.snapshot.saved().await;
        let origin = Source::Snapshot { written_at_ms: saved.written_at_ms() };
        let viewer = self.viewer(&saved, origin, None);
        let View { outcome, nodes, moving } = view::read(&entry.subject, None, viewer).await.ok()?;
        let Outcome::Route(route) = outcome else { return None };
        saved.announce();
        Some(Resolution { route, nodes, moving })
    }
}

impl NodeSource for Saved<'_> {
    fn node<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, ReadError>> {
        Box::pin(async move { Ok(Saved::node(self, path)) })
    }

    fn shared(&self, path: &str) -> Arc<str> {
        Arc::from(path)
    }

    /// Was reported when it was read from the registry.
    fn passed_over(&self, _: &str, _: Option<ChangeId>, _: &Refusal) {}

    /// The same.
    fn dropped(&self, _: &str, _: ChangeId, _: &[Dropped]) {}
}

fn timed_out(entry: &Entry, waited: Duration) -> ResolveError {
    let progress = entry.progress();
    let progress = progress.borrow();
    if let Some(refusal) = &progress.refusal {
        return refusal.error(&entry.subject, waited);
    }
    let silence = progress.silence.clone().unwrap_or_else(|| format!("no answer in {waited:?}"));
    ResolveError::RegistryUnavailable { entry: entry.subject.to_string(), reason: silence }
}

/// Never, for `None`.
async fn sleep_until(end: Option<Instant>) {
    match end {
        Some(end) => tokio::time::sleep_until(end).await,
        None => std::future::pending().await,
    }
}
