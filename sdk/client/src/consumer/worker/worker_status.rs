//! Publishes each worker's current handler call for inspection.

use std::{
    ops::RangeInclusive,
    sync::atomic::{AtomicI32, AtomicI64, AtomicU32, AtomicU64, Ordering::Relaxed},
    time::{Instant, SystemTime},
};

use crate::consumer::partition::epoch::PartitionEpoch;

/// Written by one worker for every message, so it uses no lock. A reader can see a mix of two messages, and detects
/// that by reading the epoch and offsets twice.
#[derive(Default)]
pub(super) struct WorkerStatus {
    /// 0 while the worker is idle.
    epoch: AtomicU64,
    /// The first and the last offset of the call.
    first: AtomicI64,
    last: AtomicI64,
    attempt: AtomicU32,
    /// 0 unless the message is ordered by key.
    key_hash: AtomicU64,
    partition: AtomicI32,
    /// Handler calls started so far.
    calls: AtomicU64,
}

/// A handler call in progress. Calls are timed by sampling, so that workers need not read the clock for each message.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ActiveCall {
    number: u64,
    pub(crate) partition: i32,
    /// For a batch, the first offset.
    pub(crate) offset: i64,
    pub(crate) last_offset: i64,
    /// The time of the first sample that found this call.
    pub(crate) first_seen: Instant,
    /// `first_seen` as wall-clock time.
    pub(crate) since: SystemTime,
    /// The call is a delivery of a stream that has not been acknowledged.
    pub(crate) is_unacknowledged: bool,
}

impl ActiveCall {
    pub(super) fn unacknowledged(partition: i32, offset: i64, yielded: Instant) -> Self {
        let since = SystemTime::now() - yielded.elapsed();
        Self {
            number: 0,
            partition,
            offset,
            last_offset: offset,
            first_seen: yielded,
            since,
            is_unacknowledged: true,
        }
    }
}

/// Details of a message that is being handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Running {
    pub(crate) attempt: u32,
    pub(crate) key_hash: Option<u64>,
}

impl WorkerStatus {
    pub(super) fn show(&self, assignment: &PartitionEpoch, offsets: RangeInclusive<i64>, running: Running) {
        // There is one writer, so no atomic increment is needed.
        self.calls.store(self.calls.load(Relaxed).wrapping_add(1), Relaxed);
        self.epoch.store(assignment.epoch.0, Relaxed);
        self.partition.store(assignment.partition, Relaxed);
        self.first.store(*offsets.start(), Relaxed);
        self.last.store(*offsets.end(), Relaxed);
        self.attempt.store(running.attempt, Relaxed);
        self.key_hash.store(running.key_hash.unwrap_or(0), Relaxed);
    }

    pub(super) fn clear(&self) {
        self.epoch.store(0, Relaxed);
    }

    /// Returns the call in progress. It keeps the start time of `previous` if that is the same call.
    pub(super) fn sample(&self, previous: Option<ActiveCall>, now: Instant) -> Option<ActiveCall> {
        if self.epoch.load(Relaxed) == 0 {
            return None;
        }
        let number = self.calls.load(Relaxed);
        let (partition, offset) = (self.partition.load(Relaxed), self.first.load(Relaxed));
        let last_offset = self.last.load(Relaxed);
        Some(match previous {
            Some(call) if call.number == number => ActiveCall { partition, offset, last_offset, ..call },
            _ => ActiveCall {
                number,
                partition,
                offset,
                last_offset,
                first_seen: now,
                since: SystemTime::now(),
                is_unacknowledged: false,
            },
        })
    }

    /// Returns the details if the current call includes this message.
    pub(super) fn running(&self, epoch: u64, offset: i64) -> Option<Running> {
        let is_it = || {
            let call = self.first.load(Relaxed)..=self.last.load(Relaxed);
            self.epoch.load(Relaxed) == epoch && call.contains(&offset)
        };
        let first = is_it();
        let key_hash = Some(self.key_hash.load(Relaxed)).filter(|hash| *hash != 0);
        let running = Running { attempt: self.attempt.load(Relaxed), key_hash };
        (first && is_it()).then_some(running)
    }
}
