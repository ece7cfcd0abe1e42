//! The handle of a running subscription.

use std::{
    fmt,
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use super::{
    control::{
        context::{Dropped, Phase, SubscriptionContext},
        health_monitor::Failures,
        inspect,
        seek_queue::{SeekError, SeekRequest, SeekTo},
        stop::StopDeadline,
    },
    group_binding::SubscriptionControl,
    status::{
        error::{Fault, NotReady, ShutdownError},
        health::Health,
        inspection::Inspection,
    },
    worker::pool_sizer::ResizeError,
};

/// A running subscription.
///
/// Dropping it without [`shutdown`](Self::shutdown) ends it in the background: running handlers get a few seconds to
/// finish, offsets are committed, and the member leaves the group.
///
/// Such a drop is often a mistake, so it logs a warning and shows in [`ZmsHealth::dropped`](crate::ZmsHealth::dropped).
#[must_use = "dropping a subscription ends it; keep it in a variable for as long as messages should be handled"]
pub struct Subscription {
    pub(crate) context: Arc<SubscriptionContext>,
    drop_limit: Duration,
    /// Whether the application has waited for `ready` or `ended`.
    awaited: AtomicBool,
}

impl Subscription {
    pub(crate) fn new(context: Arc<SubscriptionContext>, drop_limit: Duration) -> Self {
        Self { context, drop_limit, awaited: AtomicBool::new(false) }
    }

    /// Returns a future that completes when the subscription starts to shut down. If `handler_ended` completes first, the
    /// future ends the subscription: with that fault, or else as if it were dropped.
    pub(super) fn stop_after<F>(&self, handler_ended: F) -> impl Future<Output = ()> + use<F>
    where
        F: Future<Output = Option<Fault>>,
    {
        let (context, drop_limit) = (Arc::clone(&self.context), self.drop_limit);
        async move {
            let fault = tokio::select! {
                biased;
                () = context.stopping() => return,
                fault = handler_ended => fault,
            };
            if let Some(fault) = fault {
                tracing::error!(group = %context.group, "{fault}; the subscription ends");
                context.fail(fault);
            } else {
                tracing::warn!(group = %context.group, "the stream was dropped, so its subscription ends");
                context.dropped.get_or_init(|| Dropped::AfterUse);
            }
            context.stop.request(StopDeadline::after(drop_limit));
        }
    }

    /// Waits for the first assignment.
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
        self.awaited.store(true, Relaxed);
        let group = || self.context.group.clone();
        let mut phase = self.context.phase.subscribe();
        let settled = phase.wait_for(|phase| !matches!(phase, Phase::Opening | Phase::Joining)).await;
        match settled.as_deref() {
            Ok(Phase::Refused(reason)) => Err(NotReady::Refused { group: group(), reason: reason.clone() }),
            Ok(Phase::Closed(_)) | Err(_) => Err(match self.context.fault.get() {
                Some(fault) => NotReady::Failed(fault.clone()),
                None => NotReady::Closed { group: group() },
            }),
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
        self.awaited.store(true, Relaxed);
        // A closed channel also means that the subscription has ended.
        let _ = self.context.phase.subscribe().wait_for(|phase| matches!(phase, Phase::Closed(_))).await;
        self.context.fault.get().map_or(Ok(()), |fault| Err(fault.clone()))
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
        SubscriptionControl(Arc::clone(&self.context)).shutdown(deadline).await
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
        let group = || self.context.group.clone();
        let Some(workers) = NonZeroUsize::new(workers) else {
            return Err(ResizeError::None { group: group() });
        };
        if self.context.sizer.is_adaptive {
            return Err(ResizeError::Adaptive { group: group() });
        }
        if matches!(*self.context.phase.borrow(), Phase::Closed(_)) {
            return Err(ResizeError::Closed { group: group() });
        }
        self.context.sizer.resize(workers).map_err(|source| ResizeError::Thread { group: group(), source })
    }

    /// Returns the subscription's health. It is as cheap as [`inspect`](Self::inspect).
    pub fn health(&self) -> Health {
        inspect::health(&self.context)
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
        self.context.health_monitor.failures()
    }

    /// Returns a snapshot of the subscription. It takes only short locks and is cheap enough to call every second.
    pub fn inspect(&self) -> Inspection {
        inspect::inspect(&self.context)
    }

    /// Pauses fetching on all current and future partitions until [`resume`](Self::resume).
    ///
    /// The pause takes effect within about 100 ms. Messages that are already buffered are still handled, up to
    /// [`max_buffered_messages`](crate::Subscriber::max_buffered_messages). The subscription stays in its group, and
    /// the pause survives rebalances. A switch to another cluster waits for it to end.
    pub fn pause(&self) {
        self.context.shared.pauses.lock().all = true;
    }

    /// Undoes [`pause`](Self::pause). Individually paused partitions stay paused.
    pub fn resume(&self) {
        self.context.shared.pauses.lock().all = false;
    }

    /// Like [`pause`](Self::pause), for these partitions whenever they are assigned to this subscription. Unknown
    /// partitions are ignored.
    pub fn pause_partitions(&self, partitions: &[i32]) {
        self.context.shared.pauses.lock().partitions.extend(partitions);
    }

    /// Undoes [`pause_partitions`](Self::pause_partitions).
    pub fn resume_partitions(&self, partitions: &[i32]) {
        self.context.shared.pauses.lock().partitions.retain(|partition| !partitions.contains(partition));
    }

    /// Seeks an assigned partition and returns the new offset.
    ///
    /// The new offset is committed, even if it is lower than before. Queued messages are discarded. A running handler
    /// finishes before the first message at the new offset starts, and its outcome is ignored.
    ///
    /// Dropping the future does not cancel the seek.
    ///
    /// # Errors
    /// Fails if the partition is not assigned to this subscription, the offset lookup fails, or the subscription has
    /// ended. The partition's offset is then unchanged.
    pub async fn seek(&self, partition: i32, to: SeekTo) -> Result<i64, SeekError> {
        let closed = || SeekError::Closed { group: self.context.group.clone() };
        let (answer, answered) = tokio::sync::oneshot::channel();
        let order = SeekRequest { partition, to, answer };
        self.context.seeks.sender.send(order).await.map_err(|_| closed())?;
        answered.await.map_err(|_| closed())?
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let context = &self.context;
        if context.stop.deadline().is_none() && context.fault.get().is_none() {
            let is_used = *self.awaited.get_mut() || context.view().has_run;
            context.dropped.get_or_init(|| if is_used { Dropped::AfterUse } else { Dropped::Unused });
            tracing::warn!(
                group = %context.group,
                "the subscription was dropped and handles no more messages; keep it in a variable, or end it with `shutdown`"
            );
        }
        self.context.stop.request(StopDeadline::after(self.drop_limit));
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("group", &self.context.group).finish_non_exhaustive()
    }
}
