//! One assignment of one partition, shared by the poll thread and the workers.

use std::{
    collections::BTreeSet,
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering::Relaxed},
    },
    task::Waker,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex, MutexGuard};
use zms_core::{
    consumer::commit_metadata::StoredProgress,
    consumer::{
        backpressure::Load,
        tracker::{Completed, Epoch, Tracker},
    },
    producer::gate::TopicGate,
};

use crate::{
    consumer::handler::running_calls::Call,
    consumer::{
        handler::{
            cancellation::Cancellation,
            delivery::{Origin, RecordBatch},
        },
        status::{counts::Gauge, inspection::FailingRecord},
    },
    engine::{OwnershipDeadline, Records},
};

/// How often a waiting message looks whether the brokers have confirmed its partition's owner.
const OWNERSHIP_RECHECK: Duration = Duration::from_millis(200);

/// One period of ownership of a partition, from its assignment to its revocation.
///
/// Each batch refers to the epoch in which it was fetched. If the partition is revoked and assigned again, older work
/// completes into the old epoch's closed tracker and cannot affect the new one.
pub(crate) struct PartitionEpoch {
    pub(crate) origin: Arc<Origin>,
    pub(crate) partition: i32,
    pub(super) log_id: Arc<str>,
    pub(crate) epoch: Epoch,
    /// `None` if the partition cannot be taken from the member.
    pub(crate) owned_until: Option<Arc<OwnershipDeadline>>,
    /// The buffered messages of the whole subscription, and of this epoch.
    gauge: Arc<Gauge>,
    held: Gauge,
    // Locked briefly: by the poll thread once per batch, and by a worker once per message.
    progress: Mutex<Progress>,
    /// Counts the runs in progress and rejects new ones after [`stop`](Self::stop). A run enters the gate before it
    /// calls a handler, so a thread that stops the epoch and then sees no run knows that none will start.
    runs: TopicGate,
    /// The runs that only wait for the acknowledgement of outputs, a dead letter or a retry.
    publishing: AtomicUsize,
    /// Set once the member has let go of the partition.
    is_released: AtomicBool,
    /// Signalled when a run ends after the stop.
    run_ended: Condvar,
    /// Tells running handlers of the stop.
    cancellation: Arc<Cancellation>,
    /// The last known log end offset, or -1.
    end: AtomicI64,
    /// Whether [`Progress::awaited`] is set, so that the end of a run usually needs no lock.
    is_awaited: AtomicBool,
}

pub(crate) struct Progress {
    pub(crate) tracker: Tracker,
    /// The latest failure, until its message is done.
    pub(crate) failing: Option<FailingRecord>,
    /// The failure with the lowest offset, which is the one that keeps the position from advancing.
    pub(crate) first_failing: Option<FailingRecord>,
    /// The offsets of that message's batch, if the handler has failed the batch as a whole.
    pub(crate) failed_batch: Option<RangeInclusive<i64>>,
    /// The offsets of messages that have exhausted their attempts and are still being retried.
    pub(crate) blocked: BTreeSet<i64>,
    /// The latest retry time of the messages that failed in a stream.
    pub(crate) retry_at: Option<Instant>,
    /// Set once a service that supplies its start offsets has begun this log.
    pub(crate) stored: Option<StoredProgress>,
    /// The position at which the poll loop wants to be woken.
    awaited: Option<(i64, Waker)>,
}

impl Call for PartitionEpoch {
    fn is_of_other_log(&self, partition: i32, log_id: &str) -> bool {
        self.partition == partition && *self.log_id != *log_id && self.running() > 0
    }
}

impl PartitionEpoch {
    pub(crate) fn new(
        origin: Arc<Origin>,
        partition: i32,
        log_id: &str,
        gauge: Arc<Gauge>,
        tracker: Tracker,
    ) -> Self {
        let runs = TopicGate::held();
        runs.open();
        Self {
            origin,
            partition,
            log_id: log_id.into(),
            epoch: tracker.epoch(),
            owned_until: None,
            gauge,
            held: Gauge::default(),
            progress: Mutex::new(Progress {
                tracker,
                failing: None,
                first_failing: None,
                failed_batch: None,
                blocked: BTreeSet::new(),
                retry_at: None,
                stored: None,
                awaited: None,
            }),
            runs,
            publishing: AtomicUsize::new(0),
            is_released: AtomicBool::new(false),
            run_ended: Condvar::new(),
            cancellation: Arc::default(),
            end: AtomicI64::new(-1),
            is_awaited: AtomicBool::new(false),
        }
    }

    /// Wraps records that were fetched in this epoch.
    pub(crate) fn batch_of(&self, records: Records) -> RecordBatch {
        RecordBatch::new(
            Arc::clone(&self.origin),
            Arc::clone(&self.log_id),
            Arc::clone(&self.cancellation),
            records,
        )
    }

    /// Counts messages as buffered.
    pub(crate) fn take(&self, load: Load) {
        self.gauge.take(load);
        self.held.take(load);
    }

    pub(crate) fn give_back(&self, load: Load) {
        self.gauge.give_back(load);
        self.held.give_back(load);
    }

    /// Returns the buffered messages, including finished ones whose batch is still alive.
    pub(crate) fn held(&self) -> Load {
        self.held.load()
    }

    pub(crate) fn set_log_end(&self, end: i64) {
        self.end.store(end, Relaxed);
    }

    pub(crate) fn known_end(&self) -> Option<i64> {
        Some(self.end.load(Relaxed)).filter(|end| *end >= 0)
    }

    pub(crate) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock()
    }

    /// Returns `true` if everything below `offset` is done. Otherwise the run that gets there calls `waker`.
    pub(crate) fn watch_position(&self, offset: i64, waker: &Waker) -> bool {
        let mut progress = self.progress();
        let has_reached = progress.tracker.position() >= offset;
        progress.awaited = (!has_reached).then(|| (offset, waker.clone()));
        // A run completes its messages under this lock, so it sees the flag unless the position above includes them.
        self.is_awaited.store(!has_reached, Relaxed);
        has_reached
    }

    fn report_position(&self) {
        let mut progress = self.progress();
        let position = progress.tracker.position();
        if let Some((_, waker)) = progress.awaited.take_if(|(offset, _)| position >= *offset) {
            self.is_awaited.store(false, Relaxed);
            drop(progress);
            waker.wake();
        }
    }

    /// Starts a run, unless the epoch is stopped.
    pub(crate) fn begin(self: &Arc<Self>) -> Option<RunGuard> {
        self.runs.enter().then(|| RunGuard { epoch: Arc::clone(self), is_publishing: false })
    }

    /// Returns the time for which no call may start, if the group may have evicted the member.
    pub(crate) fn ownership_wait(&self) -> Option<Duration> {
        self.owned_until.as_ref()?.has_passed(Instant::now()).then_some(OWNERSHIP_RECHECK)
    }

    /// Returns the number of runs in progress.
    pub(crate) fn running(&self) -> usize {
        self.runs.in_flight()
    }

    /// Returns the number of runs that may be inside the handler.
    pub(crate) fn calls(&self) -> usize {
        self.running().saturating_sub(self.publishing.load(Relaxed))
    }

    pub(crate) fn set_failing(&self, failing: FailingRecord) {
        let mut progress = self.progress();
        if progress.first_failing.as_ref().is_none_or(|first| failing.offset <= first.offset) {
            progress.first_failing = Some(failing.clone());
        }
        progress.failing = Some(failing);
    }

    /// Records the offsets of a batch that has left failures. `is_whole` says that they share one outcome.
    pub(crate) fn set_failed_batch(&self, offsets: RangeInclusive<i64>, is_whole: bool) {
        let mut progress = self.progress();
        if progress.first_failing.as_ref().is_some_and(|first| offsets.contains(&first.offset)) {
            progress.failed_batch = (is_whole && offsets.start() < offsets.end()).then_some(offsets);
        }
    }

    /// Returns `false` if the message was blocked already.
    pub(crate) fn mark_blocked(&self, offset: i64) -> bool {
        self.progress().blocked.insert(offset)
    }

    /// Skips all queued work from now on. Running handlers get the cancellation signal, and continue.
    pub(crate) fn stop(&self) {
        self.progress().tracker.stop();
        self.runs.hold();
        self.cancellation.cancel();
    }

    /// Tells the running handlers of a stopped epoch that their time is nearly over.
    pub(crate) fn expire(&self) {
        self.cancellation.expire();
    }

    pub(crate) fn is_expired(&self) -> bool {
        self.cancellation.is_expired()
    }

    /// Cancels the running calls of a stopped epoch, as far as they can be cancelled.
    pub(crate) fn abort(&self) {
        self.cancellation.abort();
    }

    pub(crate) fn is_aborted(&self) -> bool {
        self.cancellation.is_aborted()
    }

    /// Completes when the call for the message at `offset` must be cancelled.
    pub(crate) async fn aborted(&self, offset: i64) {
        self.cancellation.aborted(offset).await;
    }

    /// Returns `true` if [`abort`](Self::abort) has ended a call.
    pub(crate) fn has_cancelled_calls(&self) -> bool {
        self.cancellation.has_ended_calls()
    }

    /// Returns `false` if the partition was released already.
    pub(crate) fn mark_released(&self) -> bool {
        !self.is_released.swap(true, Relaxed)
    }

    /// Waits for running handlers after [`stop`](Self::stop). Returns `false` if `deadline` passes first.
    pub(crate) fn drained_by(&self, deadline: Instant) -> bool {
        let mut progress = self.progress();
        while self.running() > 0 {
            if self.run_ended.wait_until(&mut progress, deadline).timed_out() {
                return self.running() == 0;
            }
        }
        true
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.runs.is_held()
    }

    /// Stops the epoch and ignores any later completions.
    pub(crate) fn close(&self) {
        self.stop();
        self.progress().tracker.close();
        self.expire();
    }
}

/// Counts a worker's run as in progress until it is dropped, which includes the cancellation of its task.
pub(crate) struct RunGuard {
    epoch: Arc<PartitionEpoch>,
    is_publishing: bool,
}

impl RunGuard {
    /// Notes that the run has left the handler, and waits for outputs, a dead letter or a retry to be stored.
    pub(crate) fn begin_publishing(&mut self) {
        if !std::mem::replace(&mut self.is_publishing, true) {
            self.epoch.publishing.fetch_add(1, Relaxed);
        }
    }

    /// Completes when the member is about to stop waiting for the run.
    pub(crate) fn expired(&self) -> impl Future<Output = ()> + Send + use<> {
        self.epoch.cancellation.expired()
    }

    /// Marks a message as done.
    pub(crate) fn complete(&self, offset: i64) -> Completed {
        let mut progress = self.epoch.progress();
        progress.failing.take_if(|failing| failing.offset == offset);
        progress.first_failing.take_if(|failing| failing.offset == offset);
        if !progress.blocked.is_empty() {
            progress.blocked.remove(&offset);
        }
        progress.tracker.complete(offset)
    }

    /// Returns `true` if the run must not start another handler call.
    pub(crate) fn is_stopped(&self) -> bool {
        self.epoch.is_stopped()
    }

    /// Returns `true` if the handler of one of these messages has seen the cancellation signal.
    pub(crate) fn was_cancelled(&self, offsets: impl IntoIterator<Item = i64>) -> bool {
        self.is_stopped() && offsets.into_iter().any(|offset| self.epoch.cancellation.was_seen(offset))
    }
}

impl Drop for RunGuard {
    fn drop(&mut self) {
        if self.epoch.is_awaited.load(Relaxed) {
            self.epoch.report_position();
        }
        let is_stopped = self.epoch.runs.leave();
        if self.is_publishing {
            self.epoch.publishing.fetch_sub(1, Relaxed);
        }
        if is_stopped {
            // `drained_by` checks the count under this lock. Taking it here keeps the signal from arriving between that
            // check and the wait.
            drop(self.epoch.progress());
            self.epoch.run_ended.notify_all();
        }
    }
}
