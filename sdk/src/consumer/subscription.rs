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
        context::{Context, Dropped, Phase},
        health_monitor::Failures,
        seek_queue::{SeekError, SeekRequest, SeekTo},
        stop::StopDeadline,
    },
    group_binding::Ending,
    status::{
        error::{Fault, NotReady, ShutdownError},
        health::Health,
        inspection::Inspection,
    },
    worker::pool_sizer::ResizeError,
};

/// A running subscription. Dropped without [`shutdown`](Self::shutdown), it ends in the background: running handlers
/// get some seconds, what is done is committed, and the group is left.
///
/// Such a drop is often a mistake, so it logs a warning and shows in [`ZmsHealth::dropped`](crate::ZmsHealth::dropped).
#[must_use = "dropping a subscription ends it; keep it in a variable for as long as messages should be handled"]
pub struct Subscription {
    pub(crate) context: Arc<Context>,
    drop_limit: Duration,
    /// Whether the application has waited for `ready` or `ended`.
    awaited: AtomicBool,
}

impl Subscription {
    pub(crate) fn new(context: Arc<Context>, drop_limit: Duration) -> Self {
        Self { context, drop_limit, awaited: AtomicBool::new(false) }
    }

    /// Waits until the group has given this member its first partitions. A member beyond the number of partitions gets
    /// none until another one leaves, and an unreachable cluster is waited for: put a timeout around it if that is too
    /// long.
    ///
    /// Dropping the future changes nothing; it may be called again.
    ///
    /// # Errors
    /// [`NotReady`] when the client cannot be opened as things are, it shares no assignor with the group's members, or
    /// the subscription has ended.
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

    /// Waits until the subscription has ended, by order or by itself.
    ///
    /// Dropping the future changes nothing; it may be called again.
    ///
    /// # Errors
    /// [`Fault`] when it has ended by itself.
    pub async fn ended(&self) -> Result<(), Fault> {
        self.awaited.store(true, Relaxed);
        // An error would be the end, too.
        let _ = self.context.phase.subscribe().wait_for(|phase| matches!(phase, Phase::Closed(_))).await;
        self.context.fault.get().map_or(Ok(()), |fault| Err(fault.clone()))
    }

    /// Ends the subscription: nothing is fetched any more, queued messages are left to the next owner, running
    /// handlers get until shortly before the deadline, what is done is committed, and the group is left. Returns
    /// within `deadline`.
    ///
    /// Dropping the future does not take the order back. Calling it again waits for the same end; of several
    /// deadlines the earliest holds. Called from within a handler of this subscription it waits for that very handler
    /// and so returns at its deadline with [`ShutdownError::HandlersRunning`]; spawn a task for it instead.
    ///
    /// # Errors
    /// [`ShutdownError`] when handlers or the broker did not end in time.
    pub async fn shutdown(&self, deadline: Duration) -> Result<(), ShutdownError> {
        Ending(Arc::clone(&self.context)).end(deadline).await
    }

    /// Changes the number of workers at once, while messages flow. The order of messages holds. Workers that are too many
    /// end after their present message; with [`Ordering::Partition`](crate::consumer::Ordering::Partition) a partition moves to its
    /// new worker when its old one has ended that message or some 64 of them. Nothing waits here, but for the starting of
    /// threads. The number stands until the subscription ends, also across clusters.
    ///
    /// # Errors
    /// [`ResizeError`]; the number is what it was.
    pub fn resize(&self, workers: usize) -> Result<(), ResizeError> {
        let group = || self.context.group.clone();
        let Some(workers) = NonZeroUsize::new(workers) else {
            return Err(ResizeError::None { group: group() });
        };
        if self.context.sizer.is_adaptive() {
            return Err(ResizeError::Adaptive { group: group() });
        }
        if matches!(*self.context.phase.borrow(), Phase::Closed(_)) {
            return Err(ResizeError::Closed { group: group() });
        }
        self.context.sizer.resize(workers).map_err(|source| ResizeError::Thread { group: group(), source })
    }

    /// Whether it works, as a probe wants to know it. As cheap as [`inspect`](Self::inspect).
    pub fn health(&self) -> Health {
        self.context.health()
    }

    /// The failures that last until somebody mends their cause, each once: a client that cannot be opened, one that has
    /// failed for good and is replaced, brokers that refuse this client, its topic or its group, a topic that stays
    /// unknown, and the end of the subscription by itself. It goes on trying in all cases but the last, so that nothing
    /// has to be done here; what repeats is not told again until it has been away for a minute, and what passes is not
    /// told at all.
    ///
    /// A receiver begins with the first failure of the subscription, or with the last 16 of more.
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

    /// What it is doing now. Cheap enough to ask every second; takes short locks only.
    pub fn inspect(&self) -> Inspection {
        self.context.inspect()
    }

    /// Stops fetching, of all partitions held now or later, until [`resume`](Self::resume). Takes effect within some
    /// 100 ms; what is in memory by then is still handled, [`max_buffered_messages`](crate::consumer::Subscriber::max_buffered_messages)
    /// at most. The subscription stays in its group, and a pause outlives rebalances and moves to another cluster, which
    /// wait for it to end.
    pub fn pause(&self) {
        self.context.shared.pauses.lock().all = true;
    }

    /// Takes [`pause`](Self::pause) back. Partitions that were paused by number stay so.
    pub fn resume(&self) {
        self.context.shared.pauses.lock().all = false;
    }

    /// Stops fetching these partitions, whenever they are held here, until they are resumed by number. Otherwise as
    /// [`pause`](Self::pause). Numbers of partitions that do not exist do nothing.
    pub fn pause_partitions(&self, partitions: &[i32]) {
        self.context.shared.pauses.lock().partitions.extend(partitions);
    }

    /// Takes [`pause_partitions`](Self::pause_partitions) back.
    pub fn resume_partitions(&self, partitions: &[i32]) {
        self.context.shared.pauses.lock().partitions.retain(|partition| !partitions.contains(partition));
    }

    /// Goes on handling a partition elsewhere, and tells the offset. The new position is committed, also below the one
    /// before. Messages that wait are not handled; a handler that runs ends as it likes and does not count, and the first
    /// one from the new position begins after it.
    ///
    /// The partition has to be held by this subscription. Dropping the future does not take the order back.
    ///
    /// # Errors
    /// [`SeekError`] when the partition is not held here, the broker does not tell where that is, or the subscription has
    /// ended. The partition goes on where it was.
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
