//! What a worker has taken and works off.

use std::{
    any::Any,
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    batch_slice::{BatchSlice, Entry, Lane, PendingDeadLetter},
    lanes::{Grab, Lanes},
    limiter::Call,
    outcome_processor::{HandlerResult, NextAction, OutcomeProcessor},
    stopwatch::Stopwatch,
    worker_status::{Running, WorkerStatus},
};
use crate::consumer::{
    handler::{
        batch::{Batch, Outcomes},
        delivery::Delivery,
    },
    partition::epoch::Run,
};

/// How a call of a handler ended: with what it returned, or its panic.
pub(super) type Ended<T> = Result<T, Box<dyn Any + Send>>;

/// Messages of one strand, or some without an order, while a worker handles them. After a failure the turn is over.
pub(crate) struct WorkerRun {
    conduct: Arc<OutcomeProcessor>,
    desk: Arc<WorkerStatus>,
    worker: usize,
    strand: Option<Lane>,
    /// Not yet done.
    pieces: VecDeque<BatchSlice>,
    /// Of the first piece's assignment.
    run: Option<Run>,
    /// The longest delay asked for by those that failed.
    again: Option<Duration>,
    /// What the rate limit leaves for later.
    behind: VecDeque<BatchSlice>,
    /// When the rate limit allows the next message.
    held: Option<Instant>,
    call: Option<Call>,
    /// There are to be more workers now, or fewer.
    resized: bool,
    calls: usize,
    watch: Stopwatch,
}

/// What is left of a turn.
pub(super) struct Rest<'a> {
    pub(super) strand: Option<Lane>,
    /// What is not over.
    pub(super) pieces: &'a mut VecDeque<BatchSlice>,
    /// Of the first piece's assignment.
    pub(super) run: Option<Run>,
    /// The delay before any of them may be handled.
    pub(super) again: Option<Duration>,
}

impl WorkerRun {
    pub(super) fn new(conduct: Arc<OutcomeProcessor>, desk: Arc<WorkerStatus>, worker: usize) -> Self {
        Self {
            conduct,
            desk,
            worker,
            strand: None,
            pieces: VecDeque::new(),
            run: None,
            again: None,
            behind: VecDeque::new(),
            held: None,
            call: None,
            resized: false,
            calls: 0,
            watch: Stopwatch::new(),
        }
    }

    /// Takes what an entry stands for; whether that is anything.
    pub(super) fn open(&mut self, entry: Entry, strands: &Lanes, grab: Grab) -> bool {
        (self.strand, self.resized) = (None, false);
        match entry {
            Entry::Strand(strand, ticket) => {
                self.strand = Some(strand);
                strands.take(strand, ticket, grab, &mut self.pieces);
            }
            Entry::One(piece) => self.pieces.push_back(piece),
            Entry::Some(pieces) => self.pieces.extend(pieces),
        }
        !self.pieces.is_empty()
    }

    /// Calls of the handler since the last time that this was asked.
    pub(super) fn take_calls(&mut self) -> usize {
        std::mem::take(&mut self.calls)
    }

    /// When the next message may be handled, if that is not now.
    pub(super) fn take_held(&mut self) -> Option<Instant> {
        self.held.take()
    }

    /// The next message to handle. [`end`](Self::end) comes after it.
    pub(super) fn next(&mut self) -> Option<Delivery> {
        // A new number of workers is set between turns, and soon.
        if self.again.is_some() || self.resized || self.is_given_up() {
            return None;
        }
        self.begin();
        self.permit(1)?;
        let message = self.pieces.front()?.first();
        let (offset, attempt) = (message.offset(), message.attempt);
        if attempt > 1 {
            self.conduct.stats.retries.increment();
        }
        let delivery = message.delivery();
        self.show((offset, offset), attempt);
        self.call = self.conduct.governor.begin();
        self.watch.begin(Instant::now);
        Some(delivery)
    }

    pub(super) fn end(&mut self, ended: Ended<HandlerResult>) {
        self.end_call();
        let (Some(piece), Some(run)) = (self.pieces.front_mut(), &self.run) else { return };
        let said = ended.unwrap_or_else(|panic| self.conduct.panicked(panic));
        match self.conduct.progress(piece.first(), run, self.worker, said) {
            NextAction::Nothing if piece.advance() => {}
            NextAction::Nothing => {
                self.pieces.pop_front();
                self.run = None;
            }
            NextAction::Again(delay) => {
                self.again = Some(delay);
                piece.fail();
            }
            NextAction::Bury(reason) => piece.give_up(PendingDeadLetter { reason, failures: 0 }),
        }
    }

    /// All messages, to be handled at once. [`end_batch`](Self::end_batch) comes after it.
    pub(super) fn batch(&mut self) -> Option<Batch> {
        if self.is_given_up() {
            return None;
        }
        // One assignment's: that is how they were taken.
        self.begin();
        let permits = self.permit(self.pieces.iter().map(BatchSlice::len).sum())?;
        self.keep_first(permits);
        let mut deliveries = Vec::with_capacity(permits);
        for message in self.pieces.iter().flat_map(BatchSlice::messages) {
            if message.attempt > 1 {
                self.conduct.stats.retries.increment();
            }
            deliveries.push(message.delivery());
        }
        let (first, last) = (deliveries.first()?, deliveries.last()?);
        self.show((first.offset(), last.offset()), first.attempt());
        self.call = self.conduct.governor.begin();
        self.watch.begin(Instant::now);
        Some(Batch(deliveries))
    }

    pub(super) fn end_batch(&mut self, ended: Ended<Outcomes>) {
        self.end_call();
        let Some(run) = &self.run else { return };
        let outcomes = ended.unwrap_or_else(|panic| {
            let (outcome, reason) = self.conduct.panicked(panic);
            Outcomes::Same(outcome, reason)
        });
        let (mut failed, mut index) = (VecDeque::new(), 0);
        for piece in &self.pieces {
            for (nth, message) in piece.messages().enumerate() {
                let mut left = piece.nth(nth);
                match self.conduct.progress(message, run, self.worker, outcomes.of(index)) {
                    NextAction::Nothing => {}
                    NextAction::Again(delay) => {
                        self.again = self.again.max(Some(delay));
                        left.fail();
                        failed.push_back(left);
                    }
                    NextAction::Bury(reason) => {
                        left.give_up(PendingDeadLetter { reason, failures: 0 });
                        failed.push_back(left);
                    }
                }
                index += 1;
            }
        }
        self.pieces = failed;
    }

    /// Ends the turn.
    pub(super) fn close(&mut self) -> Rest<'_> {
        self.desk.clear();
        self.watch.close(&self.conduct.stats.times, Instant::now);
        self.pieces.append(&mut self.behind);
        Rest {
            strand: self.strand.take(),
            run: self.run.take(),
            again: self.again.take(),
            pieces: &mut self.pieces,
        }
    }

    /// How many of `most` messages may be handled now. Nothing ends the turn.
    fn permit(&mut self, most: usize) -> Option<usize> {
        if self.pieces.is_empty() {
            return None;
        }
        match self.conduct.governor.permits(most) {
            Ok(permits) => Some(permits),
            Err(until) => {
                self.held = Some(until);
                None
            }
        }
    }

    /// Leaves all but the first `count` messages for later.
    fn keep_first(&mut self, count: usize) {
        let mut room = count;
        for index in 0..self.pieces.len() {
            if room == 0 {
                self.behind = self.pieces.split_off(index);
                return;
            }
            if let Some(first) = self.pieces[index].split(room) {
                self.behind = self.pieces.split_off(index);
                self.pieces.push_back(first);
                return;
            }
            room -= self.pieces[index].len();
        }
    }

    fn end_call(&mut self) {
        self.watch.end(&self.conduct.stats.times, Instant::now);
        if let Some(call) = self.call.take() {
            self.resized = self.conduct.governor.end(call);
        }
    }

    fn is_given_up(&self) -> bool {
        self.pieces.front().is_some_and(BatchSlice::is_given_up)
    }

    /// The first piece, counted as running. Pieces of stopped assignments are dropped.
    fn begin(&mut self) {
        self.calls += 1;
        while let Some(piece) = self.pieces.front() {
            if self.run.is_none() {
                self.run = piece.assignment().begin();
            }
            if self.run.as_ref().is_some_and(|run| !run.is_stopped()) {
                break;
            }
            self.conduct.stats.dropped.add(piece.len());
            self.run = None;
            self.pieces.pop_front();
        }
    }

    fn show(&self, offsets: (i64, i64), attempt: u32) {
        let key_hash = match self.strand {
            Some(Lane::Key(hash)) => Some(hash),
            Some(Lane::Partition(_) | Lane::StealablePartition(_)) | None => None,
        };
        if let Some(piece) = self.pieces.front() {
            self.desk.show(piece.assignment(), offsets, Running { attempt, key_hash });
        }
    }
}
