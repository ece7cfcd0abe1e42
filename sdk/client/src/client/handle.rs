//! The [`Zms`] handle: subscriptions, status and shutdown. Its send methods are in `send.rs`.

use std::{
    fmt,
    panic::resume_unwind,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;
use tokio_util::sync::DropGuard;

use super::{
    builder::ZmsBuilder,
    error::{CloseError, ConnectError},
    failure_routes::FailureRoutes,
    health::{SilentCluster, StaleTopic, UnusableTopic, ZmsHealth},
    outputs::OutputSender,
    owner::Owner,
    status::Status,
    subscriptions::Subscriptions,
};
use crate::{
    consumer::{Configured, PendingBinding, Subscriber},
    engine::Engine,
    producer::{ProducerConfigError, Producers, Resolver},
    registry::{DirectRegistry, port::SharedRegistry},
    routing::Router,
    telemetry::statistics::Statistics,
    util::{runtime::background, timeout::bounded},
};

/// The most time that a close keeps for leaving the registry.
const LEAVE_TIME: Duration = Duration::from_secs(2);

/// A connection to the registry and, through it, to every cluster.
///
/// A process needs only one. Clones are cheap and share it.
///
/// Call [`close`](Self::close) at shutdown, because only that reports what was left unfinished. The handle owns its
/// subscriptions, and stays open while a clone or a [`Subscription`](crate::Subscription) exists.
///
/// Dropping the last of those without a close **blocks the thread** for up to 5 s while sends have no result, and
/// logs an error with the number that is left. The handle then closes in the background. The end of the runtime that
/// has connected flushes in the same way, so a return from `main` also covers a clone in a static or in a handler.
#[derive(Clone)]
pub struct Zms {
    pub(super) inner: Arc<Owner>,
}

pub(super) struct Inner {
    pub(super) registry: SharedRegistry,
    /// The same registry, if the handle has only a Kafka address.
    pub(super) direct: Option<Arc<DirectRegistry>>,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) router: Arc<Router>,
    pub(super) producers: Arc<Producers>,
    pub(super) instance: String,
    pub(super) resolver: Arc<Resolver>,
    pub(super) outputs: OutputSender,
    pub(super) failure_routes: Arc<FailureRoutes>,
    pub(super) subscriptions: Arc<Subscriptions>,
    pub(super) statistics: Statistics,
    /// The configured defaults of subscriptions.
    pub(super) consumers: Configured,
    /// The application has called `close`, or the drop of its last handle has flushed.
    pub(super) is_settled: AtomicBool,
    /// Ends the task that waits for the end of the application's runtime.
    pub(super) gone: DropGuard,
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
    /// A handle with only a [Kafka address](ZmsBuilder::kafka) needs [`Subscriber::topics`].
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
    ///
    /// The settings `exhausted`, `dead_letter_topic` and `retry_topic` do not apply to it. A message that keeps failing
    /// blocks, unless [`Subscriber::retry`] says otherwise.
    pub fn standalone(&self, topic: &str) -> Subscriber {
        let (zms, topic) = (self.clone(), topic.to_owned());
        let client_id = self.inner.instance.clone();
        let pending = PendingBinding::new(async move |request| zms.bind_standalone(&topic, request).await);
        let reader = Subscriber::configured(pending, &self.inner.consumers, None);
        // Those settings are meant for the service's groups. A table that passed over a row would stay wrong.
        let policy = reader.options.retry.without_last_step();
        reader.retry(policy).client_id(client_id).standalone()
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
            closed: inner.subscriptions.is_closed(),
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
        self.inner.is_settled.store(true, Relaxed);
        // A separate task completes the shutdown even if the caller is a handler that the shutdown cancels.
        let closing = background().spawn(Arc::clone(&self.inner.shared).close(timeout));
        closing.await.unwrap_or_else(|error| resume_unwind(error.into_panic()))
    }
}

impl Inner {
    async fn close(self: Arc<Self>, timeout: Duration) -> Result<(), CloseError> {
        let timeout = bounded(timeout);
        let deadline = Instant::now() + timeout;
        let stopped = self.stop(timeout).await;
        self.leave_registry(deadline.saturating_duration_since(Instant::now())).await;
        stopped
    }

    /// Stops the subscriptions, the producers and the router, in that order.
    pub(super) async fn stop(&self, timeout: Duration) -> Result<(), CloseError> {
        let deadline = Instant::now() + timeout;
        let left = || deadline.saturating_duration_since(Instant::now());
        self.producers.begin_close();
        // Subscriptions get at most half of the time, which leaves some for the flush.
        let (subscriptions, ()) =
            tokio::join!(self.subscriptions.stop_all(timeout / 2), self.statistics.close(timeout / 4));
        let undelivered = self.producers.close(left().saturating_sub((left() / 4).min(LEAVE_TIME))).await;
        self.router.close(left()).await;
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
