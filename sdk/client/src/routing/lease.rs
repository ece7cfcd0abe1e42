//! Leases. While a lease exists, the router keeps its route up to date and its client registered.

use std::{fmt, sync::Arc};

use tokio::sync::{oneshot, watch};
use zms_core::{metadata::name::TopicName, routing::route::GroupRoute, text::escaped};

use super::{
    entry::Entry, links::LinkWatch, migration_writer::MigrationWriter, peers::PeerReader, reconcile::RETRY,
    router::Router,
};
use crate::registry::port::RegistryError;

/// A lease on a topic's route.
///
/// When it is dropped, the sink gets no further routes and rejects new sends. Once no record is in flight, the
/// registration is removed in the background, after a reconnect if necessary.
#[derive(Debug)]
pub(crate) struct TopicLease(pub(super) Lease);

impl Drop for TopicLease {
    fn drop(&mut self) {
        self.0.entry.target.abandon();
    }
}

/// A lease on a group's route. Dropping it removes the registration, so drop it only when no record is being processed.
pub(crate) struct GroupLease {
    /// The latest route of the group.
    pub(crate) routes: watch::Receiver<Arc<GroupRoute>>,
    /// Writes the member's migration acknowledgements.
    pub(crate) writer: Arc<dyn MigrationWriter>,
    lease: Lease,
}

impl GroupLease {
    /// Returns `None` if the group has no route yet.
    pub(super) fn new(lease: Lease) -> Option<Self> {
        let (routes, writer) = (lease.entry.target.routes()?, Arc::clone(&lease.entry.writer));
        Some(Self { routes, writer, lease })
    }

    /// Returns the topics in the group's entry.
    pub(crate) fn topics(&self) -> Vec<TopicName> {
        self.lease.entry.status().borrow().group_topics.clone()
    }

    pub(crate) fn links(&self) -> LinkWatch {
        LinkWatch(self.lease.entry.status())
    }

    pub(crate) fn peers(&self) -> PeerReader {
        PeerReader::new(&self.lease.router, &self.lease.entry)
    }

    /// Returns a function that reports why the route is stale, if it is. It does not extend the lease.
    pub(crate) fn stale_probe(&self) -> impl Fn() -> Option<String> + Send + Sync + use<> {
        let entry = Arc::downgrade(&self.lease.entry);
        move || entry.upgrade()?.stale_reason()
    }
}

impl fmt::Debug for GroupLease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lease.fmt(f)
    }
}

/// Releases its entry on drop.
pub(super) struct Lease {
    pub(super) router: Arc<Router>,
    pub(super) entry: Arc<Entry>,
}

impl Drop for Lease {
    fn drop(&mut self) {
        if !self.entry.is_retired() {
            drop(self.router.retire(Arc::clone(&self.entry)));
        }
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Lease of {}", self.entry.target)
    }
}

/// Removes an entry's registration, retrying until the registry is reachable or the session has ended.
///
/// Waits for the client to be idle first: the migration coordinator assumes that an unregistered client has no records
/// in flight to the source cluster.
pub(super) async fn unregister(router: Arc<Router>, entry: Arc<Entry>, tried: oneshot::Sender<()>) {
    let mut tried = Some(tried);
    let mut stop = router.stop.subscribe();
    tokio::select! {
        () = entry.target.wait_idle() => {}
        _ = stop.wait_for(|stopped| *stopped) => return,
    }
    for attempt in 1.. {
        let mut session = router.session.clone();
        let epoch = session.borrow_and_update().epoch;
        let mut registration = entry.registration.lock().await;
        let session_ended = registration.created_in().is_some_and(|created_in| created_in < epoch);
        let left = {
            let _permit = router.calls.acquire().await;
            registration.leave(&*router.registry).await
        };
        drop(registration);
        match left {
            Err(RegistryError::Unavailable { .. }) if !session_ended => {}
            Err(error) if !matches!(error, RegistryError::Unavailable { .. } | RegistryError::Closed) => {
                tracing::warn!(entry = %entry.target, error = %escaped(&error),
                    "cannot remove the registration; it expires with the session");
                return;
            }
            _ => return,
        }
        drop(tried.take());
        tokio::select! {
            _ = session.changed() => {}
            () = tokio::time::sleep(RETRY.delay(attempt, fastrand::u64(..))) => {}
            _ = stop.wait_for(|stopped| *stopped) => return,
        }
    }
}
