//! From the client to the workers.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use zms_core::consumer::{backpressure::Load, tracker::Delivered};

use super::Member;
use crate::{
    consumer::{
        handler::delivery::RecordBatch,
        options::tags::Tags,
        partition::{
            assigned::{AssignedPartitions, PartitionState},
            epoch::PartitionEpoch,
        },
        worker::{batch_slice::BufferedBatch, pool::Pool},
    },
    engine::Records,
};

impl Member {
    pub(super) fn dispatch(&mut self) {
        if self.records.is_empty() {
            return;
        }
        let sizes =
            self.records.iter().flat_map(|records| (0..records.len()).map(|index| records.size(index)));
        self.typical = sizes.max().unwrap_or(1).max(1);
        let now = self.assigned.shared.now_ms();
        let mut gaps = BTreeMap::new();
        let mut slots = self.assigned.states();
        for records in self.records.drain(..) {
            let dropped = match slots.get_mut(&records.partition()) {
                Some(slot) if !slot.fresh && slot.assignment.is_some() => {
                    deliver(&self.assigned, slot, records, &mut self.pool, now, &mut gaps)
                }
                Some(slot) => {
                    slot.seek = true;
                    records.len()
                }
                None => records.len(),
            };
            self.assigned.shared.stats.dropped.add(dropped);
        }
        drop(slots);
        self.pool.submit();
        for (partition, gaps) in gaps {
            self.assigned.report_gaps(partition, &gaps, self.log_start(partition));
        }
    }
}

/// Books records of one partition and adds them to the pool. How many were dropped.
fn deliver(
    assigned: &AssignedPartitions,
    slot: &mut PartitionState,
    mut records: Records,
    pool: &mut Pool,
    now: u64,
    gaps: &mut BTreeMap<i32, Vec<Range<i64>>>,
) -> usize {
    let Some(assignment) = slot.assignment.clone() else { return records.len() };
    let partition = assignment.partition;
    let booked = book(&assignment, &mut records, (assigned.shared.tags.as_ref(), now));
    assigned.shared.stats.already_done.add(booked.already_done);
    assigned.shared.stats.filtered.add(booked.filtered);
    if !booked.gaps.is_empty() {
        gaps.entry(partition).or_default().extend(booked.gaps);
    }
    if !records.is_empty() {
        let load = Load { messages: records.len(), bytes: booked.bytes };
        // Before the workers see it: an item must not give back what was not taken yet.
        assignment.take(load);
        let records = RecordBatch::new(Arc::clone(&assignment.origin), records);
        pool.add(BufferedBatch { assignment, records, load });
    }
    if let Some(offset) = booked.backwards {
        assigned.rewind(slot, partition, offset);
    }
    booked.dropped
}

/// What an assignment took in at once.
#[derive(Default)]
struct Booked {
    bytes: usize,
    dropped: usize,
    already_done: usize,
    filtered: usize,
    /// The offset that the client went back to. The records from there on are dropped.
    backwards: Option<i64>,
    /// Ranges of offsets that the client did not deliver.
    gaps: Vec<Range<i64>>,
}

/// Books records under one lock, and leaves in `records` those that are to be handled.
fn book(assignment: &PartitionEpoch, records: &mut Records, (tags, now): (Option<&Tags>, u64)) -> Booked {
    let mut booked = Booked::default();
    let mut book = assignment.progress();
    records.retain(|offset, bytes, headers| {
        if booked.backwards.is_some() {
            booked.dropped += 1;
            return false;
        }
        if offset > book.tracker.next() && !book.tracker.is_stopped() {
            booked.gaps.push(book.tracker.next()..offset);
        }
        match book.tracker.deliver(offset, bytes, now) {
            Delivered::Accepted if tags.is_some_and(|tags| !tags.admit(headers)) => {
                // Done without a run: it counts for the position alone.
                book.tracker.complete(offset);
                booked.filtered += 1;
                false
            }
            Delivered::Accepted => {
                booked.bytes += bytes;
                true
            }
            Delivered::AlreadyDone => {
                booked.already_done += 1;
                false
            }
            Delivered::Stopped => {
                booked.dropped += 1;
                false
            }
            Delivered::Backwards => {
                booked.backwards = Some(offset);
                booked.dropped += 1;
                false
            }
        }
    });
    booked
}
