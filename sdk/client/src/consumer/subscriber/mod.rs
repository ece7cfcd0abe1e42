//! The subscription builder.

mod external;
mod handlers;
mod health_report;
mod retry_reader;
#[cfg(feature = "tower")]
mod service;
mod startup;
mod stream;

use std::{num::NonZeroUsize, ops::RangeInclusive, pin::Pin, sync::Arc, time::Duration};

use serde::de::DeserializeOwned;
use tokio::sync::watch;
use zms_core::{
    metadata::{ConsumeFrom, name::GroupName},
    routing::route::GroupRoute,
};

pub use self::handlers::{BatchHandler, Handler, Handlers};
use self::startup::{runtime_of, start};
use super::{
    control::failure_topics::FailureTopics,
    group_binding::{GroupBinding, PendingBinding},
    handler::{
        assignment::{AssignmentCallback, AssignmentChange},
        batch::{Batch, IntoOutcomes},
        dead_letter::DeadLetterSink,
        delivery::Delivery,
        json::JsonHandler,
        outcome::{HandlerFuture, IntoOutcome},
        permanent::PermanentError,
        retry_policy::RetryPolicy,
    },
    options::{Options, configured::Configured, mode::AssignmentStrategy, ordering::Ordering, tags::Tags},
    status::error::SubscribeError,
    subscription::Subscription,
    worker::{
        handlers::{AsyncHandler, PerBatch, PerMessage},
        lanes::BatchSize,
        runner::{Tasks, Threads},
    },
};
use crate::{engine::Engine, util::timeout::bounded};

/// The future that starts a subscription.
// That of an `async fn` would have the handler in its type, and the compiler would then report a wrong
// handler three times. An error about a handler's arguments quotes the line of its bound, so a comment there
// gives the advice.
pub type Starting = Pin<Box<dyn Future<Output = Result<Subscription, SubscribeError>> + Send>>;

/// Builder for a subscription. Set any options, then start it with one of the `handle` methods.
#[derive(Debug)]
pub struct Subscriber {
    pending: PendingBinding,
    pub(crate) options: Options,
}

impl Subscriber {
    /// Creates a builder for `group` that follows `route`. If the channel closes, the last route stays in effect.
    ///
    /// No handle owns such a subscription, so dropping the [`Subscription`] ends it in the background.
    pub fn new(group: GroupName, engine: Arc<dyn Engine>, route: watch::Receiver<Arc<GroupRoute>>) -> Self {
        Self::pending(PendingBinding::new(async |_| {
            Ok(GroupBinding {
                group,
                engine,
                route,
                registration: None,
                dead_letters: None,
                outputs: None,
                registry: None,
                peers: None,
                claim: Box::new(()),
                other_topics: Vec::new(),
                retries: None,
                owner: None,
                failure_topics: FailureTopics::default(),
            })
        }))
    }

    /// Creates a builder for a group that is resolved when the subscription starts.
    pub(crate) fn pending(pending: PendingBinding) -> Self {
        Self { pending, options: Options::default() }
    }

    /// Like `pending`, with the configured options for `group` or else the configured defaults.
    pub(crate) fn configured(pending: PendingBinding, configured: &Configured, group: Option<&str>) -> Self {
        Self { pending, options: configured.of(group) }
    }

    /// Names the group's topics. Default: those in the group's registry entry.
    ///
    /// A handle with only a [Kafka address](crate::ZmsBuilder::kafka) needs them. With a registry, the subscription
    /// starts only if the group's entry has all of these topics. It leaves the entry's other topics to other
    /// members, so that a group can gain or lose a topic in a rolling deploy.
    #[must_use]
    pub fn topics(mut self, topics: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.options.topics = topics.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the number of workers, which is the number of concurrent handler calls. [`Subscription::resize`] changes it
    /// later. The topics of a group that has several share them. Default: the number of CPUs.
    #[must_use]
    pub fn workers(mut self, workers: usize) -> Self {
        self.options.workers = workers;
        self.options.explicit_workers = true;
        self
    }

    /// Adapts the number of workers to handler latency, within these bounds. Default: off.
    ///
    /// The number starts at the lower bound, grows while latency stays flat and shrinks when it rises, so handlers do
    /// not overload a shared resource. It changes at most a few times per second, and is halved about 1/32 of the time
    /// to measure a baseline. This replaces [`workers`](Self::workers) and [`Subscription::resize`].
    ///
    /// With [`Ordering::Partition`], concurrency never exceeds the number of partitions.
    #[must_use]
    pub fn adaptive(mut self, workers: RangeInclusive<usize>) -> Self {
        self.options.adaptive = Some(workers);
        self
    }

    /// Limits this subscription to `messages_per_second`, including retries, with bursts of up to `burst`. Default: no
    /// limit.
    ///
    /// Each member of a group has its own limit. Waiting for it never delays a shutdown or a rebalance. Timers have a
    /// resolution of about 1 ms, so a burst below 1% of the rate may not reach the rate.
    #[must_use]
    pub fn rate_limit(mut self, messages_per_second: u32, burst: u32) -> Self {
        (self.options.rate, self.options.burst) = (Some(messages_per_second), Some(burst));
        self
    }

    /// Sets which messages are handled one at a time, in order. Default: [`Ordering::Partition`].
    #[must_use]
    pub fn ordering(mut self, ordering: Ordering) -> Self {
        self.options.ordering = ordering;
        self
    }

    /// Lets any idle worker take a waiting partition, instead of binding each partition to one worker. A
    /// partition's messages are still handled one at a time and in order, but not always on the same thread
    /// or task.
    ///
    /// Turn it on when a slow handler call must not delay other partitions. It only affects
    /// [`Ordering::Partition`]: the other orderings always use any idle worker. Default: off, or
    /// `ZMS_CONSUMER_WORK_STEALING`.
    #[must_use]
    pub fn work_stealing(mut self, enabled: bool) -> Self {
        self.options.work_stealing = enabled;
        self
    }

    /// How long one handler call may run before the SDK logs a warning and [`Subscription::health`] reports
    /// [`Cause::StuckHandler`](crate::consumer::Cause::StuckHandler). The call is not cancelled. Calls are
    /// sampled a few times a second. A partition that waits this long for anything else, such as a worker or
    /// a retry, is reported as [`Cause::NoProgress`](crate::consumer::Cause::NoProgress). Default: 60 s, or
    /// `ZMS_CONSUMER_STUCK_AFTER`.
    #[must_use]
    pub fn stuck_after(mut self, threshold: Duration) -> Self {
        self.options.stuck_after = bounded(threshold);
        self
    }

    /// Publishes the errors of the handler and the callbacks in the registry, where `zmsctl group lag` shows
    /// them. Everyone who can read the registry then sees whatever they quote of a message. Default: `false`,
    /// or `ZMS_CONSUMER_PUBLISH_ERRORS`.
    #[must_use]
    pub fn publish_errors(mut self, enabled: bool) -> Self {
        self.options.publishes_errors = enabled;
        self
    }

    /// Makes the subscription ready only once it has [caught up](Subscription::caught_up) for the first time.
    /// That applies to [`Subscription::ready`] and to the health. Default: `false`, or
    /// `ZMS_CONSUMER_READY_WHEN_CAUGHT_UP`.
    #[must_use]
    pub fn ready_when_caught_up(mut self, enabled: bool) -> Self {
        self.options.is_ready_when_caught_up = enabled;
        self
    }

    /// Limits one attempt to `timeout`. Default: no limit.
    ///
    /// An async handler's future is then dropped, and the attempt counts as failed; for a batch, that of each message.
    /// A delivery of a [`stream`](Self::stream) fails in the same way if it is not acknowledged in time.
    /// The SDK cannot stop the work on it, so its retry can overlap with that work.
    ///
    /// A blocking handler cannot be interrupted. Its call is logged, counted and reported as
    /// [stuck](Self::stuck_after). No retry and no message ordered after it starts before it returns, and its result
    /// counts.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = Some(bounded(timeout));
        self
    }

    /// Lets a message wait for up to `wait` after its fetch, until its partition has enough messages for a full batch.
    /// Only for [`handle_batch`](Self::handle_batch) and its blocking form. Default: 0.
    ///
    /// Waiting messages occupy no worker, and a shutdown or revocation leaves them to the next owner. The wait ends
    /// early when the partition is paused, for example by the buffer limits, and while the subscription drains a
    /// cluster. Retries do not wait.
    #[must_use]
    pub fn batch_wait(mut self, wait: Duration) -> Self {
        self.options.batch_wait = bounded(wait);
        self
    }

    /// Holds each message back until its timestamp is `delay` old. Default: 0.
    ///
    /// The order is kept. Waiting messages occupy no worker and do not degrade the health, and a shutdown or
    /// a revocation leaves them to the next owner. They count as lag, and a migration waits for them. A
    /// message without a timestamp, or with one in the future, waits for `delay` from its fetch.
    #[must_use]
    pub fn delay(mut self, delay: Duration) -> Self {
        self.options.delay = bounded(delay);
        self
    }

    /// Sets the retry policy for failed messages, replacing all retry and dead-letter settings from the file and the
    /// environment. Default: [`RetryPolicy::new`] with those settings.
    #[must_use]
    pub fn retry(mut self, policy: RetryPolicy) -> Self {
        self.options.retry = policy;
        self
    }

    /// Sets the sink for dead letters. Default: the [`Zms`](crate::Zms) handle that created the subscription, if there
    /// is one.
    #[must_use]
    pub fn dead_letters(mut self, sender: Arc<dyn DeadLetterSink>) -> Self {
        self.options.dead_letters = Some(sender);
        self
    }

    /// Sets how many messages may be queued or running, divided evenly among the assigned partitions. Default: 50,000.
    ///
    /// A partition pauses at two thirds of its share and resumes at one third. Prefetched messages count only
    /// towards [`max_buffered_bytes`](Self::max_buffered_bytes).
    #[must_use]
    pub fn max_buffered_messages(mut self, messages: usize) -> Self {
        self.options.buffer.messages = messages;
        self
    }

    /// Sets the memory for all messages that the subscription has fetched and not finished, however many
    /// partitions it has. Default: 64 MiB.
    ///
    /// Half is for queued and running messages, counted as keys, payloads and headers. The other half, but at
    /// least 1 MiB, is for prefetched messages. A batch that is larger than the limit is still read.
    #[must_use]
    pub fn max_buffered_bytes(mut self, bytes: usize) -> Self {
        self.options.buffer.bytes = bytes;
        self
    }

    /// Sets how many messages, done or not, may follow an unfinished one before its partition pauses. Default: 20,000.
    ///
    /// Each commit lists the done messages in its metadata, so a crash does not repeat them. The metadata fits about
    /// 23,000 offsets in the worst case. The limit is capped at ten times the partition's share of
    /// [`max_buffered_messages`](Self::max_buffered_messages), and one fetch can exceed it.
    #[must_use]
    pub fn max_ahead(mut self, messages: usize) -> Self {
        self.options.ahead = messages;
        self
    }

    /// Sets the time between commits. A crash repeats up to this much work. Default: 1 s.
    #[must_use]
    pub fn commit_interval(mut self, interval: Duration) -> Self {
        self.options.commit_interval = bounded(interval);
        self
    }

    /// Sets how long the member waits for running handler calls before it gives up their partitions. By
    /// default, and at most, it waits as long as the group allows: 30 s less than `max.poll.interval.ms`,
    /// which makes 270 s, but at least half of that interval.
    ///
    /// The rebalance waits too, and the member fetches nothing meanwhile. At the limit, it cancels async calls
    /// by dropping their futures, and the next owner handles their messages. A blocking call cannot be
    /// cancelled, so it is logged and counted in [`order_breaks`](crate::status::Counts::order_breaks).
    #[must_use]
    pub fn drain_limit(mut self, limit: Duration) -> Self {
        self.options.drain_limit = Some(bounded(limit));
        self
    }

    /// Sets how long the group may make no progress on a former cluster of its topic before the subscription
    /// is degraded. It keeps waiting for that cluster. Default: 60 s.
    #[must_use]
    pub fn switch_limit(mut self, limit: Duration) -> Self {
        self.options.drain_timeouts.stalled = bounded(limit);
        self
    }

    /// Sets how long a former cluster that the subscription must finish may be unreachable before the
    /// subscription is degraded. It keeps waiting for that cluster. Default: 10 s.
    #[must_use]
    pub fn unreachable_limit(mut self, limit: Duration) -> Self {
        self.options.drain_timeouts.unreachable = bounded(limit);
        self
    }

    /// Sets an async callback for partitions that are assigned, revoked or lost, so that a service can load and flush their
    /// state. [`AssignmentKind`](crate::consumer::AssignmentKind) tells what holds during each call.
    ///
    /// Calls run on the Tokio runtime, one at a time for each topic and cluster. Like a handler, the callback returns `()` or a
    /// `Result`, and a panic counts as a failure. Failures are logged and counted.
    ///
    /// - `Assigned` may take any time, and is retried until it succeeds. Its partitions stay paused meanwhile. A revocation
    ///   cancels it, and it is repeated for the partitions that remain.
    /// - `Revoked` and `Lost` are cancelled when [`drain_limit`](Self::drain_limit) or a shutdown's deadline has passed, but
    ///   get at least 1 s, and `Lost` at most 5 s. The poll loop waits for them, so they must not await this
    ///   subscription's `seek` or `shutdown`.
    ///   If `Revoked` fails, the final commit is skipped. Periodic commits never wait for the callback.
    ///
    /// In a migration, the source's partitions are revoked when the group switches, and then the target's are assigned.
    /// Members switch independently of one another. A source partition that receives a late record is assigned again, until
    /// the migration ends.
    ///
    /// ```no_run
    /// use zms_sdk::consumer::{AssignmentChange, AssignmentKind};
    ///
    /// # fn subscribe(zms: &zms_sdk::Zms) -> zms_sdk::Subscriber {
    /// zms.subscribe("billing").on_assignment(|change: AssignmentChange| async move {
    ///     if change.kind == AssignmentKind::Revoked {
    ///         println!("flush {:?} of {} on {}", change.partitions, change.topic, change.cluster);
    ///     }
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn on_assignment<F, O>(mut self, callback: impl FnMut(AssignmentChange) -> F + Send + 'static) -> Self
    where
        F: Future<Output = O> + Send + 'static,
        O: IntoOutcome + 'static,
    {
        self.options.on_assignment = Some(AssignmentCallback::new(callback));
        self
    }

    /// Sets an async callback that supplies start offsets, for a service that stores each offset in the same
    /// database transaction as the message's effect.
    ///
    /// The callback gets partitions that are about to be read, after any [`on_assignment`](Self::on_assignment)
    /// callback. It returns the offset of the next message for each of their
    /// [`log_ids`](crate::consumer::AssignmentChange::log_ids) that it has one for. Other logs start where the
    /// group would. The subscription still commits, so the lag, migrations and deletion guards work as usual.
    ///
    /// The partitions stay paused until the callback has succeeded. It is repeated after an error, a panic or a
    /// rebalance, and the health reports a failure. If retention has deleted the message at an offset, the
    /// subscription logs and counts that, and starts at the oldest one. An offset beyond the end of its log counts
    /// as a failure, because the handler would discard new messages.
    ///
    /// A member that has lost a partition may still be running a handler. The handler must therefore read the
    /// stored offset in its transaction, and skip the messages below it. The example `exactly_once` shows that.
    ///
    /// The subscription must be a group's member in [partition order](crate::consumer::Ordering::Partition),
    /// without a retry topic or broadcast.
    ///
    /// ```no_run
    /// # use std::collections::HashMap;
    /// # async fn load_offsets(_: &[String]) -> std::io::Result<HashMap<String, i64>> { Ok(HashMap::new()) }
    /// # fn subscribe(zms: &zms_sdk::Zms) -> zms_sdk::Subscriber {
    /// zms.subscribe("billing").start_offsets(|logs| async move { load_offsets(&logs.log_ids).await })
    /// # }
    /// ```
    #[must_use]
    pub fn start_offsets<F, O, E>(
        mut self,
        callback: impl FnMut(AssignmentChange) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = Result<O, E>> + Send + 'static,
        O: IntoIterator<Item = (String, i64)> + 'static,
        E: std::fmt::Display + 'static,
    {
        self.options.start_offsets = Some(AssignmentCallback::for_start_offsets(callback));
        self
    }

    /// Sets `client.id`. Default: the handle's [`instance`](crate::ZmsBuilder::instance).
    #[must_use]
    pub fn client_id(mut self, id: impl Into<String>) -> Self {
        self.options.client_id = id.into();
        self
    }

    /// Sets a librdkafka property for this subscription, overriding the cluster's.
    ///
    /// An unknown name or invalid value fails with [`SubscribeError::Option`] when the subscription starts. A conflict
    /// with the cluster's settings is reported later, by [`Subscription::ready`] and [`Subscription::failures`].
    ///
    /// The properties that the SDK sets itself are rejected: `bootstrap.servers` (`metadata.broker.list`), `group.id`,
    /// `client.id` (use [`client_id`](Self::client_id)), `enable.auto.commit` (`auto.commit.enable`),
    /// `enable.auto.offset.store`, `enable.partition.eof`, `auto.offset.reset` (use
    /// [`consume_from`](Self::consume_from)), `allow.auto.create.topics` and `plugin.library.paths`.
    #[must_use]
    pub fn property(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.options.properties.push((name.into(), value.into()));
        self
    }

    /// Starts the subscription with an async handler. For one that borrows the service's state, see
    /// [`state`](Self::state).
    ///
    /// Returns once the group is resolved to a cluster; [`Subscription::ready`] waits for an assignment. If the future
    /// is dropped before that, nothing is started.
    ///
    /// A message is passed to one call at a time until it is done. A panic counts as a failure. The handler's future is
    /// dropped only at its [`timeout`](Self::timeout), or when a shutdown reaches its deadline. To stop earlier, it can
    /// await [`Delivery::cancelled`]. The runtime must have its timer enabled.
    ///
    /// Use [`handle_blocking`](Self::handle_blocking) for a handler that sleeps, does blocking I/O or computes for
    /// long. Here it would occupy the runtime's threads, and stall the service's other handlers and timers.
    ///
    /// # Errors
    /// Fails if the group cannot be resolved or is already subscribed, an option is invalid, or a thread cannot be
    /// started.
    pub fn handle<H, F, O>(self, handler: H) -> Starting
    where
        H: Fn(Delivery) -> F + Send + Sync + 'static, // Use `state` to borrow, and `handle_batch` for a `Batch`.
        F: HandlerFuture<Output = O> + Send + 'static,
        O: IntoOutcome + 'static,
    {
        self.start_tasks(None, PerMessage(handler))
    }

    /// Starts the subscription with an async handler of single messages, or of batches of up to `max`.
    fn start_tasks(mut self, max: Option<usize>, handler: impl AsyncHandler) -> Starting {
        Box::pin(async move {
            let binding = self.pending.resolve(&mut self.options).await?;
            let batch_size = max.map_or(Ok(BatchSize::One), |max| batch_size_of(&binding, max))?;
            let runtime = runtime_of(&binding)?;
            let runner = Tasks { runtime: runtime.clone(), handler: Arc::new(handler) };
            start(binding, self.options, batch_size, Arc::new(runner)).inspect(|it| it.stop_with(&runtime))
        })
    }

    /// Like [`handle`](Self::handle), with a handler that takes the payload, decoded by [`Delivery::json`], and the
    /// delivery.
    ///
    /// A message that is not a `T` does not reach the handler. It fails with a [`PermanentError`], so the
    /// [last step](RetryPolicy::then) of the retry policy applies at once. Use `Option<T>` to accept tombstones.
    ///
    /// # Errors
    /// See [`handle`](Self::handle).
    pub fn handle_json<T: DeserializeOwned>(self, handler: impl JsonHandler<T>) -> Starting {
        self.handle(move |delivery: Delivery| {
            let call = delivery.json().map(|value| handler(value, delivery));
            async move { Ok::<_, PermanentError>(call?.await) }
        })
    }

    /// Like [`handle`](Self::handle), with a blocking handler. Each worker is a thread.
    ///
    /// # Errors
    /// See [`handle`](Self::handle).
    pub fn handle_blocking<H, O>(mut self, handler: H) -> Starting
    where
        H: Fn(Delivery) -> O + Send + Sync + 'static, // Use `handle_batch_blocking` for a `Batch`.
        O: IntoOutcome + 'static,
    {
        Box::pin(async move {
            let binding = self.pending.resolve(&mut self.options).await?;
            let runner = Threads { name: thread_name(&binding), handler: Arc::new(PerMessage(handler)) };
            start(binding, self.options.for_blocking(), BatchSize::One, Arc::new(runner))
        })
    }

    /// Like [`handle`](Self::handle), with an async handler that takes up to `max` messages.
    ///
    /// A batch holds buffered messages of one partition, and waits for more only with
    /// [`batch_wait`](Self::batch_wait). They are consecutive with [`Ordering::Partition`], and consecutive for one key with [`Ordering::Key`].
    ///
    /// Each message has its own outcome. The failed ones are retried together, in order, after the longest of their
    /// delays. Messages ordered after them wait.
    ///
    /// # Errors
    /// See [`handle`](Self::handle). Also fails if `max` is 0.
    pub fn handle_batch<H, F, O>(self, max: usize, handler: H) -> Starting
    where
        H: Fn(Batch) -> F + Send + Sync + 'static, // Use `handle` for a `Delivery`.
        F: HandlerFuture<Output = O> + Send + 'static,
        O: IntoOutcomes + 'static,
    {
        self.start_tasks(Some(max), PerBatch(handler))
    }

    /// Like [`handle_batch`](Self::handle_batch), with a blocking handler. Each worker is a thread.
    ///
    /// # Errors
    /// See [`handle_batch`](Self::handle_batch).
    pub fn handle_batch_blocking<H, O>(mut self, max: usize, handler: H) -> Starting
    where
        H: Fn(Batch) -> O + Send + Sync + 'static, // Use `handle_blocking` for a `Delivery`.
        O: IntoOutcomes + 'static,
    {
        Box::pin(async move {
            let binding = self.pending.resolve(&mut self.options).await?;
            let batch_size = batch_size_of(&binding, max)?;
            let runner = Threads { name: thread_name(&binding), handler: Arc::new(PerBatch(handler)) };
            start(binding, self.options.for_blocking(), batch_size, Arc::new(runner))
        })
    }

    /// Sets where a group without committed offsets starts. Overrides the registry, whose default is the earliest
    /// offset.
    ///
    /// It does not apply to a partition that is added later, which starts at its beginning, nor to a new cluster. There
    /// the group starts at the cutover offsets after a migration, and at the earliest offset after a manual switch.
    #[must_use]
    pub fn consume_from(mut self, from: ConsumeFrom) -> Self {
        self.options.mode.consume_from = Some(from);
        self
    }

    /// Sets an id for this instance that is unique and survives restarts, such as a `StatefulSet` pod name. Default:
    /// none.
    ///
    /// For a group member this is Kafka's `group.instance.id`. An instance that restarts within `session.timeout.ms`
    /// gets its partitions back without a rebalance. It does not leave the group on shutdown, so its partitions stay
    /// idle until that timeout. If two instances use the same id, the earlier one ends with
    /// [`Fault::Fenced`](crate::consumer::Fault::Fenced). With `group.protocol=consumer` the earlier one
    /// continues instead, and the later one is [failed](crate::status::Health::Failed) until the id is free.
    ///
    /// A broadcast subscription commits its offsets under the group id `<group>.<id>`.
    #[must_use]
    pub fn instance_id(mut self, id: impl Into<String>) -> Self {
        self.options.mode.instance = Some(id.into());
        self
    }

    /// Sets `partition.assignment.strategy`, overriding the registry. All members must use the same one. It cannot be
    /// combined with `group.protocol=consumer`, where the broker assigns partitions.
    ///
    /// By default a consumer uses the assignor of the group's live members. A new group gets
    /// [`AssignmentStrategy::Range`] if its entry is in ZMS's format, and [`AssignmentStrategy::CooperativeSticky`] otherwise.
    #[must_use]
    pub fn assignment(self, strategy: AssignmentStrategy) -> Self {
        let (name, value) = strategy.property();
        self.property(name, value)
    }

    /// Makes this instance handle every message of the topic. By default, the group's current registry entry decides.
    ///
    /// A broadcast subscription does not join the group. It discovers new partitions within about 30 seconds. With an
    /// [`instance_id`](Self::instance_id), it commits offsets under the group id `<group>.<instance id>` and needs the
    /// ACLs for that. Without one, it stores no offsets and always starts according to
    /// [`consume_from`](Self::consume_from) or the registry.
    ///
    /// When the group changes cluster, the instance first drains the old one. It then starts at the cutover offsets
    /// after a migration, and at the earliest offset after a manual switch.
    #[must_use]
    pub fn broadcast(mut self) -> Self {
        self.options.mode.broadcast = true;
        self
    }

    /// Handles only messages with one of these tags. Others count as [`filtered`](crate::status::Counts::filtered) and
    /// done. Default: empty, which handles all messages.
    ///
    /// A message's tag is the value of its last header `TAGS`; [`Message::tag`](crate::Message::tag) sets it. A message
    /// without one is not handled.
    #[must_use]
    pub fn tags(mut self, tags: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.options.mode.tags = Tags::new(tags);
        self
    }

    /// Consumes the group's topic without joining the group. [`Zms::standalone`](crate::Zms::standalone) does the same
    /// without a registered group.
    #[must_use]
    pub fn standalone(mut self) -> Self {
        self.options.mode.standalone = true;
        self
    }

    /// Sets the partitions of a standalone subscription. Default: all, including new ones.
    #[must_use]
    pub fn partitions(mut self, partitions: impl IntoIterator<Item = i32>) -> Self {
        self.options.mode.partitions = Some(partitions.into_iter().collect());
        self
    }

    /// Commits a standalone subscription's offsets under this group id, which nothing else may use. Default: offsets
    /// are not stored.
    ///
    /// The subscription does not start if the name is that of a registered group which has had members.
    #[must_use]
    pub fn positions_as(mut self, name: impl Into<String>) -> Self {
        self.options.mode.positions_as = Some(name.into());
        self
    }

    /// Sets the start offsets on one cluster, for a standalone subscription that stores its own offsets.
    ///
    /// Each pair is a partition and the offset of its next message. An offset outside the log is clamped to it. Other
    /// partitions follow [`consume_from`](Self::consume_from).
    ///
    /// Offsets differ between clusters, so store them with [`Delivery::cluster`] and call this once per cluster. If
    /// the topic has migrated since, the subscription first reads what it has missed on each cluster, in the order of
    /// the migrations. It logs an error, and counts a forced switch, for a copy that it cannot read. After a manual
    /// switch it skips the old cluster and starts at the earliest offset.
    ///
    /// A cluster's name does not tell a retired copy from a later one. Delete the offsets of a copy when it is
    /// retired, or use a group with [`start_offsets`](Self::start_offsets), which has no such limit.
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

fn thread_name(binding: &GroupBinding) -> String {
    format!("zms-{}", binding.group)
}

fn batch_size_of(binding: &GroupBinding, max: usize) -> Result<BatchSize, SubscribeError> {
    NonZeroUsize::new(max).map(BatchSize::UpTo).ok_or_else(|| SubscribeError::Option {
        group: binding.group.clone(),
        reason: "the maximum batch size is 0; at least 1 is needed".to_owned(),
    })
}
