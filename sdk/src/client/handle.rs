//! The [`Zms`] handle: subscriptions, status and shutdown. Its send methods are in `send.rs`.

use std::{fmt, panic::resume_unwind, path::PathBuf, sync::Arc, time::Duration};

use futures_util::future::try_join_all;
use tokio::time::Instant;
use tracing::warn;
use zms_core::{
    consumer::retry_topic,
    metadata::name::{GroupName, TopicName},
    migration::{
        CHECK_PROTO,
        registration::{RegistrationData, Role},
    },
};

use super::{
    builder::ZmsBuilder,
    dead_letters::DeadLetterSender,
    error::{CloseError, ConnectError},
    failure_routes::FailureRoutes,
    health::{SilentCluster, StaleTopic, UnusableTopic, ZmsHealth},
    status::Status,
    subscriptions::{SubscriptionGuard, Subscriptions},
};
use crate::{
    consumer::{
        BindRequest, Configured, FailureTopics, GroupBinding, GroupClaim, PendingBinding, RegistrationHandle,
        RegistryProbe, SubscribeError, Subscriber, SubscriptionControl,
    },
    engine::Engine,
    producer::{ProducerConfigError, Producers, Resolver},
    registry::port::SharedRegistry,
    routing::{GroupLease, ResolveError, Router, TopicShare},
    telemetry::statistics::Statistics,
    util::{runtime::background, timeout::bounded},
};

/// The most time that a close keeps for leaving the registry.
const LEAVE_TIME: Duration = Duration::from_secs(2);

/// A connection to the registry and, through it, to every cluster.
///
/// A process needs only one. Clones are cheap and share it.
///
/// Call [`close`](Self::close) at shutdown. If the last clone is dropped instead, the clients close in the background and
/// fail any message that they cannot deliver by then. A subscription that is still running keeps them open for its dead
/// letters.
#[derive(Clone)]
pub struct Zms {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub(super) registry: SharedRegistry,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) router: Arc<Router>,
    pub(super) producers: Arc<Producers>,
    pub(super) instance: String,
    pub(super) resolver: Arc<Resolver>,
    pub(super) failure_routes: Arc<FailureRoutes>,
    pub(super) subscriptions: Arc<Subscriptions>,
    pub(super) statistics: Statistics,
    /// The configured defaults of subscriptions.
    pub(super) consumers: Configured,
}

/// Keeps a subscription registered, in the handle and in the registry, until it has left its group.
struct Registration {
    /// Shared by the subscription's topics.
    guard: Arc<SubscriptionGuard>,
    /// Deregisters when dropped.
    _lease: GroupLease,
}

impl GroupClaim for Registration {
    fn started(&self, control: SubscriptionControl) {
        self.guard.started(control);
    }
}

impl Zms {
    /// Connects to the registry at `zookeeper` (`host:port,…/chroot`) with default settings.
    ///
    /// # Errors
    /// See [`ZmsBuilder::connect`].
    pub async fn connect(zookeeper: &str) -> Result<Self, ConnectError> {
        Self::builder().zookeeper(zookeeper).connect().await
    }

    /// Connects with the settings of a TOML file and the environment. See [`ZmsBuilder::from_config`].
    ///
    /// # Errors
    /// [`ConnectError::Config`] lists every invalid setting. For other errors see [`ZmsBuilder::connect`].
    pub async fn from_config(path: impl Into<PathBuf>) -> Result<Self, ConnectError> {
        let path = path.into();
        let read = tokio::task::spawn_blocking(move || ZmsBuilder::from_config(path)).await;
        read.unwrap_or_else(|error| resume_unwind(error.into_panic()))?.connect().await
    }

    /// Returns a builder, initialized from the environment.
    pub fn builder() -> ZmsBuilder {
        ZmsBuilder::new()
    }

    /// Returns a builder for a subscription of a consumer group. The registry maps the group to its topics and cluster.
    ///
    /// [`Subscriber::handle`], [`Subscriber::handle_batch`] or their blocking forms start the subscription and report any
    /// error. A handle runs one subscription per group at a time; add workers for more concurrency.
    pub fn subscribe(&self, group: &str) -> Subscriber {
        let (zms, name) = (self.clone(), group.to_owned());
        let client_id = self.inner.instance.clone();
        let pending = PendingBinding::new(async move |request| zms.bind(&name, request).await);
        Subscriber::configured(pending, &self.inner.consumers, Some(group)).client_id(client_id)
    }

    /// Returns a builder for a subscription that reads a topic without joining a group.
    ///
    /// It reads all partitions, or those in [`Subscriber::partitions`]. Any number of standalone subscriptions can read one
    /// topic. Unless [`Subscriber::positions_as`] is set, it commits no offsets, and always starts at
    /// [`Subscriber::start_at`] or else at the earliest offset ([`Subscriber::consume_from`]).
    ///
    /// When the topic changes cluster, it reads the old one to its end. It then reads the new one from its log end offset
    /// before the migration, or from the earliest offset after a manual switch.
    /// [`Delivery::cluster`](crate::Delivery::cluster) names each message's cluster. It is not registered, so migrations do
    /// not wait for it.
    ///
    /// The topic name serves as the group name, as in [`Delivery::group`](crate::Delivery::group). ACLs apply to that name,
    /// or to the one passed to `positions_as`.
    pub fn standalone(&self, topic: &str) -> Subscriber {
        let (zms, topic) = (self.clone(), topic.to_owned());
        let client_id = self.inner.instance.clone();
        let pending = PendingBinding::new(async move |_| zms.bind_standalone(&topic).await);
        Subscriber::configured(pending, &self.inner.consumers, None).client_id(client_id).standalone()
    }

    /// Changes the size of the send buffer, initially
    /// [`ProducerOptions::buffer`](crate::producer::ProducerOptions::buffer). Does not block.
    ///
    /// A larger buffer admits waiting sends at once. A smaller one takes effect as delivery reports arrive, and waiting
    /// sends that can no longer fit fail at once.
    ///
    /// # Errors
    /// [`ProducerConfigError`] if the size conflicts with the other producer settings. The buffer is unchanged.
    pub fn resize_buffer(&self, bytes: usize) -> Result<(), ProducerConfigError> {
        self.inner.producers.resize_buffer(bytes)
    }

    /// Returns the current state and counters of the handle.
    pub fn status(&self) -> Status {
        let inner = &self.inner;
        let routing = inner.router.inspect();
        let (_, from_snapshot) = routing.routes_by_source();
        let trouble = |entry: &crate::routing::EntryInspection| {
            entry.trouble.as_ref().map(|trouble| format!("{}: {trouble}", entry.entry))
        };
        Status {
            registry: *inner.registry.session().borrow(),
            topics: inner.resolver.len(),
            groups: inner.subscriptions.len(),
            routes_from_snapshot: from_snapshot,
            snapshot_age: routing.snapshot_age,
            troubles: routing
                .entries
                .iter()
                .filter_map(trouble)
                .chain(inner.producers.rejected_edits())
                .chain(inner.router.refused_downgrades())
                .collect(),
            routing: routing.counters,
            sends: inner.producers.stats(),
        }
    }

    /// Returns the handle's health, for readiness and liveness probes. Cheap enough to call every second.
    pub fn health(&self) -> ZmsHealth {
        let inner = &self.inner;
        // A subscription reports these topics when it needs them, and handles other messages meanwhile.
        let unusable = inner
            .producers
            .unusable()
            .into_iter()
            .filter(|(topic, ..)| !inner.failure_routes.contains(topic));
        ZmsHealth {
            registry_away: inner.router.away_since(),
            subscriptions: inner.subscriptions.health(),
            dropped: inner.subscriptions.dropped(),
            silent: SilentCluster::group(inner.producers.unanswered()),
            refused_downgrades: inner.router.refused_downgrades(),
            stale: inner
                .router
                .stale_topics()
                .into_iter()
                .map(|(topic, reason)| StaleTopic { topic, reason })
                .collect(),
            unusable: unusable
                .map(|(topic, cluster, reason)| UnusableTopic { topic, cluster, reason })
                .collect(),
        }
    }

    /// Shuts the handle down within `timeout`.
    ///
    /// Subscriptions stop first: they finish their handlers, commit and leave their groups. Handlers can send, and dead
    /// letters are published, until then. Next the producers reject new sends and flush. They still follow
    /// migrations and failovers meanwhile. Finally the client leaves the registry.
    ///
    /// Every send has its result when this returns. Concurrent calls wait for the same shutdown, and the earliest deadline
    /// applies. If the future is dropped, the shutdown continues in the background.
    ///
    /// # Errors
    /// [`CloseError`] if a message in the buffer has failed during the close, or a handler was running at the
    /// deadline. The handle is closed regardless.
    pub async fn close(&self, timeout: Duration) -> Result<(), CloseError> {
        // A separate task completes the shutdown even if the caller is a handler that the shutdown cancels.
        let closing = background().spawn(Arc::clone(&self.inner).close(timeout));
        closing.await.unwrap_or_else(|error| resume_unwind(error.into_panic()))
    }

    async fn bind(&self, group: &str, request: BindRequest) -> Result<GroupBinding, SubscribeError> {
        let mut binding = self.bind_group(group, request.is_manual_assign).await?;
        let linked = binding.registry.as_ref().and_then(|registry| registry.links.current().retries);
        let reads_linked = linked.is_some() && request.can_read_retries && !binding.route.borrow().broadcast;
        if request.needs_retry_topic || reads_linked {
            match self.bind_retries(&binding.group, linked).await {
                Ok(reader) => binding.retries = Some(Box::new(reader)),
                Err(error) if request.needs_retry_topic => return Err(error),
                // The service has not asked for this topic, so it must be able to start. The health says so.
                Err(error) => warn!(group, %error, "cannot read the group's retry topic"),
            }
        }
        Ok(binding)
    }

    async fn bind_retries(
        &self,
        group: &GroupName,
        linked: Option<TopicName>,
    ) -> Result<GroupBinding, SubscribeError> {
        let topic = linked.map_or_else(|| retry_topic::names_for(group).map(|(topic, _)| topic), Ok)?;
        let reason = match self.bind_group(topic.as_str(), false).await {
            Ok(binding) if binding.other_topics.is_empty() && binding.route.borrow().topic == topic => {
                if !binding.route.borrow().broadcast {
                    return Ok(binding);
                }
                format!("group {topic} reads the retry topic, and must not broadcast")
            }
            Ok(_) => format!("group {topic} must read the retry topic {topic}, and no other"),
            Err(SubscribeError::Unresolved(ResolveError::UnknownGroup { .. })) => {
                format!(
                    "the retry topic is not set up; run `zmsctl group set {group} --retries --dead-letters`"
                )
            }
            Err(error) => return Err(error),
        };
        Err(SubscribeError::Option { group: group.clone(), reason })
    }

    async fn bind_group(&self, group: &str, broadcast: bool) -> Result<GroupBinding, SubscribeError> {
        let group = GroupName::new(group)?;
        let guard = Arc::new(self.inner.subscriptions.reserve(Some(&group))?);
        let registration =
            RegistrationData { proto: CHECK_PROTO, broadcast, ..RegistrationData::new(Role::Member) };
        let lease = self.inner.router.member(&group, registration.clone()).await?;
        let all = lease.topics();
        let mut leases = if all.len() > 1 {
            let shares = all.iter().map(|topic| TopicShare { topic: topic.clone(), all: all.clone() });
            let leases =
                shares.map(|share| self.inner.router.member_for(&group, share, registration.clone()));
            // The first lease has only served to find the topics.
            try_join_all(leases).await?
        } else {
            vec![lease]
        };
        let bind = |lease| self.member_binding(group.clone(), Arc::clone(&guard), lease, broadcast);
        let first = bind(leases.remove(0));
        Ok(GroupBinding { other_topics: leases.into_iter().map(bind).collect(), ..first })
    }

    fn member_binding(
        &self,
        group: GroupName,
        guard: Arc<SubscriptionGuard>,
        lease: GroupLease,
        broadcast: bool,
    ) -> GroupBinding {
        let peers = Some(lease.peers());
        let registration =
            Some(RegistrationHandle { writer: Arc::clone(&lease.writer), runtime: background(), broadcast });
        GroupBinding { registration, peers, ..self.binding(group, guard, lease) }
    }

    /// Migrations do not wait for a standalone reader, so it does not register.
    async fn bind_standalone(&self, topic: &str) -> Result<GroupBinding, SubscribeError> {
        let topic = TopicName::new(topic)?;
        let group = GroupName::new(topic.as_str())?;
        let guard = self.inner.subscriptions.reserve(None)?;
        let lease = self.inner.router.reader(&topic, &group).await?;
        Ok(self.binding(group, Arc::new(guard), lease))
    }

    fn binding(&self, group: GroupName, guard: Arc<SubscriptionGuard>, lease: GroupLease) -> GroupBinding {
        let router = Arc::downgrade(&self.inner.router);
        let failure_routes = Arc::downgrade(&self.inner.failure_routes);
        let registry = RegistryProbe {
            keep_route: Arc::new(move |topic| {
                let alive = failure_routes.upgrade();
                Box::pin(async move { alive?.keep(topic).await })
            }),
            links: lease.links(),
            away_since: Arc::new(move || router.upgrade()?.away_since()),
            stale_reason: Arc::new(lease.stale_probe()),
        };
        GroupBinding {
            group,
            engine: Arc::clone(&self.inner.engine),
            route: lease.routes.clone(),
            registration: None,
            dead_letters: Some(Arc::new(DeadLetterSender(Arc::clone(&self.inner.resolver)))),
            registry: Some(registry),
            peers: None,
            claim: Box::new(Registration { guard, _lease: lease }),
            other_topics: Vec::new(),
            retries: None,
            failure_topics: FailureTopics::default(),
        }
    }
}

impl Inner {
    async fn close(self: Arc<Self>, timeout: Duration) -> Result<(), CloseError> {
        let timeout = bounded(timeout);
        let deadline = Instant::now() + timeout;
        let left = || deadline.saturating_duration_since(Instant::now());
        self.producers.begin_close();
        // Subscriptions get at most half of the time, which leaves some for the flush.
        let (subscriptions, ()) =
            tokio::join!(self.subscriptions.stop_all(timeout / 2), self.statistics.close(timeout / 4));
        let undelivered = self.producers.close(left().saturating_sub((left() / 4).min(LEAVE_TIME))).await;
        self.router.close(left()).await;
        self.leave_registry(left()).await;
        if subscriptions + undelivered == 0 {
            return Ok(());
        }
        Err(CloseError { limit: timeout, undelivered, subscriptions })
    }

    /// Ends the registry session once no record is in flight, even if that is after the timeout. A migration assumes that a
    /// client without a session is not sending.
    async fn leave_registry(self: &Arc<Self>, timeout: Duration) {
        let inner = Arc::clone(self);
        let leaving = tokio::spawn(async move {
            inner.producers.flush().await;
            inner.registry.close().await;
        });
        // An unresponsive registry must not delay the close. The session expires by itself.
        let _late = tokio::time::timeout(timeout, leaving).await;
    }
}

impl fmt::Debug for Zms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Zms")
            .field("instance", &self.inner.instance)
            .field("registry", &*self.inner.registry.session().borrow())
            .finish_non_exhaustive()
    }
}
