//! Where a subscription gets its group from: resolved when the handler is given, given back when the group is left.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::sync::watch;
use zms_core::{metadata::name::GroupName, routing::route::GroupRoute, stats::statistics::Totals};

use super::{
    control::{
        context::{Context, Dropped, Phase, RegistryProbe},
        stop::StopDeadline,
    },
    cutover::RegistrationHandle,
    handler::dead_letter::DeadLetterSink,
    options::mode::ModeOptions,
    status::{
        error::{Fault, ShutdownError, SubscribeError},
        health::Health,
        inspection::Inspection,
    },
};
use crate::{engine::Engine, registry::port::BoxFuture, routing::PeerReader};

/// What a subscription begins with.
pub(crate) struct GroupBinding {
    /// The group.
    pub(crate) group: GroupName,
    /// What opens clients.
    pub(crate) engine: Arc<dyn Engine>,
    /// The group's route, as a latest value.
    pub(crate) route: watch::Receiver<Arc<GroupRoute>>,
    /// How moves of the topic are answered; `None` where routes are only told.
    pub(crate) answering: Option<RegistrationHandle>,
    /// What sends dead letters, where there is something.
    pub(crate) dead_letters: Option<Arc<dyn DeadLetterSink>>,
    /// `None` without a registry.
    pub(crate) registry: Option<RegistryProbe>,
    /// Reads the group's registrations; `None` without a registry or a group.
    pub(crate) peers: Option<PeerReader>,
    /// Kept until the group is left.
    pub(crate) membership: Box<dyn Membership>,
}

/// A subscription's place among others. Dropped, on the subscription's own thread, when the group is left.
pub(crate) trait Membership: Send {
    /// The subscription runs; this is how to end it.
    fn began(&self, ending: Ending);
}

impl Membership for () {
    fn began(&self, _: Ending) {}
}

/// An [`GroupBinding`] that may have to be waited for.
pub(crate) struct Pending(Box<dyn FnOnce(bool) -> Enrolling + Send>);

type Enrolling = BoxFuture<'static, Result<GroupBinding, SubscribeError>>;

impl Pending {
    /// `enrol` is told whether the subscription handles every message, whatever the registry says of its group.
    pub(crate) fn new<F>(enrol: impl FnOnce(bool) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<GroupBinding, SubscribeError>> + Send + 'static,
    {
        Self(Box::new(|broadcast| Box::pin(enrol(broadcast))))
    }

    pub(crate) async fn resolve(self, mode: &ModeOptions) -> Result<GroupBinding, SubscribeError> {
        let enrolling = (self.0)(mode.is_manual_assign());
        enrolling.await
    }
}

impl fmt::Debug for Pending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pending")
    }
}

/// What a member of a group has handled.
#[derive(Debug)]
pub(crate) struct GroupMetrics {
    pub(crate) group: GroupName,
    /// When counting began.
    pub(crate) began: Instant,
    pub(crate) totals: Totals,
}

/// Ends a subscription; any number of holders may.
#[derive(Clone)]
pub(crate) struct Ending(pub(crate) Arc<Context>);

impl Ending {
    /// Gives the order to end within `limit`, and does not wait.
    pub(crate) fn order(&self, limit: Duration) {
        self.0.stop.request(StopDeadline::after(limit));
    }

    /// Its group, or the topic that it reads without one.
    pub(crate) fn group(&self) -> &GroupName {
        &self.0.group
    }

    pub(crate) fn health(&self) -> Health {
        self.0.health()
    }

    pub(crate) fn inspect(&self) -> Inspection {
        self.0.inspect()
    }

    /// What it has handled.
    pub(crate) fn figures(&self) -> GroupMetrics {
        let shared = &self.0.shared;
        GroupMetrics { group: self.0.group.clone(), began: shared.began, totals: shared.stats.totals() }
    }

    /// Why it has ended by itself, if it has.
    pub(crate) fn fault(&self) -> Option<Fault> {
        self.0.fault.get().cloned()
    }

    /// Set if the application dropped the subscription without shutting it down.
    pub(crate) fn dropped(&self) -> Option<Dropped> {
        self.0.dropped.get().copied()
    }

    /// Gives the order and waits for the end, at most for `limit`.
    pub(crate) async fn end(&self, limit: Duration) -> Result<(), ShutdownError> {
        self.order(limit);
        let group = || self.0.group.clone();
        let mut phase = self.0.phase.subscribe();
        let closed = phase.wait_for(|phase| matches!(phase, Phase::Closed(_)));
        let Ok(last) = tokio::time::timeout(limit, closed).await else {
            return Err(ShutdownError::Unfinished { group: group(), limit });
        };
        match last.as_deref() {
            Ok(&Phase::Closed(running)) if running > 0 => {
                Err(ShutdownError::HandlersRunning { group: group(), running })
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Debug for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ending of {}", self.0.group)
    }
}
