//! What is said before a subscription begins.

use std::{
    future::Future,
    num::NonZeroUsize,
    ops::RangeInclusive,
    sync::{Arc, atomic::AtomicU64},
    thread,
    time::{Duration, Instant},
};

use tokio::sync::watch;
use zms_core::{
    metadata::{ConsumeFrom, name::GroupName},
    routing::route::GroupRoute,
};

use super::{
    control::context::Context,
    cutover::{
        PrimaryConsumer,
        driver::{ClosedAtLast, Driver},
    },
    group_binding::{Ending, GroupBinding, Pending},
    handler::{
        batch::{Batch, IntoOutcomes},
        dead_letter::DeadLetterSink,
        delivery::Delivery,
        outcome::IntoOutcome,
        retry_policy::RetryPolicy,
    },
    options::{Options, configured::Configured, mode::AssignmentStrategy, ordering::Ordering, tags::Tags},
    partition::{assigned::SubscriptionShared, history::AssignmentHistory, pauses::Pauses},
    status::{
        counts::{Gauge, Stats},
        error::SubscribeError,
    },
    subscription::Subscription,
    worker::{
        dead_letter_publisher::DeadLetterPublisher,
        handlers::{BatchSize, PerBatch, PerMessage},
        limiter::HandlerLimiter,
        outcome_processor::OutcomeProcessor,
        pool::PoolConfig,
        pool_sizer::PoolSizer,
        runner::{Runner, Tasks, Threads},
    },
};
use crate::{engine::Engine, util::timeout::bounded};

/// A subscription in the making: options, then a handler.
#[derive(Debug)]
pub struct Subscriber {
    pending: Pending,
    pub(crate) options: Options,
}

impl Subscriber {
    /// Prepares a subscription of `group`. It follows `route`; when its sender is gone, the last route stands.
    pub fn new(group: GroupName, engine: Arc<dyn Engine>, route: watch::Receiver<Arc<GroupRoute>>) -> Self {
        Self::pending(Pending::new(async |_| {
            Ok(GroupBinding {
                group,
                engine,
                route,
                answering: None,
                dead_letters: None,
                registry: None,
                peers: None,
                membership: Box::new(()),
            })
        }))
    }

    /// Prepares a subscription of a group that has to be resolved first.
    pub(crate) fn pending(pending: Pending) -> Self {
        Self { pending, options: Options::default() }
    }

    /// The same, with the options that are configured: for `group`, or for all subscriptions.
    pub(crate) fn configured(pending: Pending, configured: &Configured, group: Option<&str>) -> Self {
        Self { pending, options: configured.of(group) }
    }

    /// Number of workers, and so of handlers that run at a time. Default: the number of processors. It can be changed
    /// later: [`Subscription::resize`].
    #[must_use]
    pub fn workers(mut self, workers: usize) -> Self {
        self.options.workers = workers;
        self.options.explicit_workers = true;
        self
    }

    /// Finds the number of workers out, within these bounds, from how long handlers take: it grows while that costs no
    /// latency and shrinks when it does, so that handlers do not queue up before what they all use. It begins at the lower
    /// bound and changes at most some times a second; about one thirty-second of the time half as many work, to measure.
    /// Takes the place of [`workers`](Self::workers) and of [`Subscription::resize`]. Default: not adaptive.
    ///
    /// With [`Ordering::Partition`] no more handlers run than there are partitions, whatever the number of workers.
    #[must_use]
    pub fn adaptive(mut self, workers: RangeInclusive<usize>) -> Self {
        self.options.adaptive = Some(workers);
        self
    }

    /// Begins no more messages than so many per second, over all workers of this subscription, retries included; after a
    /// pause up to `burst` at once. Each member of a group has the limit to itself. Workers that wait for it hold nothing up, a shutdown or a revocation least of all.
    /// Timers are about a millisecond precise: for a rate of `n` a burst below `n / 100` may not reach it. Default: no limit.
    #[must_use]
    pub fn rate_limit(mut self, messages_per_second: u32, burst: u32) -> Self {
        self.options.rate = Some((messages_per_second, burst));
        self
    }

    /// Which messages are handled one at a time and in order. Default [`Ordering::Partition`].
    #[must_use]
    pub fn ordering(mut self, ordering: Ordering) -> Self {
        self.options.ordering = ordering;
        self
    }

    /// Lets any idle worker take a waiting partition, instead of binding each partition to worker `partition % workers`.
    /// A partition's messages are still handled one at a time and in order, but not always on the same thread or task.
    ///
    /// Turn it on when the group has several members, whose partitions (such as 0, 4, 8, 12) may all map to one worker, or
    /// when a slow handler call must not delay other partitions. It only affects [`Ordering::Partition`]: the other
    /// orderings always use any idle worker. Default: off, or `ZMS_CONSUMER_WORK_STEALING`.
    #[must_use]
    pub fn work_stealing(mut self, enabled: bool) -> Self {
        self.options.work_stealing = enabled;
        self
    }

    /// How long one handler call may run before the SDK logs a warning and [`Subscription::health`] reports
    /// [`Cause::StuckHandler`](crate::consumer::Cause::StuckHandler). The call is not cancelled. Time in the queue and between retries
    /// does not count. Calls are sampled a few times a second. Default: 60 s, or `ZMS_CONSUMER_STUCK_AFTER`.
    #[must_use]
    pub fn stuck_after(mut self, threshold: Duration) -> Self {
        self.options.stuck_after = bounded(threshold);
        self
    }

    /// What happens to messages whose handler fails. Default [`RetryPolicy::new`].
    #[must_use]
    pub fn retry(mut self, policy: RetryPolicy) -> Self {
        self.options.retry = policy;
        self
    }

    /// What sends dead letters. Default: the [`Zms`](crate::Zms) handle that the subscription was made with, by topic
    /// name as for any message; a subscription made without one has none.
    #[must_use]
    pub fn dead_letters(mut self, sender: Arc<dyn DeadLetterSink>) -> Self {
        self.options.dead_letters = Some(sender);
        self
    }

    /// Messages that may be in memory, queued or being handled, divided evenly among the partitions held. A partition
    /// that has used two thirds of its share is not taken from until it is down to one. What the client library fetches
    /// ahead for each partition is apart (`queued.max.messages.kbytes`, 4 MiB here, `queued.min.messages`, 10,000, and one
    /// fetch over either); a partition that is not taken from for two seconds gives it up. Default 50,000.
    #[must_use]
    pub fn max_buffered_messages(mut self, messages: usize) -> Self {
        self.options.buffer.messages = messages;
        self
    }

    /// As [`max_buffered_messages`](Self::max_buffered_messages), in bytes of keys, payloads and headers. May be
    /// exceeded by one fetch when messages suddenly get larger. Default 64 MiB.
    #[must_use]
    pub fn max_buffered_bytes(mut self, bytes: usize) -> Self {
        self.options.buffer.bytes = bytes;
        self
    }

    /// How many messages of a partition may be taken up behind one that is not finished, done ones included, before the
    /// partition waits for it. What is done there is noted with each commit, so that a crash does not repeat it; the
    /// note has room for about 23,000 offsets in any mixture. Never more than ten times the partition's share of
    /// [`max_buffered_messages`](Self::max_buffered_messages); may be exceeded by one fetch. Default 20,000.
    #[must_use]
    pub fn max_ahead(mut self, messages: usize) -> Self {
        self.options.ahead = messages;
        self
    }

    /// Time between commits. After a crash, up to this much of what was done is handled again. Default 1 s.
    #[must_use]
    pub fn commit_interval(mut self, interval: Duration) -> Self {
        self.options.commit_interval = bounded(interval);
        self
    }

    /// How long running handlers are waited for when their partitions are taken away. The group stands still
    /// meanwhile, and the client is not polled: at most half of `max.poll.interval.ms`. Also limits how long the
    /// broker is asked where to start. Default 5 s.
    #[must_use]
    pub fn drain_limit(mut self, limit: Duration) -> Self {
        self.options.drain_limit = bounded(limit);
        self
    }

    /// When the group has moved to another cluster: how long the group may make no progress on the old one before
    /// this member moves on all the same, leaving messages there unhandled. Default 60 s.
    #[must_use]
    pub fn switch_limit(mut self, limit: Duration) -> Self {
        self.options.departure.stalled = bounded(limit);
        self
    }

    /// When the group has moved to another cluster: how long the old one may fail to answer before this member moves
    /// on all the same. Default 10 s.
    #[must_use]
    pub fn unreachable_limit(mut self, limit: Duration) -> Self {
        self.options.departure.unreachable = bounded(limit);
        self
    }

    /// `client.id`. Default: the handle's [`instance`](crate::ZmsBuilder::instance).
    #[must_use]
    pub fn client_id(mut self, id: impl Into<String>) -> Self {
        self.options.client_id = id.into();
        self
    }

    /// Sets a property of the client library for this subscription; it wins over the cluster's. One that the library does
    /// not know, or whose value it does not take, is refused when the subscription begins
    /// ([`SubscribeError::Option`]); one that does not fit the cluster's settings when the client is opened
    /// ([`Subscription::ready`], [`Subscription::failures`]).
    ///
    /// What the SDK sets itself is refused, with what to do in its place: `bootstrap.servers` (also by its other name,
    /// `metadata.broker.list`), `group.id`, `client.id` (see [`client_id`](Self::client_id)), `enable.auto.commit` (`auto.commit.enable`),
    /// `enable.auto.offset.store`, `enable.partition.eof`, `auto.offset.reset` (see
    /// [`consume_from`](Self::consume_from)), `allow.auto.create.topics`, `plugin.library.paths`.
    #[must_use]
    pub fn property(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.options.properties.push((name.into(), value.into()));
        self
    }

    /// Begins, with a handler that is a future. Returns when the group is resolved to a cluster;
    /// [`Subscription::ready`] waits for an assignment. Dropping the future before it returns begins nothing.
    ///
    /// Each message is handled by one call at a time until it is done. A handler may be dropped at an await point
    /// only when the subscription ends with its deadline passed. Panics count as failures. The runtime needs its
    /// timer enabled.
    ///
    /// A handler that blocks its thread (`std::thread::sleep`, a blocking driver, long computing) takes it from the runtime,
    /// and with all threads taken nothing there goes on: other handlers, timers, the session with the registry. Use
    /// [`handle_blocking`](Self::handle_blocking) for it.
    ///
    /// # Errors
    /// [`SubscribeError`] when the group cannot be resolved or is subscribed to already, an option does not fit, or no
    /// thread can be started.
    pub async fn handle<H, F, O>(self, handler: H) -> Result<Subscription, SubscribeError>
    where
        H: Fn(Delivery) -> F + Send + Sync + 'static,
        F: Future<Output = O> + Send + 'static,
        O: IntoOutcome + 'static,
    {
        let binding = self.pending.resolve(&self.options.mode).await?;
        let runtime = runtime_of(&binding)?;
        let runner = Tasks { runtime, handler: Arc::new(PerMessage(handler)) };
        begin(binding, self.options, BatchSize::One, Arc::new(runner))
    }

    /// Begins, with a handler that blocks; each worker is a thread. Otherwise as [`handle`](Self::handle).
    ///
    /// # Errors
    /// As [`handle`](Self::handle).
    pub async fn handle_blocking<H, O>(self, handler: H) -> Result<Subscription, SubscribeError>
    where
        H: Fn(Delivery) -> O + Send + Sync + 'static,
        O: IntoOutcome + 'static,
    {
        let binding = self.pending.resolve(&self.options.mode).await?;
        let runner = Threads { name: thread_name(&binding), handler: Arc::new(PerMessage(handler)) };
        begin(binding, self.options, BatchSize::One, Arc::new(runner))
    }

    /// Begins, with a handler that is a future and takes up to `max` messages at once: those of one partition that are
    /// there, never waiting for more. With [`Ordering::Partition`] they follow one another; with [`Ordering::Key`] they are
    /// of one key and follow one another; without an order, messages of other batches may lie between.
    ///
    /// Messages whose outcome is done are done, whatever becomes of the others. Those that failed are handled again, in
    /// order and without the others, as one batch after the longest of their delays; what comes behind them in the order
    /// waits. Otherwise as [`handle`](Self::handle).
    ///
    /// # Errors
    /// As [`handle`](Self::handle), and when `max` is 0.
    pub async fn handle_batch<H, F, O>(self, max: usize, handler: H) -> Result<Subscription, SubscribeError>
    where
        H: Fn(Batch) -> F + Send + Sync + 'static,
        F: Future<Output = O> + Send + 'static,
        O: IntoOutcomes + 'static,
    {
        let binding = self.pending.resolve(&self.options.mode).await?;
        let batch_size = batch_size_of(&binding, max)?;
        let runtime = runtime_of(&binding)?;
        let runner = Tasks { runtime, handler: Arc::new(PerBatch(handler)) };
        begin(binding, self.options, batch_size, Arc::new(runner))
    }

    /// As [`handle_batch`](Self::handle_batch), with a handler that blocks; each worker is a thread.
    ///
    /// # Errors
    /// As [`handle_batch`](Self::handle_batch).
    pub async fn handle_batch_blocking<H, O>(
        self,
        max: usize,
        handler: H,
    ) -> Result<Subscription, SubscribeError>
    where
        H: Fn(Batch) -> O + Send + Sync + 'static,
        O: IntoOutcomes + 'static,
    {
        let binding = self.pending.resolve(&self.options.mode).await?;
        let batch_size = batch_size_of(&binding, max)?;
        let runner = Threads { name: thread_name(&binding), handler: Arc::new(PerBatch(handler)) };
        begin(binding, self.options, batch_size, Arc::new(runner))
    }

    /// Where a group without offsets on the topic starts. A partition that is added later starts at its beginning.
    /// Wins over the registry, whose default is the
    /// oldest message. Whatever is said here, a group whose topic was moved by `zmsctl topic migrate` begins on the new cluster
    /// where the move began, and one that was put there by hand at the oldest message.
    #[must_use]
    pub fn consume_from(mut self, from: ConsumeFrom) -> Self {
        self.options.mode.consume_from = Some(from);
        self
    }

    /// A name of this instance of the service that is its own and stays the same when it starts again, such as a
    /// `StatefulSet`'s pod name. Default none.
    ///
    /// Of a group it is Kafka's `group.instance.id`: an instance that starts again within `session.timeout.ms` gets its
    /// partitions back without a rebalance. In turn, one that is shut down does not leave the group: its partitions wait
    /// for it until that timeout has passed. Of two instances with the same id the later one gets the place, and the
    /// other's subscription ends with [`Fault::Fenced`](crate::consumer::Fault::Fenced).
    ///
    /// Of a broadcast group it is the name that its positions are kept under, `<group>.<id>`.
    #[must_use]
    pub fn instance_id(mut self, id: impl Into<String>) -> Self {
        self.options.mode.instance = Some(id.into());
        self
    }

    /// How the group shares its partitions, `partition.assignment.strategy`; the same for all its members. Wins over the
    /// registry. Not together with `group.protocol=consumer`, where the broker decides.
    ///
    /// By default a consumer uses the assignor of the group's live members. A new group gets
    /// [`AssignmentStrategy::Range`] if its entry is in ZMS's format, and [`AssignmentStrategy::CooperativeSticky`] otherwise.
    #[must_use]
    pub fn assignment(self, strategy: AssignmentStrategy) -> Self {
        self.property("partition.assignment.strategy", strategy.as_str())
    }

    /// Handles every message of the topic here, as every other instance does, also when the registry does not say that
    /// the group is a broadcast group. Default: as the registry says, also when it changes.
    ///
    /// Such a subscription is no member of the group. New partitions are found within about half a minute and begin
    /// where [`consume_from`](Self::consume_from) or the registry says. With an [`instance_id`](Self::instance_id)
    /// positions are kept at the broker under the name `<group>.<instance id>`, for which the instance needs the rights.
    /// Without one nothing is kept: each start begins where `consume_from` or the registry says.
    ///
    /// When the group moves to another cluster, this instance handles the old one to its end, and begins on the new one where
    /// the move began, or, after a change by hand, at its oldest message.
    #[must_use]
    pub fn broadcast(mut self) -> Self {
        self.options.mode.broadcast = true;
        self
    }

    /// Handles only messages whose tag is among these; others are passed over, counted as
    /// [`filtered`](crate::consumer::Counts::filtered) and done. None named, the default: all messages are handled.
    ///
    /// A message's tag is the value of its last header `TAGS`; [`Message::tag`](crate::Message::tag) sets it. A message
    /// without one is not handled.
    #[must_use]
    pub fn tags(mut self, tags: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.options.mode.tags = Tags::new(tags);
        self
    }

    /// Reads partitions of the topic by itself, without the group: see [`Zms::standalone`](crate::Zms::standalone), which
    /// does not need one in the first place.
    #[must_use]
    pub fn standalone(mut self) -> Self {
        self.options.mode.standalone = true;
        self
    }

    /// Of a standalone subscription: the partitions to read. Default all, new ones too.
    #[must_use]
    pub fn partitions(mut self, partitions: impl IntoIterator<Item = i32>) -> Self {
        self.options.mode.partitions = Some(partitions.into_iter().collect());
        self
    }

    /// Of a standalone subscription: has positions kept at the broker under this name, as if it were a group's. Nobody
    /// else may use it. Default: nothing is kept.
    #[must_use]
    pub fn positions_as(mut self, name: impl Into<String>) -> Self {
        self.options.mode.positions_as = Some(name.into());
        self
    }

    /// Of a standalone subscription that keeps its positions itself: where to begin on a cluster, as partitions with the
    /// offset of the next message to handle. Others begin as [`consume_from`](Self::consume_from) says; an offset outside
    /// the log is its nearest end.
    ///
    /// Offsets are another matter on each cluster, so keep them with [`Delivery::cluster`](crate::consumer::Delivery::cluster), and
    /// call this once for each. When none is given for the cluster that the topic lies on but some for another, the topic
    /// has moved meanwhile. After a planned move the other cluster is read to its end first, and then the new one from where
    /// the move began there; after a change by hand reading begins at the oldest message, and what was left on the other
    /// cluster is not read.
    #[must_use]
    pub fn start_at(
        mut self,
        cluster: impl Into<String>,
        offsets: impl IntoIterator<Item = (i32, i64)>,
    ) -> Self {
        self.options.mode.start_at.entry(cluster.into()).or_default().extend(offsets);
        self
    }
}

fn runtime_of(binding: &GroupBinding) -> Result<tokio::runtime::Handle, SubscribeError> {
    tokio::runtime::Handle::try_current()
        .map_err(|_| SubscribeError::NoRuntime { group: binding.group.clone() })
}

fn thread_name(binding: &GroupBinding) -> String {
    format!("zms-{}", binding.group)
}

fn batch_size_of(binding: &GroupBinding, max: usize) -> Result<BatchSize, SubscribeError> {
    NonZeroUsize::new(max).map(BatchSize::UpTo).ok_or_else(|| SubscribeError::Option {
        group: binding.group.clone(),
        reason: "a batch of at most 0 messages; at least 1 is needed".to_owned(),
    })
}

fn begin(
    binding: GroupBinding,
    options: Options,
    batch_size: BatchSize,
    runner: Arc<dyn Runner>,
) -> Result<Subscription, SubscribeError> {
    let GroupBinding { group, engine, route, answering, dead_letters, registry, peers, membership } = binding;
    let workers =
        options.check().map_err(|reason| SubscribeError::Option { group: group.clone(), reason })?;
    engine
        .check_consumer_properties(&options.properties)
        .map_err(|reason| SubscribeError::Option { group: group.clone(), reason })?;
    let first = Arc::clone(&route.borrow());
    let offset_stores = options.mode.check(&first).and_then(|()| options.mode.offset_stores());
    let offset_stores =
        offset_stores.map_err(|reason| SubscribeError::Option { group: group.clone(), reason })?;
    let stats = Arc::new(Stats::default());
    let sender = options.dead_letters.clone().or(dead_letters);
    let publisher = DeadLetterPublisher::new(sender, &options.retry, &group, Arc::clone(&stats));
    if let Err(reason) = publisher.check(&options.retry, &first.topic) {
        return Err(SubscribeError::Option { group, reason: format!("dead letters: {reason}") });
    }
    let refused = |reason| SubscribeError::Option { group: group.clone(), reason };
    let rate = options.rate().map_err(refused)?;
    let limiter = HandlerLimiter::new(rate, options.adaptive().map_err(refused)?.as_ref());
    let sizer = PoolSizer::new(workers, limiter.is_adaptive(), options.stuck_after);
    let processor = OutcomeProcessor::new(options.retry.clone(), publisher, limiter, Arc::clone(&stats));
    let processor = Arc::new(processor);
    let pool_config = PoolConfig {
        ordering: options.ordering,
        work_stealing: options.work_stealing,
        batch_size,
        runner,
        processor,
    };
    let shared = SubscriptionShared {
        stats,
        gauge: Arc::new(Gauge::default()),
        epochs: AtomicU64::new(1),
        drain_limit: options.drain_limit,
        pauses: Pauses::default(),
        offset_stores,
        tags: options.mode.tags.clone(),
        began: Instant::now(),
        history: AssignmentHistory::default(),
    };
    let context = Arc::new(Context::new(Arc::new(shared), Arc::new(sizer), &first, registry));
    membership.began(Ending(Arc::clone(&context)));
    let drop_limit = options.drain_limit * 2;
    let driver = Driver::new(Arc::clone(&context), engine, (options, pool_config), route, peers);
    let home = PrimaryConsumer::new(driver, answering);
    let last = ClosedAtLast::of(&context);
    thread::Builder::new()
        .name(format!("zms-{group}-poll"))
        .spawn(move || {
            // Whoever learns of the end may subscribe again at once: the place is free by then. Dropped in this order
            // also when the thread panics.
            let (mut last, membership) = (last, membership);
            last.running(home.run());
            drop(membership);
            drop(last);
        })
        .map_err(|source| SubscribeError::Thread { group, source })?;
    Ok(Subscription::new(context, drop_limit))
}
