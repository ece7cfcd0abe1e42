//! Connects a subscription to its `Zms` handle: the resolved group going in, and a control handle coming out.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::sync::watch;
use zms_core::{metadata::name::GroupName, routing::route::GroupRoute, stats::statistics::Totals};

use super::{
    control::{
        context::{Dropped, Phase, RegistryProbe, SubscriptionContext},
        inspect,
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

/// The resolved group and the services that a subscription starts with.
pub(crate) struct GroupBinding {
    pub(crate) group: GroupName,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) route: watch::Receiver<Arc<GroupRoute>>,
    /// Acknowledges migration phases; `None` without a registry.
    pub(crate) registration: Option<RegistrationHandle>,
    /// The default dead-letter sink.
    pub(crate) dead_letters: Option<Arc<dyn DeadLetterSink>>,
    /// `None` without a registry.
    pub(crate) registry: Option<RegistryProbe>,
    /// Reads the group's registrations; `None` without a registry or a group.
    pub(crate) peers: Option<PeerReader>,
    pub(crate) claim: Box<dyn GroupClaim>,
}

/// A subscription's claim on its group. The poll thread drops it after leaving the group.
pub(crate) trait GroupClaim: Send {
    /// Called when the subscription has started.
    fn started(&self, control: SubscriptionControl);
}

impl GroupClaim for () {
    fn started(&self, _: SubscriptionControl) {}
}

/// A [`GroupBinding`] that is resolved when the subscription starts.
pub(crate) struct PendingBinding(Box<dyn FnOnce(bool) -> BindFuture + Send>);

type BindFuture = BoxFuture<'static, Result<GroupBinding, SubscribeError>>;

impl PendingBinding {
    /// The argument of `bind` is `true` if the options select broadcast or standalone mode.
    pub(crate) fn new<F>(bind: impl FnOnce(bool) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<GroupBinding, SubscribeError>> + Send + 'static,
    {
        Self(Box::new(|broadcast| Box::pin(bind(broadcast))))
    }

    pub(crate) async fn resolve(self, mode: &ModeOptions) -> Result<GroupBinding, SubscribeError> {
        (self.0)(mode.is_manual_assign()).await
    }
}

impl fmt::Debug for PendingBinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PendingBinding")
    }
}

/// The totals of one subscription.
#[derive(Debug)]
pub(crate) struct GroupMetrics {
    pub(crate) group: GroupName,
    /// When counting began.
    pub(crate) began: Instant,
    pub(crate) totals: Totals,
}

/// A cloneable handle that observes and stops a subscription.
#[derive(Clone)]
pub(crate) struct SubscriptionControl(pub(crate) Arc<SubscriptionContext>);

impl SubscriptionControl {
    /// Requests a shutdown within `timeout`, without waiting for it.
    pub(crate) fn order(&self, timeout: Duration) {
        self.0.stop.request(StopDeadline::after(timeout));
    }

    /// Returns the group, or the topic's name for a standalone subscription.
    pub(crate) fn group(&self) -> &GroupName {
        &self.0.group
    }

    pub(crate) fn health(&self) -> Health {
        inspect::health(&self.0)
    }

    pub(crate) fn inspect(&self) -> Inspection {
        inspect::inspect(&self.0)
    }

    pub(crate) fn figures(&self) -> GroupMetrics {
        let shared = &self.0.shared;
        GroupMetrics { group: self.0.group.clone(), began: shared.began, totals: shared.stats.totals() }
    }

    /// Returns the fault that ended the subscription, if any.
    pub(crate) fn fault(&self) -> Option<Fault> {
        self.0.fault.get().cloned()
    }

    /// Returns how often a client was closed without committing its final offsets.
    #[cfg(feature = "signal")]
    pub(crate) fn failed_final_commits(&self) -> u64 {
        self.0.shared.stats.failed_final_commits.value()
    }

    /// Set if the application dropped the subscription without shutting it down.
    pub(crate) fn dropped(&self) -> Option<Dropped> {
        self.0.dropped.get().copied()
    }

    /// Shuts the subscription down and waits for up to `timeout`.
    pub(crate) async fn shutdown(&self, timeout: Duration) -> Result<(), ShutdownError> {
        self.order(timeout);
        let group = || self.0.group.clone();
        let mut phase = self.0.phase.subscribe();
        let closed = phase.wait_for(|phase| matches!(phase, Phase::Closed(_)));
        let Ok(last) = tokio::time::timeout(timeout, closed).await else {
            return Err(ShutdownError::Unfinished { group: group(), limit: timeout });
        };
        match last.as_deref() {
            Ok(&Phase::Closed(running)) if running > 0 => {
                Err(ShutdownError::HandlersRunning { group: group(), running })
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Debug for SubscriptionControl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SubscriptionControl({})", self.0.group)
    }
}
