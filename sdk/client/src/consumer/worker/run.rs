//! One run of a worker: the messages that it took from the queue, and their handler calls.

use std::{
    any::Any,
    collections::{BTreeMap, VecDeque},
    num::NonZeroUsize,
    ops::RangeInclusive,
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    batch_slice::{BatchSlice, Entry, Lane, QueuedMessage},
    ended_batch::EndedBatch,
    lanes::{BatchSize, Lanes},
    limiter::Call,
    outcome_processor::{HandlerResult, NextAction, OutcomeProcessor},
    paused_entries::paused_partition,
    pending_calls::PendingCalls,
    stopwatch::Stopwatch,
    worker_status::{Running, WorkerStatus},
};
use crate::consumer::{
    handler::{
        batch::{Batch, Outcomes},
        delivery::Delivery,
        outcome::Outcome,
        outputs::Output,
    },
    partition::{epoch::RunGuard, pauses::Pauses},
};

/// A run begins no further call after this time, so that a round of a worker's partitions stays short with
/// slow handlers too. Changing the partition takes microseconds.
const TURN_TIME: Duration = Duration::from_millis(100);

/// The most messages in a partition's turn if the handler has outputs. The partition then waits for one round
/// trip after each turn, so the usual 64 would limit it to 30,000 messages a second with a broker 2 ms away.
const LONG_TURN: NonZeroUsize = NonZeroUsize::new(2048).unwrap();

/// The return value or the panic of a handler call.
pub(super) type CallResult<T> = Result<T, Box<dyn Any + Send>>;

/// The messages that a worker is handling, either from one lane or unordered. A failure ends the run. Each worker
/// reuses one value for all its runs.
pub(crate) struct WorkerRun {
    processor: Arc<OutcomeProcessor>,
    pauses: Arc<Pauses>,
    status: Arc<WorkerStatus>,
    worker: usize,
    lane: Option<Lane>,
    /// The unfinished messages.
    slices: VecDeque<BatchSlice>,
    /// Counts the run as in progress on the first slice's assignment.
    guard: Option<RunGuard>,
    /// The longest retry delay of the failed messages.
    retry_delay: Option<Duration>,
    /// The part of a batch that is paused, or has exceeded the rate limit.
    deferred: VecDeque<BatchSlice>,
    /// When the rate limit allows the next message.
    throttled_until: Option<Instant>,
    call: Option<Call>,
    /// The run must not begin another call. Either adaptive concurrency has changed the number of workers,
    /// and the pool is resized between runs, or the worker has locked only the first message's key.
    is_over: bool,
    /// The run has up to [`LONG_TURN`] messages, and the worker locks the keys of them all.
    pub(super) is_long_turn: bool,
    /// Set from the first call that has outputs.
    pending: Option<Box<PendingCalls>>,
    calls: usize,
    stopwatch: Stopwatch,
}

/// The unfinished work of a run.
pub(super) struct Unfinished<'a> {
    pub(super) lane: Option<Lane>,
    pub(super) slices: &'a mut VecDeque<BatchSlice>,
    /// Counts the run as in progress on the first slice's assignment.
    pub(super) guard: Option<RunGuard>,
    /// The delay before any of the slices may be handled.
    pub(super) retry_delay: Option<Duration>,
}

impl WorkerRun {
    pub(super) fn new(
        processor: Arc<OutcomeProcessor>,
        pauses: Arc<Pauses>,
        status: Arc<WorkerStatus>,
        worker: usize,
    ) -> Self {
        Self {
            processor,
            pauses,
            status,
            worker,
            lane: None,
            slices: VecDeque::new(),
            guard: None,
            retry_delay: None,
            deferred: VecDeque::new(),
            throttled_until: None,
            call: None,
            is_over: false,
            is_long_turn: false,
            pending: None,
            calls: 0,
            stopwatch: Stopwatch::new(),
        }
    }

    /// Starts a run on a queue entry. Returns `false` if there is nothing to handle.
    pub(super) fn open(&mut self, entry: Entry, lanes: &Lanes, batch_size: BatchSize) -> bool {
        self.lane = None;
        (self.is_over, self.is_long_turn) = (false, false);
        match entry {
            Entry::Lane(lane, ticket) => {
                self.lane = Some(lane);
                let is_turn = matches!(batch_size, BatchSize::One) && !matches!(lane, Lane::Key(_));
                self.is_long_turn = is_turn && self.processor.outputs.is_used();
                let batch_size = if self.is_long_turn { BatchSize::UpTo(LONG_TURN) } else { batch_size };
                lanes.take(lane, ticket, batch_size, &mut self.slices);
            }
            Entry::One(slice) => self.slices.push_back(slice),
            Entry::Many(slices) => self.slices.extend(slices),
        }
        !self.slices.is_empty()
    }

    pub(super) fn messages(&self) -> impl Iterator<Item = QueuedMessage<'_>> {
        self.slices.iter().flat_map(BatchSlice::messages)
    }

    /// Returns and resets the number of handler calls.
    pub(super) fn take_calls(&mut self) -> usize {
        std::mem::take(&mut self.calls)
    }

    /// Returns the time of the next permit, if the run hit the rate limit.
    pub(super) fn take_throttled_until(&mut self) -> Option<Instant> {
        self.throttled_until.take()
    }

    /// Returns the next message to handle. The caller must pass the result to [`end`](Self::end).
    #[inline]
    pub(crate) fn next(&mut self) -> Option<Delivery> {
        self.begin_next()?;
        Some(self.slices.front()?.first().delivery())
    }

    /// Begins the call for the first message. `None` ends the run.
    fn begin_next(&mut self) -> Option<()> {
        if self.retry_delay.is_some() || self.is_over || self.has_dead_letter() {
            return None;
        }
        if !self.slices.is_empty() && self.stopwatch.has_taken(TURN_TIME, Instant::now) {
            return None;
        }
        self.begin();
        self.permit(1)?;
        let message = self.slices.front()?.first();
        let (offset, attempt) = (message.offset(), message.attempt());
        if attempt > 1 {
            self.processor.stats.retries.increment();
        }
        self.begin_call(offset..=offset, attempt);
        Some(())
    }

    /// Like [`end`](Self::end) with [`Outcome::Done`].
    pub(super) fn end_done(&mut self) {
        self.end_call();
        let (Some(slice), Some(guard)) = (self.slices.front(), &self.guard) else { return };
        let outputs = slice.first().take_outputs();
        if guard.was_cancelled([slice.first().offset()]) {
            return;
        }
        if outputs.is_empty() && self.pending.is_none() {
            self.processor.complete(slice.first(), guard, self.worker);
            self.advance();
        } else {
            self.defer((Outcome::Done, None), outputs);
        }
    }

    /// Leaves the result of the first message's call until the run's outputs are acknowledged.
    #[cold]
    fn defer(&mut self, result: HandlerResult, outputs: Vec<Output>) {
        let destination = &self.processor.outputs;
        if self.pending.is_none() {
            let guard = self.guard.take();
            self.pending = guard.map(|guard| Box::new(PendingCalls::new(destination, guard, self.worker)));
        }
        let (Some(pending), Some(slice)) = (&mut self.pending, self.slices.front()) else { return };
        let is_done = result.0 == Outcome::Done;
        if is_done {
            pending.push(destination, slice.nth(0), outputs);
        } else {
            pending.push_failure(result);
        }
        self.is_over |= pending.is_full();
        if is_done {
            self.advance();
        }
    }

    /// Takes back the call that [`next`](Self::next) has begun, if its message has been paused since, or
    /// may belong to another member by now. The handler must not have got the message yet.
    #[cfg(feature = "tower")]
    pub(super) fn retract_if_paused(&mut self) -> bool {
        let is_paused = self.count_unpaused(1) == 0 || self.awaits_ownership();
        if is_paused {
            self.end_call();
        }
        is_paused
    }

    /// Moves past the first message, which is done.
    fn advance(&mut self) {
        let Some(slice) = self.slices.front_mut() else { return };
        if !slice.advance() {
            self.slices.pop_front();
            self.guard = None;
        }
    }

    pub(super) fn end(&mut self, ended: CallResult<HandlerResult>) {
        self.end_call();
        let (Some(slice), Some(guard)) = (self.slices.front_mut(), &self.guard) else { return };
        let result = ended.unwrap_or_else(|panic| self.processor.panicked(panic));
        let outputs = slice.first().take_outputs();
        if guard.was_cancelled([slice.first().offset()]) {
            // The message is dropped with the others of its assignment.
            return;
        }
        if self.pending.is_some() || (result.0 == Outcome::Done && !outputs.is_empty()) {
            return self.defer(result, outputs);
        }
        match self.processor.process(slice.first(), guard, self.worker, result) {
            NextAction::Done => self.advance(),
            NextAction::Retry(delay) => {
                self.retry_delay = Some(delay);
                slice.fail();
            }
            NextAction::Publish(pending) => slice.set_dead_letter(pending),
        }
    }

    /// Returns the messages as one batch. The caller must pass the result to [`end_batch`](Self::end_batch).
    pub(super) fn batch(&mut self) -> Option<Batch> {
        if self.has_dead_letter() {
            return None;
        }
        // All slices belong to one assignment; see `Lanes::take`.
        self.begin();
        let permits = self.permit(self.slices.iter().map(BatchSlice::len).sum())?;
        self.keep_first(permits);
        let mut deliveries = Vec::with_capacity(permits);
        for message in self.messages() {
            if message.attempt() > 1 {
                self.processor.stats.retries.increment();
            }
            deliveries.push(message.delivery());
        }
        let (first, last) = (deliveries.first()?, deliveries.last()?);
        self.begin_call(first.fetched_offset()..=last.fetched_offset(), first.attempt());
        Some(Batch(deliveries))
    }

    pub(super) fn end_batch(&mut self, ended: CallResult<Outcomes>) {
        self.end_call();
        let Some(guard) = &self.guard else { return };
        let outcomes = ended.unwrap_or_else(|panic| {
            let (outcome, reason) = self.processor.panicked(panic);
            Outcomes::Same(outcome, reason)
        });
        let outputs = self.messages().map(QueuedMessage::take_outputs).enumerate();
        let outputs: BTreeMap<_, _> =
            outputs.filter(|(index, it)| !it.is_empty() && outcomes.of(*index).0 == Outcome::Done).collect();
        if guard.was_cancelled(self.messages().map(QueuedMessage::offset)) {
            return;
        }
        if !outputs.is_empty() {
            return self.defer_batch(&outcomes, outputs);
        }
        let batch = EndedBatch {
            processor: &self.processor,
            guard,
            worker: self.worker,
            is_ordered: self.lane.is_some(),
        };
        self.retry_delay = self.retry_delay.max(batch.settle(&mut self.slices, &outcomes));
    }

    /// Stops at the first failure, because the outputs of later messages must not pass those of its retry.
    fn defer_batch(&mut self, outcomes: &Outcomes, mut outputs: BTreeMap<usize, Vec<Output>>) {
        for index in 0..self.messages().count() {
            let result = outcomes.of(index);
            let has_failed = result.0 != Outcome::Done;
            self.defer(result, outputs.remove(&index).unwrap_or_default());
            if has_failed {
                return;
            }
        }
        if let (Outcomes::Same(..), Some(pending)) = (outcomes, &mut self.pending) {
            pending.fail_together();
        }
    }

    #[inline]
    pub(super) fn processor(&self) -> &OutcomeProcessor {
        &self.processor
    }

    /// Returns the first message of the call that has begun.
    #[inline]
    pub(super) fn current(&self) -> Option<QueuedMessage<'_>> {
        self.slices.front().map(BatchSlice::first)
    }

    /// Calls a blocking handler, which cannot be interrupted, and reports the call if it has exceeded the timeout.
    pub(super) fn call_blocking<T>(&self, call: impl FnOnce() -> T) -> T {
        let began = self.processor.timeout.map(|timeout| (Instant::now(), timeout));
        let result = call();
        if let Some((began, timeout)) = began
            && began.elapsed() > timeout
            && let Some(slice) = self.slices.front()
        {
            self.processor.overran(slice.first(), began.elapsed());
        }
        result
    }

    /// Counts a call of a binding that has exceeded the timeout, and adds that to the reason of its failure.
    pub(super) fn check_timeout(&self, elapsed: Duration, result: HandlerResult) -> HandlerResult {
        let is_late = self.processor.timeout.is_some_and(|timeout| elapsed >= timeout);
        let Some(slice) = self.slices.front().filter(|_| is_late) else { return result };
        let (Outcome::Retry, Some(cause)) = &result else {
            self.processor.overran(slice.first(), elapsed);
            return result;
        };
        let (outcome, reason) = self.processor.timed_out();
        (outcome, reason.map(|reason| format!("{reason}: {cause}")))
    }

    /// Takes the calls that await their outputs. They must get the result of [`close`](Self::close).
    pub(super) fn take_pending(&mut self) -> Option<Box<PendingCalls>> {
        self.pending.take()
    }

    /// Ends the run.
    pub(super) fn close(&mut self) -> Unfinished<'_> {
        self.status.clear();
        self.stopwatch.close(&self.processor.stats.times, Instant::now);
        self.slices.append(&mut self.deferred);
        Unfinished {
            lane: self.lane.take(),
            guard: self.guard.take(),
            retry_delay: self.retry_delay.take(),
            slices: &mut self.slices,
        }
    }

    /// Returns how many of `max` messages may be handled now. `None` ends the run.
    fn permit(&mut self, max: usize) -> Option<usize> {
        let max = if self.pauses.is_any() { self.count_unpaused(max) } else { max };
        if self.slices.is_empty() || max == 0 || self.awaits_ownership() {
            return None;
        }
        self.processor.limiter.permits(max).inspect_err(|until| self.throttled_until = Some(*until)).ok()
    }

    /// Returns `true`, and delays the rest of the run, if the group may have evicted the member.
    fn awaits_ownership(&mut self) -> bool {
        let wait = self.slices.front().and_then(|slice| slice.assignment().ownership_wait());
        self.retry_delay = self.retry_delay.max(wait);
        wait.is_some()
    }

    /// Returns how many of the first `max` messages precede the first paused one.
    fn count_unpaused(&self, max: usize) -> usize {
        let is_unpaused = |message: &QueuedMessage<'_>| paused_partition(&self.pauses, *message).is_none();
        self.messages().take(max).take_while(is_unpaused).count()
    }

    /// Defers all but the first `count` messages.
    fn keep_first(&mut self, count: usize) {
        let mut room = count;
        for index in 0..self.slices.len() {
            if room == 0 {
                self.deferred = self.slices.split_off(index);
                return;
            }
            if let Some(first) = self.slices[index].split(room) {
                self.deferred = self.slices.split_off(index);
                self.slices.push_back(first);
                return;
            }
            room -= self.slices[index].len();
        }
    }

    #[inline]
    fn end_call(&mut self) {
        self.stopwatch.end(&self.processor.stats.times, Instant::now);
        if let Some(call) = self.call.take() {
            self.is_over = self.processor.limiter.end(call);
        }
        self.is_over |= self.processor.limiter.keys.is_some() && !self.is_long_turn;
    }

    fn has_dead_letter(&self) -> bool {
        self.slices.front().is_some_and(BatchSlice::has_dead_letter)
    }

    /// Drops leading slices of stopped assignments and acquires the guard for the first remaining one.
    fn begin(&mut self) {
        self.calls += 1;
        while let Some(slice) = self.slices.front() {
            if self.guard.is_none() {
                self.guard = slice.assignment().begin();
            }
            if self.guard.as_ref().is_some_and(|guard| !guard.is_stopped()) {
                break;
            }
            self.processor.stats.dropped.add(slice.len());
            self.guard = None;
            self.slices.pop_front();
        }
    }

    fn begin_call(&mut self, offsets: RangeInclusive<i64>, attempt: u32) {
        let key_hash = match self.lane {
            Some(Lane::Key(hash)) => Some(hash),
            Some(Lane::Partition(_) | Lane::StealablePartition(_)) | None => None,
        };
        if let Some(slice) = self.slices.front() {
            self.status.show(slice.assignment(), offsets, Running { attempt, key_hash });
        }
        self.call = self.processor.limiter.begin();
        self.stopwatch.begin(Instant::now);
    }
}
