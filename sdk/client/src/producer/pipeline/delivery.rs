//! A block that a client has, and the ways in which its records leave it.
//!
//! Every message reaches a client in a [`Block`], alone or with others, and [`InFlightBlock::start`] takes
//! that over. Each record then leaves exactly once:
//!
//! | Event | Method | The record |
//! |---|---|---|
//! | The broker acknowledges it | [`acknowledge`] | Is not copied. Its caller gets a receipt |
//! | The client reports a failure | [`fail`] | Is copied out, and is queued again or fails |
//! | The client refuses to enqueue it | [`take`] | The same, through [`UndeliveredRecord::reject`] |
//! | The topic leaves a dead cluster | [`recall`], [`take_recalled`] | Is copied out for the new route |
//!
//! A record leaves by taking its caller out of the block. A second event for it finds no caller, and does
//! nothing. A record releases its memory and its in-flight count before its caller gets the result, so the
//! caller can send again at once.
//!
//! [`acknowledge`]: InFlightBlock::acknowledge
//! [`fail`]: InFlightBlock::fail
//! [`take`]: InFlightBlock::take
//! [`recall`]: InFlightBlock::recall
//! [`take_recalled`]: InFlightBlock::take_recalled

use std::{mem, slice, sync::Arc};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    block::{Block, BlockSends},
    record::{Attempt, PendingRecord},
    report_scope::ReportScope,
    route::{ActiveRoute, ClientBinding},
    send_ages::Generation,
    topic::CompletionGuard,
    undelivered::{InFlightCount, UndeliveredRecord},
};
use crate::{
    engine::{BlockRecords, FailureKind, Outcome, OversizedBatch, RecordBlock},
    message::Receipt,
    producer::buffer::BufferPermit,
};

/// A record's index in its block, and what the client has reported for it.
type Report = (usize, Outcome);

/// A block that a client has.
pub(super) struct InFlightBlock {
    /// The client reads the payloads in place, so they stay until the block is dropped.
    records: BlockRecords,
    /// Whether the client had the topic's metadata when it got the block.
    had_metadata: bool,
    generation: Generation,
    /// Never locked while a callback runs.
    state: Mutex<State>,
    /// An empty permit, through which the block's memory returns to the pool.
    recycler: Option<BufferPermit>,
}

enum State {
    /// The records of `sends` wait for their reports, and count as in flight on `active`.
    Sent { active: Arc<ActiveRoute>, sends: BlockSends },
    /// Reports are ignored. The block keeps its whole permit, because its client still has the records.
    Recalled(BlockSends),
    /// Every record has left.
    Empty,
}

impl InFlightBlock {
    /// Prepares a block whose records the gate has counted for the client of `active`.
    pub(super) fn start(block: Block, active: &Arc<ActiveRoute>) -> Arc<Self> {
        let Block { records, mut sends } = block;
        let generation = active.begin_in_flight(sends.count, sends.attempt.produced_at());
        Arc::new(Self {
            recycler: matches!(records, BlockRecords::Packed(_)).then(|| sends.permit.split(0)),
            records,
            generation,
            had_metadata: active.binding.has_metadata(),
            state: Mutex::new(State::Sent { active: active.clone(), sends }),
        })
    }

    /// Completes records that the broker has acknowledged.
    fn acknowledge(self: Arc<Self>, reports: &[Report]) {
        let indices = &mut reports.iter().map(|(index, _)| *index);
        let taken = self.remove(|sends| (sends.take_callers(indices), without_history(&sends.attempt)));
        let Some((active, ((callers, count, permit), attempt))) = taken else { return };
        let pipeline =
            active.pipeline.upgrade().inspect(|it| it.note_acknowledged(attempt.sequence, reports));
        let _completing = pipeline.map(CompletionGuard::new);

        // This precedes the fall of the in-flight count, so a task that sees the topic idle sees the offsets.
        for (_, outcome) in reports {
            if let Outcome::Delivered { partition, offset: Some(offset), .. } = outcome {
                active.binding.acked.record(*partition, *offset);
            }
        }
        self.record_statistics(&active, &attempt, reports, count);
        if !self.had_metadata {
            active.on_metadata();
        }

        let generation = self.generation;
        drop((self, permit));
        active.end_in_flight(generation, count);
        active.counters.delivered.add(count);

        let mut receipts = reports.iter().filter_map(|(_, outcome)| receipt(&active, outcome));
        callers.acknowledge(&mut receipts, &active.counters);
    }

    /// Handles a record that was not acknowledged.
    fn fail(&self, report: &Report, oversized: Option<OversizedBatch>) {
        let (index, outcome) = report;
        let Some(mut failed) = self.take(*index) else { return };
        let active = failed.count.active.clone();
        let _completing = active.pipeline.upgrade().map(CompletionGuard::new);

        // The brokers may have rejected it because the topic has moved.
        let rejection = match outcome {
            Outcome::Returned(error, _) => Some(error),
            Outcome::NotSent(error) => Some(error).filter(|error| error.kind.is_refusal_of_topic()),
            Outcome::Unknown(error) if error.kind == FailureKind::UnknownTopic => {
                let Some(unqueued) = failed.try_requeue_in_doubt(error) else { return };
                failed = unqueued;
                None
            }
            Outcome::Delivered { .. } | Outcome::Unknown(_) => None,
        };
        if let Some(error) = rejection {
            let Some(unqueued) = failed.try_requeue(error, oversized) else { return };
            failed = unqueued;
        }
        self.record_statistics(&active, &failed.record.context.attempt, slice::from_ref(report), 0);
        failed.fail(outcome);
    }

    /// Copies a record out of the block, with its share of the memory. Returns `None` if it has left before.
    ///
    /// The share has the lower overhead of a record in a block. Acquiring the difference could wait, which a
    /// delivery report must not, so the pool undercounts the record by up to 400 bytes until its result.
    pub(super) fn take(&self, index: usize) -> Option<UndeliveredRecord> {
        let (active, record) = self.remove(|sends| sends.take_record(&self.records, index))?;
        Some(UndeliveredRecord {
            record: record?,
            count: InFlightCount { active, generation: self.generation, records: 1 },
        })
    }

    /// Stops waiting for reports. The records stay in the block until [`take_recalled`](Self::take_recalled).
    pub(super) fn recall(&self) -> Option<(Attempt, InFlightCount)> {
        let mut state = self.state.lock();
        match mem::replace(&mut *state, State::Empty) {
            State::Sent { active, sends } => {
                let attempt = without_history(&sends.attempt);
                let count = InFlightCount { active, generation: self.generation, records: sends.count };
                *state = State::Recalled(sends);
                Some((attempt, count))
            }
            unchanged => {
                *state = unchanged;
                None
            }
        }
    }

    /// Copies a record out of a recalled block, with an empty permit.
    pub(super) fn take_recalled(&self, index: usize) -> Option<PendingRecord> {
        match &mut *self.state.lock() {
            State::Sent { sends, .. } | State::Recalled(sends) => sends.copy_record(&self.records, index),
            State::Empty => None,
        }
    }

    /// Returns whether records of this block wait for the reports of that client.
    pub(super) fn is_on(&self, binding: &Arc<ClientBinding>) -> bool {
        matches!(&*self.state.lock(), State::Sent { active, .. } if Arc::ptr_eq(&active.binding, binding))
    }

    pub(super) fn accepted_at(&self) -> Option<Instant> {
        match &*self.state.lock() {
            State::Sent { sends, .. } | State::Recalled(sends) => Some(sends.attempt.accepted_at),
            State::Empty => None,
        }
    }

    /// Lets `take` remove records from a block that waits for reports, and returns their route too.
    fn remove<T>(&self, take: impl FnOnce(&mut BlockSends) -> T) -> Option<(Arc<ActiveRoute>, T)> {
        let mut state = self.state.lock();
        let State::Sent { active, sends } = &mut *state else { return None };
        let taken = take(sends);
        let active = active.clone();
        if sends.count == 0 {
            *state = State::Empty;
        }
        Some((active, taken))
    }

    /// Records the latency and the sizes of reported records, of which `delivered` were acknowledged.
    fn record_statistics(
        &self,
        active: &ActiveRoute,
        attempt: &Attempt,
        reports: &[Report],
        delivered: usize,
    ) {
        let now = Instant::now();
        let ClientBinding { lease, activity, .. } = &*active.binding;
        let waited = attempt.produced_at()..now;
        match reports {
            [(_, Outcome::NotSent(error) | Outcome::Unknown(error))]
                if error.kind == FailureKind::Unreachable =>
            {
                activity.mark_timed_out(&active.counters.waits, waited.clone());
            }
            _ => activity.mark_answered(&active.counters.waits, now),
        }
        active.counters.waits.record_reports(
            lease.meter(),
            activity,
            waited,
            self.had_metadata,
            reports.len(),
        );
        let sizes = reports.iter().map(|(index, _)| self.records.payload_len(*index));
        active.meter.record_reports(now.saturating_duration_since(attempt.accepted_at), sizes, delivered);
    }
}

impl RecordBlock for InFlightBlock {
    fn records(&self) -> &BlockRecords {
        &self.records
    }

    fn is_recalled(&self) -> bool {
        matches!(*self.state.lock(), State::Recalled(_))
    }

    /// Handles the reports in order. Adjacent acknowledgements complete together.
    fn complete(self: Arc<Self>, reports: &[Report]) {
        let _scope = ReportScope::enter();
        let is_delivered = |(_, outcome): &Report| matches!(outcome, Outcome::Delivered { .. });
        if reports.iter().all(is_delivered) {
            return self.acknowledge(reports);
        }
        for run in reports.chunk_by(|one, next| is_delivered(one) && is_delivered(next)) {
            if is_delivered(&run[0]) { self.clone().acknowledge(run) } else { self.fail(&run[0], None) }
        }
    }

    fn complete_oversized(self: Arc<Self>, report: Report, batch: OversizedBatch) {
        let _scope = ReportScope::enter();
        self.fail(&report, Some(batch));
    }
}

impl Drop for InFlightBlock {
    fn drop(&mut self) {
        if let (BlockRecords::Packed(records), Some(recycler)) = (&mut self.records, &mut self.recycler) {
            recycler.recycle(mem::take(&mut records.bytes));
        }
    }
}

fn without_history(attempt: &Attempt) -> Attempt {
    Attempt { previous: None, ..*attempt }
}

fn receipt(active: &ActiveRoute, outcome: &Outcome) -> Option<Receipt> {
    let Outcome::Delivered { partition, offset, timestamp_ms } = *outcome else { return None };
    Some(Receipt {
        cluster: active.cluster().clone(),
        topic: active.topic.clone(),
        partition,
        offset,
        timestamp_ms,
    })
}
