//! What services hold.

use std::{fmt, path::PathBuf, slice, sync::Arc, time::Duration};

use tokio::{runtime::Handle, time::Instant};
use zms_core::{
    metadata::name::{GroupName, TopicName},
    migration::{
        COPY_PROTO,
        registration::{RegistrationData, Role},
    },
};

use super::{
    CloseError, ConnectError, StaleTopic, Status, UnusableTopic, ZmsBuilder, ZmsHealth,
    dead_letters::DeadLetterSender,
    subscriptions::{Seat, Subscriptions},
};
use crate::{
    consumer::{
        Answering, Configured, DeadLetterSink, Ending, GroupBinding, Membership, Pending, RegistryProbe,
        SubscribeError, Subscriber,
    },
    engine::Engine,
    message::{Message, Receipt},
    producer::{Demand, Producer, ProducerConfigError, Producers, Resolver, SendError},
    registry::port::SharedRegistry,
    routing::{GroupLease, ResolveError, Router},
    telemetry::statistics::Statistics,
    util::timeout::bounded,
};

/// A connection to the registry and, through it, to all Kafka clusters. Cheap to clone; one for a process is enough.
///
/// [`close`](Self::close) it at the end. When the last clone is dropped without that, its clients are closed in the
/// background, and what was not delivered by then is given up; a subscription that goes on keeps them open, for its dead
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
    pub(super) dead_letters: Arc<DeadLetterSender>,
    pub(super) subscriptions: Arc<Subscriptions>,
    pub(super) statistics: Statistics,
    /// What subscriptions begin with.
    pub(super) consumers: Configured,
}

/// What a group's subscription holds until it has left the group.
struct Place {
    seat: Seat,
    /// Dropping it leaves the registry.
    _lease: GroupLease,
}

impl Membership for Place {
    fn began(&self, ending: Ending) {
        self.seat.began(ending);
    }
}

impl Zms {
    /// Connects with default settings to the registry at `zookeeper` (`host:port,…/chroot`).
    ///
    /// # Errors
    /// See [`ZmsBuilder::connect`].
    pub async fn connect(zookeeper: &str) -> Result<Self, ConnectError> {
        Self::builder().zookeeper(zookeeper).connect().await
    }

    /// Connects as a TOML file and the environment say: [`ZmsBuilder::from_config`].
    ///
    /// # Errors
    /// [`ConnectError::Config`] with all that is wrong there, or as [`ZmsBuilder::connect`].
    pub async fn from_config(path: impl Into<PathBuf>) -> Result<Self, ConnectError> {
        let path = path.into();
        let read = tokio::task::spawn_blocking(move || ZmsBuilder::from_config(path)).await;
        let builder = match read {
            Ok(builder) => builder?,
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        };
        builder.connect().await
    }

    /// Settings to connect with, beginning with those of the environment.
    pub fn builder() -> ZmsBuilder {
        ZmsBuilder::new()
    }

    pub(super) fn new(inner: Inner) -> Self {
        Self { inner: Arc::new(inner) }
    }

    /// A handle for many sends to one topic: resolves it, and fetches its metadata so that the first send does not
    /// wait for that. The handle follows the topic wherever it moves.
    ///
    /// Of a service with more than 100 topics, only those that it sends to are followed: a further one is looked up here, and
    /// watched and registered from its first message on, which waits for that some milliseconds longer. Until then it costs
    /// about a kilobyte, operators do not see it among the topic's producers, and [`Producer::cluster`] is `None`.
    ///
    /// Dropping the future does nothing.
    ///
    /// # Errors
    /// [`ResolveError`] when the topic does not lead to a cluster within `resolve_timeout`.
    pub async fn producer(&self, topic: &str) -> Result<Producer, ResolveError> {
        self.inner.resolver.open(&TopicName::new(topic)?).await
    }

    /// Sends a message and waits for the cluster's acknowledgement. The first send to a topic resolves it.
    ///
    /// See [`Producer::send`] for what is waited for and what dropping the future means.
    ///
    /// # Errors
    /// [`SendError`]; it tells whether the message may have arrived, and gives it back if it was not handed over.
    pub async fn send(&self, topic: &str, message: Message) -> Result<Receipt, SendError> {
        match self.find(topic, slice::from_ref(&message)).await {
            Ok(producer) => producer.send(message).await,
            Err(error) => Err(SendError::unresolved(topic, error, message)),
        }
    }

    /// Sends a message and calls back with its result, exactly once. Waits for room in the send buffer and, on the
    /// first send to a topic, for its route; see [`Producer::send_with`].
    pub async fn send_with(
        &self,
        topic: &str,
        message: Message,
        callback: impl FnOnce(Result<Receipt, SendError>) + Send + 'static,
    ) {
        match self.inner.resolver.producer_for(topic, slice::from_ref(&message), Demand::Detached).await {
            Ok(producer) => producer.send_with(message, callback).await,
            Err(error) => callback(Err(SendError::unresolved(topic, error, message))),
        }
    }

    /// Sends a message if there is room at once, and wants no result; never waits. Until the topic has a route, its messages
    /// wait in the send buffer in call order; up to 1,000 topics can wait like this at a time. Messages that are dropped or
    /// fail are counted in [`Status::sends`].
    pub fn send_oneway(&self, topic: &str, message: Message) {
        let Inner { resolver, producers, .. } = &*self.inner;
        match resolver.producer(topic, Demand::Background) {
            Ok(producer) => producer.send_oneway(message),
            Err(ResolveError::NotYet { .. }) => {
                producers.drop_oneway(topic, &"too many topics are waiting for a route");
            }
            Err(error) => producers.drop_oneway(topic, &error),
        }
    }

    /// Prepares a subscription of a consumer group, whose topic and cluster the registry knows. It begins with
    /// [`Subscriber::handle`], [`Subscriber::handle_batch`] or their blocking forms, which also report what is wrong with the
    /// group. A handle has one subscription of a group at a time; more workers do what a second one would.
    pub fn subscribe(&self, group: &str) -> Subscriber {
        let (zms, group) = (self.clone(), group.to_owned());
        let client_id = self.inner.instance.clone();
        let name = group.clone();
        let pending = Pending::new(async move |broadcast| zms.enrol(&name, broadcast).await);
        Subscriber::configured(pending, &self.inner.consumers, Some(&group)).client_id(client_id)
    }

    /// Prepares a subscription that reads a topic by name without a group: all partitions, or those that
    /// [`Subscriber::partitions`] says, whoever else reads them. Any number may read the same topic.
    ///
    /// Nothing is committed, and each start begins where [`Subscriber::start_at`] says or else at the oldest message
    /// ([`Subscriber::consume_from`]), unless positions are kept under a name of their own
    /// ([`Subscriber::positions_as`]).
    ///
    /// When the topic moves to another cluster the old one is read to its end, then the new one from where it ended before a
    /// planned move, or from its oldest message; [`Delivery::cluster`](crate::Delivery::cluster) tells which. Moves do not wait for such a reader, which is not
    /// registered in the registry. Where a group's name is needed, as in [`Delivery::group`](crate::Delivery::group), the
    /// topic's stands for it; to a cluster with access control the client asks under that name, or under that of
    /// `positions_as`.
    pub fn standalone(&self, topic: &str) -> Subscriber {
        let (zms, topic) = (self.clone(), topic.to_owned());
        let client_id = self.inner.instance.clone();
        let pending = Pending::new(async move |_| zms.attend(&topic).await);
        Subscriber::configured(pending, &self.inner.consumers, None).client_id(client_id).standalone()
    }

    /// Changes the size of the send buffer while everything runs; what it was built with is
    /// [`ProducerOptions::buffer`](crate::producer::ProducerOptions::buffer). Made larger, it serves those who wait at
    /// once. Made smaller, it takes effect as delivery reports come in, and senders who wait for more than they could
    /// ever have now fail at once. Never blocks.
    ///
    /// # Errors
    /// [`ProducerConfigError`] when the settings of this handle do not fit it; nothing changes then.
    pub fn resize_buffer(&self, bytes: usize) -> Result<(), ProducerConfigError> {
        self.inner.producers.resize_buffer(bytes)
    }

    /// What the handle does now.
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

    /// Whether it works, as a probe wants to know it. Cheap enough to ask every second.
    pub fn health(&self) -> ZmsHealth {
        let inner = &self.inner;
        let unusable = inner.producers.unusable().into_iter();
        ZmsHealth {
            registry_away: inner.router.away_since(),
            subscriptions: inner.subscriptions.health(),
            dropped: inner.subscriptions.dropped(),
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

    /// Ends everything within `limit`: subscriptions stop taking messages, finish their handlers, commit and leave;
    /// then no further send is taken and what was is delivered; then this client leaves the registry. Handlers may
    /// send, and dead letters are sent, until they end.
    ///
    /// When it returns every send has its result. A second call waits for the same end; of several limits the earliest
    /// holds. Dropping the future, also before it has done much, leaves the rest to the background.
    ///
    /// # Errors
    /// [`CloseError`] with what was given up at the limit; everything is closed all the same.
    pub async fn close(&self, limit: Duration) -> Result<(), CloseError> {
        // On a task of its own: begun, it is carried through, also when the caller is a handler that it ends.
        match tokio::spawn(Arc::clone(&self.inner).close(limit)).await {
            Ok(closed) => closed,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The runtime is shutting down, and with it everything.
                Err(_) => Ok(()),
            },
        }
    }

    /// The producer for one send whose caller waits for the result.
    pub(super) async fn find(&self, topic: &str, messages: &[Message]) -> Result<Producer, ResolveError> {
        self.inner.resolver.producer_for(topic, messages, Demand::Awaited).await
    }

    fn registry_probe(&self, lease: &GroupLease) -> RegistryProbe {
        let router = Arc::downgrade(&self.inner.router);
        RegistryProbe {
            away_since: Arc::new(move || router.upgrade()?.away_since()),
            stale_reason: Arc::new(lease.stale_probe()),
        }
    }

    async fn enrol(&self, group: &str, broadcast: bool) -> Result<GroupBinding, SubscribeError> {
        let group = GroupName::new(group)?;
        let seat = self.inner.subscriptions.take(&group)?;
        let registration =
            RegistrationData { proto: COPY_PROTO, broadcast, ..RegistrationData::new(Role::Member) };
        let lease = self.inner.router.member(&group, registration).await?;
        let (route, peers) = (lease.routes.clone(), Some(lease.peers()));
        let answering =
            Some(Answering { voice: Arc::clone(&lease.writer), runtime: Handle::current(), broadcast });
        let engine = Arc::clone(&self.inner.engine);
        let dead_letters: Arc<dyn DeadLetterSink> = Arc::new(Arc::clone(&self.inner.dead_letters));
        let registry = Some(self.registry_probe(&lease));
        let membership = Box::new(Place { seat, _lease: lease });
        let dead_letters = Some(dead_letters);
        Ok(GroupBinding { group, engine, route, answering, dead_letters, registry, peers, membership })
    }

    async fn attend(&self, topic: &str) -> Result<GroupBinding, SubscribeError> {
        let topic = TopicName::new(topic)?;
        let group = GroupName::new(topic.as_str())?;
        let seat = self.inner.subscriptions.take_alone()?;
        let lease = self.inner.router.reader(&topic, &group).await?;
        let route = lease.routes.clone();
        let engine = Arc::clone(&self.inner.engine);
        let dead_letters: Arc<dyn DeadLetterSink> = Arc::new(Arc::clone(&self.inner.dead_letters));
        let registry = Some(self.registry_probe(&lease));
        let membership = Box::new(Place { seat, _lease: lease });
        let dead_letters = Some(dead_letters);
        // No move waits for such a reader.
        let answering = None;
        Ok(GroupBinding { group, engine, route, answering, dead_letters, registry, peers: None, membership })
    }
}

impl Inner {
    async fn close(self: Arc<Self>, limit: Duration) -> Result<(), CloseError> {
        let limit = bounded(limit);
        let deadline = Instant::now() + limit;
        let left = || deadline.saturating_duration_since(Instant::now());
        // Half of the time at most, so that the flush behind it has some.
        let (subscriptions, ()) =
            tokio::join!(self.subscriptions.end_all(limit / 2), self.statistics.close(limit / 4));
        let undelivered = self.producers.close(left() * 3 / 4).await;
        self.router.close(left()).await;
        self.leave_registry(left()).await;
        if subscriptions + undelivered == 0 {
            return Ok(());
        }
        Err(CloseError { limit, undelivered, subscriptions })
    }
}

impl Inner {
    /// Ends the session; not before nothing is in flight any more, also when that is later than the close may take: whoever
    /// moves a topic believes that a client whose session has ended sends nothing.
    async fn leave_registry(self: &Arc<Self>, limit: Duration) {
        let inner = Arc::clone(self);
        let leaving = tokio::spawn(async move {
            inner.producers.all_at_rest().await;
            inner.registry.close().await;
        });
        // A registry that does not answer must not hold the close; its session ends by itself.
        let _late = tokio::time::timeout(limit, leaving).await;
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
