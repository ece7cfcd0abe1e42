//! Connects a subscription to its `Zms` handle: the resolved group going in, and a control handle coming out.

use std::{
    collections::BTreeSet,
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::sync::watch;
use zms_core::{
    metadata::name::{GroupName, TopicName},
    routing::route::GroupRoute,
    stats::statistics::Totals,
};

use super::{
    control::{
        combine,
        context::{Phase, RegistryProbe, SubscriptionContext},
        failure_topics::FailureTopics,
        inspect, retry_health,
        stop::StopDeadline,
    },
    cutover::RegistrationHandle,
    handler::{dead_letter::DeadLetterSink, outputs::OutputSink, retry_policy::RetryPolicy},
    options::Options,
    status::{
        error::{Fault, ShutdownError, SubscribeError},
        health::Health,
        inspection::Inspection,
    },
};
use crate::{
    engine::{Engine, client_id},
    registry::port::BoxFuture,
    routing::PeerReader,
};

/// The resolved group and the services that a subscription starts with.
pub(crate) struct GroupBinding {
    pub(crate) group: GroupName,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) route: watch::Receiver<Arc<GroupRoute>>,
    /// Acknowledges migration phases; `None` without a registry.
    pub(crate) registration: Option<RegistrationHandle>,
    /// The default dead-letter sink.
    pub(crate) dead_letters: Option<Arc<dyn DeadLetterSink>>,
    /// `None` without a handle.
    pub(crate) outputs: Option<Arc<dyn OutputSink>>,
    /// `None` without a registry.
    pub(crate) registry: Option<RegistryProbe>,
    /// Reads the group's registrations; `None` without a registry or a group.
    pub(crate) peers: Option<PeerReader>,
    pub(crate) claim: Box<dyn GroupClaim>,
    /// The bindings of the group's further topics.
    pub(crate) other_topics: Vec<GroupBinding>,
    /// The binding of the group that reads the retry topic, if the entry or the retry policy asks for it.
    pub(crate) retries: Option<Box<GroupBinding>>,
    /// The handle that stops the subscription, if the [`Subscription`](super::Subscription) need not.
    pub(crate) owner: Option<SubscriptionOwner>,
    /// Set by [`PendingBinding::resolve`].
    pub(crate) failure_topics: FailureTopics,
}

/// Keeps a handle open. The poll loops must not hold one, or a dropped handle would never close.
pub(crate) type SubscriptionOwner = Arc<dyn Send + Sync>;

/// A subscription's claim on its group. The poll loop drops it after leaving the group.
pub(crate) trait GroupClaim: Send {
    /// Called when the subscription has started.
    fn started(&self, control: SubscriptionControl);
}

impl GroupClaim for () {
    fn started(&self, _: SubscriptionControl) {}
}

/// The options that decide what a subscription registers as.
pub(crate) struct BindRequest {
    /// The topics that the subscription names, which may be none.
    pub(crate) topics: BTreeSet<TopicName>,
    /// The retry policy, if it sends dead letters through the handle.
    pub(crate) dead_letter_policy: Option<RetryPolicy>,
    /// The subscription's own client properties, which may have its credentials.
    pub(crate) properties: Vec<(String, String)>,
    /// The options select broadcast or standalone mode.
    pub(crate) is_manual_assign: bool,
    /// The group id under which a standalone reader commits.
    pub(crate) positions_as: Option<String>,
    /// The retry policy writes to a retry topic, so the subscription cannot start without one.
    pub(crate) needs_retry_topic: bool,
    /// The other options allow the subscription to read a retry topic.
    pub(crate) can_read_retries: bool,
}

/// A [`GroupBinding`] that is resolved when the subscription starts.
pub(crate) struct PendingBinding(Box<dyn FnOnce(BindRequest) -> BindFuture + Send>);

type BindFuture = BoxFuture<'static, Result<GroupBinding, SubscribeError>>;

impl PendingBinding {
    pub(crate) fn new<F>(bind: impl FnOnce(BindRequest) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<GroupBinding, SubscribeError>> + Send + 'static,
    {
        Self(Box::new(|request| Box::pin(bind(request))))
    }

    /// Also completes the retry policy in `options` from the group's entry.
    pub(crate) async fn resolve(self, options: &mut Options) -> Result<GroupBinding, SubscribeError> {
        let is_manual_assign = options.mode.is_manual_assign();
        let sends_dead_letters = options.retry.uses_dead_letters() && options.dead_letters.is_none();
        let request = BindRequest {
            topics: options.topics.iter().map(TopicName::new).collect::<Result<_, _>>()?,
            dead_letter_policy: sends_dead_letters.then(|| options.retry.clone()),
            properties: options.properties.clone(),
            is_manual_assign,
            positions_as: options.mode.positions_as.clone(),
            needs_retry_topic: options.retry.has_retry_topic && !is_manual_assign,
            can_read_retries: !options.has_callback() && !is_manual_assign,
        };
        let mut binding = (self.0)(request).await?;
        if let Some(registry) = &binding.registry {
            if registry.is_direct {
                options.client_id = client_id::without_registry(&options.client_id);
            }
            let linked = registry.links.current().dead_letters;
            let retries = binding.retries.as_ref().map(|reader| reader.route.borrow().topic.clone());
            binding.failure_topics = FailureTopics::choose(&binding.group, options, linked.as_ref(), retries);
            binding.failure_topics.resolve(registry).await;
        }
        Ok(binding)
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

impl GroupMetrics {
    fn of(SubscriptionContext { group, shared, .. }: &SubscriptionContext) -> Self {
        Self { group: group.clone(), began: shared.began, totals: shared.stats.totals() }
    }
}

/// A cloneable handle that observes and stops a subscription. It holds one context for each topic, and at
/// least one. That of the retry topic is last.
#[derive(Clone)]
pub(crate) struct SubscriptionControl(pub(crate) Arc<[Arc<SubscriptionContext>]>);

impl SubscriptionControl {
    /// Returns the first topic's context, which also has the state that all topics share.
    pub(crate) fn first(&self) -> &SubscriptionContext {
        &self.0[0]
    }

    fn others(&self) -> impl ExactSizeIterator<Item = &SubscriptionContext> {
        self.in_use()[1..].iter().map(AsRef::as_ref)
    }

    /// Returns the contexts without that of a retry topic which has turned out not to exist.
    fn in_use(&self) -> &[Arc<SubscriptionContext>] {
        let is_absent = self.first().retries.as_ref().is_some_and(|store| store.exists.get() == Some(&false));
        if is_absent { self.own() } else { &self.0 }
    }

    /// Returns the contexts without that of the retry topic, which belongs to another group.
    pub(crate) fn own(&self) -> &[Arc<SubscriptionContext>] {
        &self.0[..self.0.iter().take_while(|context| context.group == *self.group()).count()]
    }

    /// Requests a shutdown within `timeout`, without waiting for it.
    pub(crate) fn order(&self, timeout: Duration) {
        self.first().stop.request(StopDeadline::after(timeout));
    }

    /// Returns the group, or the topic's name for a standalone subscription.
    pub(crate) fn group(&self) -> &GroupName {
        &self.first().group
    }

    pub(crate) fn health(&self) -> Health {
        self.with_retry_reader(self.own().iter().map(|context| inspect::health(context)))
    }

    /// Returns the health on one topic. That of a topic of the group itself includes the retry topic.
    pub(crate) fn health_of(&self, topic: &SubscriptionContext) -> Health {
        let health = inspect::health(topic);
        if topic.group == *self.group() { self.with_retry_reader(std::iter::once(health)) } else { health }
    }

    fn with_retry_reader(&self, own: impl Iterator<Item = Health>) -> Health {
        let reader = self.in_use()[self.own().len()..].iter().map(|context| retry_health::health(context));
        own.chain(reader).fold(Health::Healthy, combine::health)
    }

    pub(crate) fn inspect(&self) -> Inspection {
        combine::inspections(inspect::inspect(self.first()), self.others().map(inspect::inspect))
    }

    /// Returns the totals of all topics together.
    pub(crate) fn figures(&self) -> GroupMetrics {
        let mut all = GroupMetrics::of(self.first());
        for GroupMetrics { totals, .. } in self.others().map(GroupMetrics::of) {
            all.totals.succeeded += totals.succeeded;
            all.totals.failed += totals.failed;
            all.totals.times.merge(&totals.times);
        }
        all
    }

    pub(crate) fn figures_by_topic(&self) -> impl Iterator<Item = GroupMetrics> {
        self.in_use().iter().map(|context| GroupMetrics::of(context))
    }

    /// Returns the fault that ended the subscription, if any.
    pub(crate) fn fault(&self) -> Option<Fault> {
        self.0.iter().find_map(|context| context.fault.get().cloned())
    }

    /// Returns how often a client was closed, or gave up partitions, without committing its final offsets.
    #[cfg(feature = "signal")]
    pub(crate) fn failed_final_commits(&self) -> u64 {
        self.0.iter().map(|context| context.shared.stats.failed_final_commits.value()).sum()
    }

    /// Waits until every topic has ended, and returns the number of handlers that were still running.
    pub(crate) async fn closed(&self) -> usize {
        let mut running = 0;
        for context in self.0.iter() {
            let mut phase = context.phase.subscribe();
            let last = phase.wait_for(|phase| matches!(phase, Phase::Closed(_))).await;
            if let Ok(&Phase::Closed(handlers)) = last.as_deref() {
                running += handlers;
            }
        }
        running
    }

    /// Shuts the subscription down and waits for up to `timeout`.
    pub(crate) async fn shutdown(&self, timeout: Duration) -> Result<(), ShutdownError> {
        self.order(timeout);
        match tokio::time::timeout(timeout, self.closed()).await {
            Ok(0) => Ok(()),
            Ok(running) => Err(ShutdownError::HandlersRunning { group: self.group().clone(), running }),
            Err(_) => Err(ShutdownError::Unfinished { group: self.group().clone(), limit: timeout }),
        }
    }
}

impl fmt::Debug for SubscriptionControl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SubscriptionControl({})", self.group())
    }
}
