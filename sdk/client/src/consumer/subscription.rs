//! The handle of a running subscription.

use std::{fmt, future::pending, num::NonZeroUsize, sync::Arc, time::Duration};

use futures_util::future::try_join_all;

use zms_core::{metadata::name::ClusterName, text::excerpt};

use super::{
    control::{
        context::{Phase, SubscriptionContext},
        health_monitor::Failures,
        seek_queue::{SeekError, SeekRequest, SeekTo},
        stop::StopDeadline,
    },
    group_binding::{SubscriptionControl, SubscriptionOwner},
    handler::{assignment::calling_client, delivery::Origin},
    partition::pauses::Paused,
    status::{
        error::{Fault, NotReady, ShutdownError},
        health::Health,
        inspection::Inspection,
    },
    worker::{call_slots::CallSlots, pool_sizer::ResizeError},
};

/// A running subscription.
///
/// Its [`Zms`](crate::Zms) handle owns it, so dropping this value stops nothing. It runs until
/// [`shutdown`](Self::shutdown), a [`Fault`], or the end of the handle. Like a clone of the handle, this value keeps
/// the handle open.
pub struct Subscription {
    control: SubscriptionControl,
    /// Set if the group has several topics.
    slots: Option<Arc<CallSlots>>,
    drop_limit: Duration,
    owner: Option<SubscriptionOwner>,
}

impl Subscription {
    pub(crate) fn new(
        control: SubscriptionControl,
        owner: Option<SubscriptionOwner>,
        slots: Option<Arc<CallSlots>>,
        drop_limit: Duration,
    ) -> Self {
        Self { control, slots, drop_limit, owner }
    }

    /// Returns a future that completes when the subscription starts to shut down. If `handler_ended` completes first, the
    /// future ends the subscription with that fault.
    pub(super) fn stop_after<F>(&self, handler_ended: F) -> impl Future<Output = ()> + use<F>
    where
        F: Future<Output = Fault>,
    {
        let (context, drop_limit) = (Arc::clone(&self.control.0[0]), self.drop_limit);
        async move {
            let fault = tokio::select! {
                biased;
                () = context.stopping() => return,
                fault = handler_ended => fault,
            };
            tracing::error!(group = %context.group, "{}; the subscription ends", excerpt(&fault));
            context.fail(fault);
            context.stop.request(StopDeadline::after(drop_limit));
        }
    }

    /// Stops the subscription if the runtime of its async handler ends, so that it gives up its partitions.
    pub(super) fn stop_with(&self, runtime: &tokio::runtime::Handle) {
        let group = self.control.group().clone();
        let sentinel = runtime.spawn(self.stop_after(pending()));
        crate::util::runtime::background().spawn(self.stop_after(async move {
            let Err(_cancelled) = sentinel.await else { return pending().await };
            Fault::WorkerLost { group, reason: "the Tokio runtime of its handler has ended".to_owned() }
        }));
    }

    /// Waits for the first assignment, of every topic if the group has several. With
    /// [`ready_when_caught_up`](crate::Subscriber::ready_when_caught_up), it also waits for that.
    ///
    /// A member beyond the number of partitions gets none until another member leaves, and an unreachable cluster is
    /// retried forever, so consider a timeout.
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    /// Fails if the client cannot be created with the current settings, if it shares no assignor with the group's
    /// members, or if the subscription has ended.
    pub async fn ready(&self) -> Result<(), NotReady> {
        let topics = self.control.own().iter();
        try_join_all(topics.map(|context| self.topic_reaches(context, context.caught_up.required())))
            .await
            .map(drop)
    }

    /// Waits until the subscription has handled every message that its partitions had at this call, including
    /// those on the clusters that the topic has left. The partitions of a group's member are those that it is
    /// assigned, so read a whole table [standalone](crate::Zms::standalone) or by broadcast.
    ///
    /// A message counts once it is done, skipped, or stored in the retry or dead-letter topic. The call opens
    /// a connection to ask the brokers for their end offsets. It waits for a transaction that is open at that
    /// time, for an unreachable cluster, and for the end of a failover, so consider a timeout.
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    /// See [`ready`](Self::ready).
    pub async fn caught_up(&self) -> Result<(), NotReady> {
        let topics = self.control.own().iter().map(|context| {
            let request = context.caught_up.request();
            context.shared.wakeup.notify();
            self.topic_reaches(context, request)
        });
        try_join_all(topics).await.map(drop)
    }

    /// Waits for the topic's first assignment, and then until a request to catch up is answered.
    async fn topic_reaches(&self, context: &SubscriptionContext, request: u64) -> Result<(), NotReady> {
        self.topic_joined(context).await?;
        tokio::select! {
            biased;
            () = context.caught_up.answered(request) => Ok(()),
            () = context.stopping() => Err(self.not_running()),
        }
    }

    fn not_running(&self) -> NotReady {
        self.control
            .fault()
            .map_or_else(|| NotReady::Closed { group: self.control.group().clone() }, NotReady::Failed)
    }

    async fn topic_joined(&self, context: &SubscriptionContext) -> Result<(), NotReady> {
        let group = || context.group.clone();
        let mut phase = context.phase.subscribe();
        let settled = phase.wait_for(|phase| !matches!(phase, Phase::Opening | Phase::Joining)).await;
        match settled.as_deref() {
            Ok(Phase::Refused(reason)) => Err(NotReady::Refused { group: group(), reason: reason.clone() }),
            Ok(Phase::Closed(_)) | Err(_) => Err(self.not_running()),
            Ok(_) => Ok(()),
        }
    }

    /// Waits until the subscription has ended, for any reason.
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    /// Returns the [`Fault`] if the subscription ended without being shut down.
    pub async fn ended(&self) -> Result<(), Fault> {
        self.control.closed().await;
        self.control.fault().map_or(Ok(()), Err)
    }

    /// Shuts the subscription down and returns within `deadline`.
    ///
    /// Fetching stops, and queued messages are left to the next owner. Running handlers have until shortly before the
    /// deadline. The subscription then commits its offsets and leaves the group.
    ///
    /// Dropping the future does not cancel the shutdown. Further calls wait for the same shutdown, and the earliest
    /// deadline applies. A handler that awaits this method waits for itself and gets [`ShutdownError::HandlersRunning`]
    /// at the deadline, so it should spawn a task instead.
    ///
    /// # Errors
    /// Fails if the handlers or the broker did not finish in time.
    pub async fn shutdown(&self, deadline: Duration) -> Result<(), ShutdownError> {
        self.control.shutdown(deadline).await
    }

    /// Changes the number of workers while the subscription runs, without affecting message order.
    ///
    /// Surplus workers exit after their current message. With
    /// [`Ordering::Partition`](crate::consumer::Ordering::Partition), a partition moves to its new worker after the
    /// current run of about 64 messages. The call blocks only to start threads. The new number also applies after a
    /// switch to another cluster.
    ///
    /// # Errors
    /// See [`ResizeError`]. The number of workers is then unchanged.
    pub fn resize(&self, workers: usize) -> Result<(), ResizeError> {
        let first = self.control.first();
        let group = || first.group.clone();
        let Some(workers) = NonZeroUsize::new(workers) else {
            return Err(ResizeError::None { group: group() });
        };
        if first.sizer.is_adaptive {
            return Err(ResizeError::Adaptive { group: group() });
        }
        if matches!(*first.phase.borrow(), Phase::Closed(_)) {
            return Err(ResizeError::Closed { group: group() });
        }
        let resize = |workers| self.control.0.iter().try_for_each(|context| context.sizer.resize(workers));
        let before = NonZeroUsize::new(first.sizer.workers());
        if let Err(source) = resize(workers) {
            // Shrinking starts no thread, so it cannot fail.
            drop(before.map(resize));
            return Err(ResizeError::Thread { group: group(), source });
        }
        if let Some(slots) = &self.slots {
            slots.resize(workers);
        }
        Ok(())
    }

    /// Returns the subscription's health. It is as cheap as [`inspect`](Self::inspect).
    pub fn health(&self) -> Health {
        self.control.health()
    }

    /// Returns a receiver that reports each persistent failure once.
    ///
    /// [`PersistentFailureKind`](crate::status::PersistentFailureKind) lists the kinds. Unless the subscription has
    /// ended, it keeps retrying by itself. Transient errors are not reported, and a recurring failure is reported again
    /// only after a minute without it.
    ///
    /// A new receiver starts with the past failures, up to the last 16.
    ///
    /// ```no_run
    /// # async fn tell(subscription: &zms_sdk::Subscription) {
    /// let mut failures = subscription.failures();
    /// while let Some(failure) = failures.next().await {
    ///     eprintln!("{:?} on cluster {}: {}", failure.kind, failure.cluster, failure.reason);
    /// }
    /// # }
    /// ```
    pub fn failures(&self) -> Failures {
        self.control.first().health_monitor.failures()
    }

    /// Returns a snapshot of the subscription. It takes only short locks and is cheap enough to call every second.
    pub fn inspect(&self) -> Inspection {
        self.control.inspect()
    }

    /// Pauses all current and future partitions until [`resume`](Self::resume).
    ///
    /// No further handler call or retry begins, and a stream yields no further message. Running calls finish,
    /// and fetched messages wait in the buffer. The subscription stays in its group, and the pause survives
    /// rebalances. A switch to another cluster waits for it to end.
    pub fn pause(&self) {
        change_pauses(&self.control.0, |pauses| pauses.all = true);
    }

    /// Undoes [`pause`](Self::pause). Individually paused partitions stay paused.
    pub fn resume(&self) {
        change_pauses(&self.control.0, |pauses| pauses.all = false);
    }

    /// Like [`pause`](Self::pause), for these partitions whenever they are assigned to this subscription. Unknown
    /// partitions are ignored. If the group has several topics, this pauses these partitions of each. Their
    /// messages in a retry topic wait too.
    pub fn pause_partitions(&self, partitions: &[i32]) {
        change_pauses(&self.control.0, |pauses| pauses.partitions.extend(partitions));
    }

    /// Undoes [`pause_partitions`](Self::pause_partitions).
    pub fn resume_partitions(&self, partitions: &[i32]) {
        change_pauses(&self.control.0, |pauses| {
            pauses.partitions.retain(|partition| !partitions.contains(partition));
        });
    }

    /// Seeks an assigned partition and returns the new offset.
    ///
    /// The new offset is committed, even if it is lower than before. Queued messages are discarded. A running handler
    /// finishes before the first message at the new offset starts, and its outcome is ignored.
    ///
    /// If the earliest message or the time lies on a cluster that the topic has left, the handler gets the
    /// partition's records from there first, and the returned offset is where it then continues. If a
    /// rebalance or a shutdown interrupts that part, the partition's next owner repeats it. On `RocketMQ`,
    /// and with offsets in memory, the subscription logs an error instead.
    ///
    /// A seek that an assignment callback awaits itself applies to the cluster of that call. To start at offsets that
    /// the service has stored, use [`Subscriber::start_offsets`](crate::Subscriber::start_offsets) instead.
    ///
    /// Dropping the future does not cancel the seek.
    ///
    /// # Errors
    /// Fails if the partition is not assigned to this subscription, the offset lookup fails, or the subscription has
    /// ended. The partition's offset is then unchanged. If the group has several topics, it fails with
    /// [`SeekError::SeveralTopics`]: use [`seek_topic`](Self::seek_topic). Any other seek fails with
    /// [`SeekError::SeveralClusters`] while the subscription reads the partition on two clusters, or while a
    /// handler or a callback of its earlier log is still running.
    pub async fn seek(&self, partition: i32, to: SeekTo) -> Result<i64, SeekError> {
        match self.control.own() {
            [only] => Self::seek_in(only, partition, to).await,
            _ => Err(SeekError::SeveralTopics { group: self.control.group().clone() }),
        }
    }

    /// Like [`seek`](Self::seek), for a partition of `topic`.
    ///
    /// # Errors
    /// See [`seek`](Self::seek). Also fails if the subscription does not consume `topic`.
    pub async fn seek_topic(&self, topic: &str, partition: i32, to: SeekTo) -> Result<i64, SeekError> {
        let context = self.control.0.iter().find(|context| context.view().topic.as_str() == topic);
        let unknown =
            || SeekError::UnknownTopic { group: self.control.group().clone(), topic: topic.to_owned() };
        Self::seek_in(context.ok_or_else(unknown)?, partition, to).await
    }

    async fn seek_in(
        primary: &Arc<SubscriptionContext>,
        partition: i32,
        to: SeekTo,
    ) -> Result<i64, SeekError> {
        let caller =
            calling_client().filter(|it| it.group == primary.group && it.topic == primary.view().topic);
        let (context, cluster) = seek_target(primary, caller.as_deref(), partition)?;
        let group = context.group.clone();
        // A secondary client ends while the subscription runs.
        let closed = || {
            if Arc::ptr_eq(&context, primary) {
                SeekError::Closed { group: group.clone() }
            } else {
                SeekError::NotHeld { group: group.clone(), partition }
            }
        };
        let (answer, answered) = tokio::sync::oneshot::channel();
        let order = SeekRequest { cluster, is_from_callback: caller.is_some(), partition, to, answer };
        context.seeks.sender.send(order).await.map_err(|_| closed())?;
        context.shared.wakeup.notify();
        answered.await.map_err(|_| closed())?
    }
}

/// Returns the poll loop and the cluster that the caller of a seek means.
fn seek_target(
    primary: &Arc<SubscriptionContext>,
    caller: Option<&Origin>,
    partition: i32,
) -> Result<(Arc<SubscriptionContext>, ClusterName), SeekError> {
    let (cluster, secondary) = {
        let view = primary.view();
        (view.cluster.clone(), view.migration.secondary.clone())
    };
    if let Some(caller) = caller {
        let secondary = secondary.filter(|it| it.view().cluster == caller.cluster);
        return Ok((secondary.unwrap_or_else(|| Arc::clone(primary)), caller.cluster.clone()));
    }
    let beside = secondary.and_then(|it| it.view().assigned.clone());
    if beside.is_some_and(|it| it.origin.cluster != cluster && it.offers(partition)) {
        return Err(SeekError::SeveralClusters { group: primary.group.clone(), partition });
    }
    Ok((Arc::clone(primary), cluster))
}

fn change_pauses(contexts: &[Arc<SubscriptionContext>], change: impl Fn(&mut Paused)) {
    for context in contexts {
        context.shared.pauses.change(&change);
        context.shared.wakeup.notify();
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        // Nothing else could stop it.
        if self.owner.is_none() {
            self.control.order(self.drop_limit);
        }
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("group", self.control.group()).finish_non_exhaustive()
    }
}
