//! The handler of every side. It checks each partition's order, and times the gaps between its calls.

use std::{
    collections::BTreeMap,
    sync::OnceLock,
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use zms_integration_tests::kafka::Backlog;

use crate::stopwatch::peak_memory;

/// A consumer's work so far. Times count from the first handler call, so joining the group is left out.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Progress {
    /// Stops with the last message of the backlog.
    pub(super) elapsed: Duration,
    pub(super) handled: u64,
    pub(super) out_of_order: u64,
    /// The longest time for which a partition had messages left and no handler call, even if it still waits.
    pub(super) longest_unserved: Duration,
    /// The partitions that still wait for their first call.
    pub(super) never_served: u64,
    /// The process's peak resident memory, in bytes.
    pub(super) peak_memory: Option<u64>,
}

pub(super) struct Handler {
    time: Duration,
    messages_each: u64,
    started: OnceLock<Instant>,
    partitions: BTreeMap<i32, Mutex<Partition>>,
}

#[derive(Default)]
struct Partition {
    handled: u64,
    out_of_order: u64,
    served_until: Duration,
    longest_unserved: Duration,
}

impl Handler {
    pub(super) fn new(partitions: i32, messages_each: u64, time: Duration) -> Self {
        let partitions = (0..partitions).map(|partition| (partition, Mutex::default())).collect();
        Self { time, messages_each, started: OnceLock::new(), partitions }
    }

    /// Blocks for the handler's time.
    pub(super) fn handle(&self, partition: i32, payload: Option<&[u8]>) {
        let started = self.started.get_or_init(Instant::now);
        let called = started.elapsed();
        thread::sleep(self.time);
        let mut partition = self.partitions[&partition].lock();
        partition.out_of_order += u64::from(payload.and_then(Backlog::number_of) != Some(partition.handled));
        partition.handled += 1;
        partition.longest_unserved = partition.longest_unserved_at(called);
        partition.served_until = started.elapsed();
    }

    pub(super) fn progress(&self) -> Progress {
        let now = self.started.get().map_or(Duration::ZERO, Instant::elapsed);
        let mut progress = Progress { peak_memory: peak_memory(), ..Progress::default() };
        for partition in self.partitions.values().map(Mutex::lock) {
            let end = if partition.handled < self.messages_each { now } else { partition.served_until };
            progress.elapsed = progress.elapsed.max(end);
            progress.handled += partition.handled;
            progress.out_of_order += partition.out_of_order;
            progress.longest_unserved = progress.longest_unserved.max(partition.longest_unserved_at(end));
            progress.never_served += u64::from(partition.handled == 0);
        }
        progress
    }
}

impl Partition {
    fn longest_unserved_at(&self, time: Duration) -> Duration {
        self.longest_unserved.max(time.saturating_sub(self.served_until))
    }
}
