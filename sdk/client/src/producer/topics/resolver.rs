//! Looks up the first route of each topic.
//!
//! A send gets its topic at once, and the topic's hold queue keeps messages in call order until the
//! route arrives. One task per topic makes numbered attempts of up to `resolve_timeout` each. A request lasts until the
//! end of the first attempt that starts after it, so every caller gets the full timeout. A topic without a route is
//! removed when its last request ends.

use std::{
    collections::HashMap,
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::timeout,
};
use zms_core::{backoff::Backoff, metadata::name::TopicName, text::escaped};

use super::{
    table::TopicTable,
    topic_ref::{LazyTopic, TopicRef},
};
use crate::{
    message::Message,
    producer::{
        buffer::footprint,
        pipeline::{FailedAttempt, TopicPipeline},
    },
    routing::{ResolveError, Router, TopicLease, sink::TopicSink},
};

/// Topics that [`Resolver::open`] watches at once. Further topics are watched from their first message.
const EAGER_TOPICS: usize = 100;
/// The number of names that calls without backpressure may have under resolution at a time.
const BACKGROUND_NAMES: usize = 1_000;
/// Sends that can wait use an eighth of the send buffer before their topics have routes. No cluster's ceiling applies to
/// those bytes yet, so more would let unknown topics or a dead cluster fill the buffer.
const UNROUTED_DIVISOR: usize = 8;
/// The backoff between attempts for a lazy topic.
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));

/// Resolves topic names, and keeps the registry leases of the resolved topics.
pub(crate) struct Resolver {
    router: Arc<Router>,
    sink: Arc<dyn TopicSink>,
    table: Arc<TopicTable>,
    /// Requests are added and unresolved topics removed under this lock, so no request joins a lookup that has ended.
    topics: Mutex<HashMap<TopicName, TopicEntry>>,
    background_names: Arc<Semaphore>,
}

enum TopicEntry {
    Pending(Arc<Lookup>),
    Resolved { _lease: TopicLease },
}

/// How long a request keeps its lookup running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Demand {
    /// Until the request fails or its [`TopicRef`] is dropped.
    Awaited,
    /// Until the request fails.
    Detached,
    /// Like `Detached`, but fails when too many names are being resolved for such requests.
    Background,
    /// Until the topic has a route.
    Persistent,
}

struct Lookup {
    pipeline: Arc<TopicPipeline>,
    state: watch::Sender<LookupState>,
    /// A FIFO queue of the sends that wait for the route outside the send buffer.
    overflow: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct LookupState {
    /// The latest attempt that has started; the first is 1.
    attempt: u64,
    /// The latest attempt that a request is entitled to.
    requested: u64,
    /// The latest attempt that must run even without a live request.
    detached_until: u64,
    live_requests: usize,
    is_persistent: bool,
    is_resolved: bool,
    failure: Option<FailedAttempt>,
}

/// One call's use of a topic that is being resolved.
pub(crate) struct RouteRequest {
    lookup: Arc<Lookup>,
    /// The request fails if this attempt does.
    pub(crate) last_attempt: u64,
}

impl Resolver {
    pub(crate) fn new(router: Arc<Router>, sink: Arc<dyn TopicSink>, table: Arc<TopicTable>) -> Arc<Self> {
        let background_names = Arc::new(Semaphore::new(BACKGROUND_NAMES));
        Arc::new(Self { router, sink, table, topics: Mutex::default(), background_names })
    }

    /// Returns the topic for one call, without waiting. Takes no lock once the topic has a route.
    pub(crate) fn resolve(self: &Arc<Self>, topic: &str, demand: Demand) -> Result<TopicRef, ResolveError> {
        match self.table.get_routed(topic) {
            Some(pipeline) => Ok(TopicRef::Resolved(pipeline)),
            None => self.request(&TopicName::new(topic)?, demand),
        }
    }

    /// Like [`resolve`](Self::resolve), for a call that can wait. Waits for the route if `messages` exceed the part
    /// of the send buffer that is open to topics without one.
    pub(crate) async fn resolve_for(
        self: &Arc<Self>,
        topic: &str,
        messages: &[Message],
        demand: Demand,
    ) -> Result<TopicRef, ResolveError> {
        let topic = self.resolve(topic, demand)?;
        if let TopicRef::Pending(request) = &topic {
            // Boxed to keep the future of every send small.
            Box::pin(request.wait_unless_buffered(messages)).await?;
        }
        Ok(topic)
    }

    /// Waits until the topic has a route. Dropping the future ends the request.
    pub(crate) async fn await_route(self: &Arc<Self>, topic: &str) -> Result<(), ResolveError> {
        let TopicRef::Pending(request) = self.resolve(topic, Demand::Awaited)? else { return Ok(()) };
        let _wait = self.table.shared.counters.waits.route.wait();
        request.finished().await
    }

    /// Like [`resolve_for`](Self::resolve_for), for a thread outside a runtime.
    pub(crate) fn resolve_blocking(
        self: &Arc<Self>,
        topic: &str,
        messages: &[Message],
    ) -> Result<TopicRef, ResolveError> {
        match self.table.get_routed(topic) {
            Some(pipeline) => Ok(TopicRef::Resolved(pipeline)),
            None => self.table.shared.runtime.block_on(self.resolve_for(topic, messages, Demand::Awaited)),
        }
    }

    /// Returns the topic for a producer that the application may keep, once it is known to have a route.
    pub(crate) async fn open(self: &Arc<Self>, name: &TopicName) -> Result<TopicRef, ResolveError> {
        let may_be_lazy = self.len() >= EAGER_TOPICS && !self.topics.lock().contains_key(name);
        // Boxed to keep the caller's future small.
        if may_be_lazy && Box::pin(self.router.is_resolvable(name, Arc::clone(&self.sink))).await {
            let lazy = LazyTopic::new(name.clone(), Arc::clone(&self.table), Arc::downgrade(self));
            return Ok(TopicRef::Lazy(Arc::new(lazy)));
        }
        let requested = self.request(name, Demand::Awaited)?;
        if let TopicRef::Pending(request) = &requested {
            let _wait = self.table.shared.counters.waits.route.wait();
            request.finished().await?;
        }
        if let Some(active) = requested.active_owned() {
            requested.warm_up(&active).await;
        }
        Ok(TopicRef::Resolved(Arc::clone(&requested)))
    }

    /// Starts to follow a topic's route, however many topics there are, and waits for the first one. Dropping
    /// the future does not end the lookup.
    pub(crate) async fn follow(self: &Arc<Self>, name: &TopicName) -> Result<(), ResolveError> {
        match self.request(name, Demand::Detached)? {
            TopicRef::Pending(request) => request.finished().await,
            TopicRef::Resolved(_) | TopicRef::Lazy(_) => Ok(()),
        }
    }

    pub(crate) fn has_route(&self, name: &TopicName) -> bool {
        matches!(self.topics.lock().get(name), Some(TopicEntry::Resolved { .. }))
    }

    /// Returns the number of topics that are resolved or being resolved.
    pub(crate) fn len(&self) -> usize {
        self.topics.lock().len()
    }

    fn request(self: &Arc<Self>, name: &TopicName, demand: Demand) -> Result<TopicRef, ResolveError> {
        let mut topics = self.topics.lock();
        let pipeline = || Arc::clone(&self.table.get_or_insert(name).pipeline);
        match topics.get(name) {
            Some(TopicEntry::Resolved { .. }) => return Ok(TopicRef::Resolved(pipeline())),
            _ if self.table.shared.is_closing.load(Ordering::Acquire) => return Err(ResolveError::Closed),
            Some(TopicEntry::Pending(lookup)) => return Ok(lookup.join(demand)),
            None => {}
        }
        let permit = (demand == Demand::Background)
            .then(|| Arc::clone(&self.background_names).try_acquire_owned())
            .transpose()
            .map_err(|_| ResolveError::NotYet { topic: name.to_string() })?;
        let state = watch::Sender::new(LookupState::default());
        let lookup = Arc::new(Lookup { pipeline: pipeline(), state, overflow: tokio::sync::Mutex::new(()) });
        let topic = lookup.join(demand);
        topics.insert(name.clone(), TopicEntry::Pending(Arc::clone(&lookup)));
        // A runtime that has shut down drops the task inside `spawn`, and the task takes this lock when it is dropped.
        drop(topics);
        let task = LookupTask { resolver: Arc::downgrade(self), lookup, is_finished: false, _permit: permit };
        self.table.shared.runtime.spawn(task.run(Arc::clone(self)));
        Ok(topic)
    }

    /// Makes one attempt. Returns whether the lookup is over.
    async fn attempt(&self, lookup: &Lookup) -> Result<bool, HandleClosed> {
        let Lookup { pipeline, state, .. } = lookup;
        state.send_modify(|state| state.attempt += 1);
        let sink = Arc::clone(&self.sink);
        match self.router.topic_unless(&pipeline.name, sink, lookup.until(LookupState::is_abandoned)).await {
            Ok(Some(lease)) => {
                self.topics.lock().insert(pipeline.name.clone(), TopicEntry::Resolved { _lease: lease });
                state.send_modify(|state| state.is_resolved = true);
                Ok(true)
            }
            Ok(None) => {
                let is_over = self.remove_if(lookup, LookupState::is_abandoned);
                pipeline.discard_cancelled();
                Ok(is_over)
            }
            Err(ResolveError::Closed) => Err(HandleClosed),
            Err(error) => {
                let LookupState { attempt, is_persistent, .. } = *state.borrow();
                if is_persistent {
                    tracing::warn!(topic = %pipeline.name, error = %escaped(&error),
                        "cannot resolve the topic; retrying");
                }
                // Removed first, so that a caller that sees the error no longer finds the topic in the status.
                let is_over = self.remove_if(lookup, |state| !state.is_persistent && !state.is_requested());
                lookup.fail(FailedAttempt { attempt, error });
                Ok(is_over)
            }
        }
    }

    fn remove_if(&self, lookup: &Lookup, is_unused: impl Fn(&LookupState) -> bool) -> bool {
        let mut topics = self.topics.lock();
        let is_unused = is_unused(&lookup.state.borrow());
        if is_unused {
            topics.remove(&lookup.pipeline.name);
            self.table.remove(&lookup.pipeline.name);
        }
        is_unused
    }
}

struct HandleClosed;

impl Lookup {
    fn join(self: &Arc<Self>, demand: Demand) -> TopicRef {
        let mut last_attempt = 0;
        self.state.send_if_modified(|state| {
            last_attempt = state.attempt + 1;
            state.live_requests += 1;
            match demand {
                Demand::Awaited => {}
                Demand::Detached | Demand::Background => state.detached_until = last_attempt,
                Demand::Persistent => state.is_persistent = true,
            }
            std::mem::replace(&mut state.requested, last_attempt) != last_attempt
        });
        TopicRef::Pending(Arc::new(RouteRequest { lookup: Arc::clone(self), last_attempt }))
    }

    fn fail(&self, failure: FailedAttempt) {
        self.pipeline.fail_unresolved(&failure);
        self.state.send_modify(|state| state.failure = Some(failure));
    }

    async fn until(&self, condition: impl FnMut(&LookupState) -> bool) {
        // Cannot fail: `self` owns the sender.
        drop(self.state.subscribe().wait_for(condition).await);
    }
}

impl LookupState {
    /// Whether a request arrived after the latest attempt started.
    fn is_requested(&self) -> bool {
        self.requested > self.attempt
    }

    fn is_abandoned(&self) -> bool {
        self.live_requests == 0 && self.detached_until < self.attempt && !self.is_persistent
    }

    fn error_for(&self, last_attempt: u64) -> Option<&ResolveError> {
        self.failure.as_ref().filter(|failure| failure.attempt >= last_attempt).map(|failure| &failure.error)
    }
}

impl RouteRequest {
    pub(crate) fn pipeline(&self) -> &Arc<TopicPipeline> {
        &self.lookup.pipeline
    }

    async fn wait_unless_buffered(&self, messages: &[Message]) -> Result<(), ResolveError> {
        let shared = &self.pipeline().shared;
        let (usage, _) = shared.pool.usage();
        let unrouted = usage.clusters.iter().find(|it| it.cluster.is_none()).map_or(0, |it| it.used);
        let needed = messages.iter().map(footprint).fold(unrouted, usize::saturating_add);
        if needed <= usage.total / UNROUTED_DIVISOR && self.lookup.overflow.try_lock().is_ok() {
            return Ok(());
        }
        let _wait = shared.counters.waits.route.wait();
        let _first_in_queue = self.lookup.overflow.lock().await;
        self.finished().await
    }

    /// Waits until the topic follows its first route or this request has failed.
    pub(crate) async fn finished(&self) -> Result<(), ResolveError> {
        self.lookup.until(|state| state.is_resolved || state.error_for(self.last_attempt).is_some()).await;
        self.lookup.state.borrow().error_for(self.last_attempt).cloned().map_or(Ok(()), Err)
    }
}

impl Drop for RouteRequest {
    fn drop(&mut self) {
        self.lookup.state.send_if_modified(|state| {
            state.live_requests -= 1;
            state.is_abandoned()
        });
    }
}

/// Runs a lookup. If the handle or its runtime ends first, dropping the task fails the held messages.
struct LookupTask {
    resolver: Weak<Resolver>,
    lookup: Arc<Lookup>,
    is_finished: bool,
    _permit: Option<OwnedSemaphorePermit>,
}

impl LookupTask {
    async fn run(mut self, mut resolver: Arc<Resolver>) {
        for failures in 1.. {
            let Ok(is_over) = resolver.attempt(&self.lookup).await else { return };
            if is_over {
                self.is_finished = true;
                return;
            }
            // The retries for a lazy topic must not keep a dropped handle alive.
            drop(resolver);
            let delay = RETRY.delay(failures, fastrand::u64(..));
            let _elapsed_or_requested = timeout(delay, self.lookup.until(LookupState::is_requested)).await;
            let Some(alive) = self.resolver.upgrade() else { return };
            resolver = alive;
        }
    }
}

impl Drop for LookupTask {
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }
        let pipeline = &self.lookup.pipeline;
        if let Some(resolver) = self.resolver.upgrade() {
            resolver.remove_if(&self.lookup, |_| !pipeline.has_route());
        }
        self.lookup.fail(FailedAttempt { attempt: u64::MAX, error: ResolveError::Closed });
        pipeline.abort();
    }
}
