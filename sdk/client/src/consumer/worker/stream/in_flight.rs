//! Takes a message from a pool for the stream, and returns its outcome to the pool.

use std::{
    collections::VecDeque,
    ptr,
    slice::from_ref,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::task::coop::unconstrained;
use zms_core::consumer::run_queue::Next;

use crate::{
    consumer::{
        handler::{delivery::Delivery, outcome::Outcome},
        partition::epoch::RunGuard,
        worker::{
            batch_slice::{BatchSlice, Entry, Lane},
            handlers::{failure, traced},
            key_locks::KeyGuard,
            lanes::BatchSize,
            outcome_processor::{HandlerResult, NextAction},
            retry_scheduler::{reschedule, retry_in_lane},
            run::Unfinished,
            runner::Worker,
            shared::PoolState,
            stopwatch::micros,
            worker_status::ActiveCall,
        },
    },
    trace::CallSpan,
};

/// The application acknowledges in any order, so outputs could not keep that of their inputs.
const NO_OUTPUTS: &str =
    "a stream has no outputs; await Zms::send before the acknowledgement, or use a handler";

/// A message that the stream has yielded and the application has not settled.
pub(super) struct InFlight {
    message: Message,
    /// `None` once the application has dropped the delivery.
    guard: Option<RunGuard>,
    pub(super) since: Instant,
    trace: CallSpan,
    keys: Vec<KeyGuard>,
}

/// One message, and the place in its pool that it came from.
struct Message {
    pool: Arc<PoolState>,
    /// A key's lane stays running until the message is settled. A partition's lane continues meanwhile.
    lane: Option<Lane>,
    slice: BatchSlice,
}

pub(super) enum Pulled {
    Message(InFlight),
    /// Yields the message once no other of its key is in flight, unless its assignment has stopped by then.
    Locking(BoxFuture<'static, Option<InFlight>>),
    /// Pull again when woken, or at this time.
    Nothing {
        until: Option<Instant>,
    },
    /// The pool has closed.
    End,
}

/// Reads the runtime's clock, which tests can pause.
pub(super) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

impl InFlight {
    /// Takes the next message of the worker's pool.
    pub(super) fn pull(worker: &mut Worker) -> Pulled {
        loop {
            let next = worker.shared.queue.next(&mut worker.handle, now, &mut worker.wake);
            let pulled = match next {
                Next::Run(entry) => {
                    let entry = worker.shared.paused.admit(entry, &worker.shared.lanes);
                    entry.and_then(|entry| Message::take(worker, entry)).and_then(Self::lock_and_begin)
                }
                Next::Sleep(until) => Some(Pulled::Nothing { until }),
                Next::End => Some(Pulled::End),
            };
            worker.shared.wake(&mut worker.wake);
            if let Some(pulled) = pulled {
                return pulled;
            }
        }
    }

    fn lock_and_begin(message: Message) -> Option<Pulled> {
        // A stream in partition order yields the messages of a key without waiting for acknowledgements.
        let is_exclusive = matches!(message.lane, None | Some(Lane::Key(_)));
        let Some(locks) = message.pool.processor.limiter.keys.as_ref().filter(|_| is_exclusive) else {
            return Self::begin(message, Vec::new()).map(Pulled::Message);
        };
        // The task's budget must not make a free key look busy, or the stream would pull all other messages.
        let keys = unconstrained(locks.lock(&mut message.slice.messages()));
        Some(Pulled::Locking(keys.map(|keys| Self::begin(message, keys)).boxed()))
    }

    /// Returns `None` if the message is not for the application.
    fn begin(message: Message, keys: Vec<KeyGuard>) -> Option<Self> {
        // A pause can begin while the message waits for its key.
        let is_paused = !keys.is_empty() && message.pool.paused.holds_back(message.slice.first());
        if is_paused || message.slice.has_dead_letter() {
            message.reschedule(None, None);
            return None;
        }
        let Some(guard) = message.slice.assignment().begin() else {
            message.discard();
            return None;
        };
        if let Some(wait) = message.slice.assignment().ownership_wait() {
            message.reschedule(Some(guard), Some(wait));
            return None;
        }
        if message.slice.first().attempt() > 1 {
            message.pool.processor.stats.retries.increment();
        }
        let trace = CallSpan::begin(from_ref(&message.slice.first().delivery()), traced);
        Some(Self { message, guard: Some(guard), since: now(), trace, keys })
    }

    /// Returns `false` if the partition has been paused or may have been lost since the message was pulled.
    pub(super) fn may_begin(&self) -> bool {
        let Message { pool, slice, .. } = &self.message;
        let assignment = slice.assignment();
        let is_owned = !assignment.is_expired() && assignment.ownership_wait().is_none();
        is_owned && !pool.paused.holds_back(slice.first())
    }

    /// Returns a message that the application has not seen to its pool, without using an attempt.
    pub(super) fn withdraw(self) {
        self.trace.end(|| None);
        self.message.reschedule(self.guard, Some(Duration::ZERO));
    }

    pub(super) fn delivery(&self) -> Delivery {
        self.message.slice.first().delivery()
    }

    /// Describes the message as a handler call, if it belongs to `pool`.
    pub(super) fn as_call_of(&self, pool: &PoolState) -> Option<ActiveCall> {
        let first = self.message.slice.first();
        ptr::eq(&raw const *self.message.pool, pool)
            .then(|| ActiveCall::unacknowledged(first.assignment().partition, first.offset(), self.since))
    }

    /// Lets a shutdown or a revocation continue without this message.
    pub(super) fn stop_running(&mut self) {
        self.guard = None;
    }

    pub(super) fn fail_dropped(mut self) {
        self.guard = self.message.slice.assignment().begin();
        self.settle((Outcome::Retry, Some("the delivery was dropped without an acknowledgement".to_owned())));
    }

    pub(super) fn time_out(self) {
        let result = self.message.pool.processor.timed_out();
        self.settle(result);
    }

    /// Leaves the message to the partition's next owner. The stream must have ended, or later messages could pass it.
    pub(super) fn discard(self) {
        self.trace.end(|| None);
        self.message.discard();
    }

    pub(super) fn settle(self, result: HandlerResult) {
        let Self { mut message, guard, since, trace, keys: _keys } = self;
        let has_outputs = !message.slice.first().take_outputs().is_empty();
        let result = match result.0 {
            Outcome::Done if has_outputs => (Outcome::Permanent(NO_OUTPUTS.to_owned()), None),
            _ => result,
        };
        trace.end(|| failure(&Ok(&result), |result| HandlerResult::clone(result)));
        let processor = &message.pool.processor;
        processor.stats.times.count(micros(now().saturating_duration_since(since)));
        // A failure after the assignment has stopped may be a result of the stop, and the next owner retries anyway.
        let counts = |guard: &RunGuard| match result.0 {
            Outcome::Done => !guard.was_cancelled([message.slice.first().offset()]),
            _ => !guard.is_stopped(),
        };
        let Some(guard) = guard.filter(counts) else {
            return message.discard();
        };
        match processor.process(message.slice.first(), &guard, 0, result) {
            NextAction::Done => message.release(),
            NextAction::Retry(delay) => {
                message.slice.fail();
                message.reschedule(Some(guard), Some(delay));
            }
            NextAction::Publish(pending) => {
                message.slice.set_dead_letter(pending);
                message.reschedule(Some(guard), None);
            }
        }
    }
}

impl Message {
    /// Takes the first message of a queue entry. Returns `None` if the entry is stale or the rate limit is reached.
    fn take(worker: &mut Worker, entry: Entry) -> Option<Self> {
        let Worker { shared: pool, handle, wake, .. } = worker;
        // A stale entry must not use up a permit.
        if matches!(entry, Entry::Lane(lane, ticket) if !pool.lanes.is_waiting(lane, ticket)) {
            return None;
        }
        if let Err(until) = pool.processor.limiter.permits(1) {
            pool.queue.put_back(handle, entry, wake);
            pool.queue.hold(handle, until, wake);
            return None;
        }
        let (lane, slice) = match entry {
            Entry::Lane(lane @ Lane::Key(_), ticket) => {
                // The slices in a key's lane have one message each.
                let mut slices = VecDeque::new();
                pool.lanes.take(lane, ticket, BatchSize::One, &mut slices);
                (Some(lane), slices.pop_front()?)
            }
            Entry::Lane(lane, ticket) => {
                let (first, has_more) = pool.lanes.take_first(lane, ticket)?;
                if has_more {
                    pool.queue.put_back(handle, Entry::Lane(lane, ticket), wake);
                }
                (Some(lane), first)
            }
            Entry::One(slice) => (None, slice),
            Entry::Many(_) => unreachable!("only the pool of a batch handler queues batches"),
        };
        Some(Self { pool: Arc::clone(pool), lane, slice })
    }

    /// Drops a message that is not done.
    fn discard(self) {
        self.pool.processor.stats.dropped.increment();
        self.release();
    }

    /// Drops the message, and lets the next one of its key run.
    fn release(self) {
        let Self { pool, lane, slice } = self;
        drop(slice);
        finish(&pool, lane, &mut VecDeque::new(), None, None);
    }

    /// Schedules the message's retry, or publishes its dead letter.
    fn reschedule(self, guard: Option<RunGuard>, retry_delay: Option<Duration>) {
        let Self { pool, lane, slice } = self;
        match (lane, retry_delay) {
            (Some(lane @ (Lane::Partition(_) | Lane::StealablePartition(_))), Some(delay)) => {
                retry_in_lane(&pool, lane, slice, now() + delay);
            }
            _ => finish(&pool, lane, &mut VecDeque::from([slice]), guard, retry_delay),
        }
    }
}

/// Ends a message's turn as a worker ends its run.
fn finish(
    pool: &Arc<PoolState>,
    lane: Option<Lane>,
    slices: &mut VecDeque<BatchSlice>,
    guard: Option<RunGuard>,
    retry_delay: Option<Duration>,
) {
    let lane = lane.filter(|lane| matches!(lane, Lane::Key(_)));
    if let Some(entry) = reschedule(pool, Unfinished { lane, slices, guard, retry_delay }, now) {
        pool.schedule(|queue, wake| queue.put(&mut vec![entry], wake));
    }
}
