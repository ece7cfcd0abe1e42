//! The offset tracker's cost per message: deliver, begin, complete and read the offset to commit.

use std::{collections::VecDeque, hint::black_box};

use zms_core::consumer::tracker::{Completed, Delivered, Epoch, Tracker};

use super::{AbsoluteGoal, Metric, TopicSetup, Workload, payload};
use crate::{
    Failure, allocations,
    job::Job,
    statistics::Goal,
    stopwatch::{Sample, Stopwatch},
};

pub(super) const IN_ORDER: Workload = Workload {
    name: "core",
    what: "the offset tracker of one partition: deliver a message, begin it, complete it, read the offset to commit; in order",
    ours: in_order,
    ..OUT_OF_ORDER
};

pub(super) const OUT_OF_ORDER: Workload = Workload {
    name: "core-keys",
    what: "the same with messages completed out of order, any of 64 at a time, as by 64 workers in key order",
    metric: Metric::Rate,
    stage: TopicSetup::None,
    messages: 20_000_000,
    mock_limit: u64::MAX,
    settings: &[],
    profile: "durable",
    note: None,
    ours: out_of_order,
    standards: &[
        AbsoluteGoal { name: "ns_per_message", of: Sample::wall_ns, goal: Goal::AtMost(150.0) },
        AbsoluteGoal { name: "allocations", of: Sample::allocations, goal: Goal::AtMost(0.0) },
    ],
    incumbents: &[],
};

/// The SDK's limit for commit metadata, in bytes.
const METADATA: usize = 4000;

/// The number of delivered but unfinished messages.
const IN_MEMORY: usize = 1000;

/// In the out-of-order case, any of this many messages may complete next.
const RUNNING: u64 = 64;

/// Messages between commits: one second at 100,000 messages a second.
const COMMIT_EVERY: u64 = 100_000;

fn in_order(job: &Job) -> Result<Sample, Failure> {
    measured(job, |_| 0)
}

fn out_of_order(job: &Job) -> Result<Sample, Failure> {
    measured(job, |number| usize::try_from(payload::scatter(number) % RUNNING).unwrap_or(0))
}

/// `pick` maps the number of completed messages to the index of the next one to complete. Commits are timed, but their
/// allocations for metadata are not counted.
fn measured(job: &Job, pick: impl Fn(u64) -> usize) -> Result<Sample, Failure> {
    let mut partition = Partition::new();
    // The warm-up makes the steady state's allocations.
    partition.run(COMMIT_EVERY, &pick)?;
    let (mut left, mut allocations) = (job.messages, 0);
    let watch = Stopwatch::start();
    while left > 0 {
        let messages = left.min(COMMIT_EVERY);
        let (result, allocated) = allocations::during(|| partition.run(messages, &pick));
        result?;
        allocations += allocated;
        partition.commit();
        left -= messages;
    }
    Ok(watch.stop(job.messages).with_allocations(allocations))
}

struct Partition {
    tracker: Tracker,
    /// The unfinished offsets. Those at the front are running.
    unfinished: VecDeque<i64>,
    next: i64,
}

impl Partition {
    fn new() -> Self {
        let unfinished = VecDeque::with_capacity(IN_MEMORY + 1);
        Self { tracker: Tracker::new(Epoch(1), 0, None), unfinished, next: 0 }
    }

    fn run(&mut self, messages: u64, pick: impl Fn(u64) -> usize) -> Result<(), Failure> {
        for number in 0..messages {
            while self.unfinished.len() < IN_MEMORY {
                self.deliver(number)?;
            }
            self.complete(pick(number))?;
        }
        Ok(())
    }

    fn deliver(&mut self, now: u64) -> Result<(), Failure> {
        if self.tracker.deliver(self.next, payload::SIZE, now) != Delivered::Accepted {
            return Err(format!("offset {} was not accepted", self.next).into());
        }
        self.unfinished.push_back(self.next);
        self.next += 1;
        Ok(())
    }

    fn complete(&mut self, pick: usize) -> Result<(), Failure> {
        let offset = self.unfinished.swap_remove_front(pick).ok_or("nothing is in memory")?;
        if !self.tracker.begin() || self.tracker.complete(offset) != Completed::Counted {
            return Err(format!("the completion of offset {offset} did not count").into());
        }
        black_box(self.tracker.position());
        Ok(())
    }

    fn commit(&mut self) {
        if let Some(due) = self.tracker.due(METADATA) {
            self.tracker.acknowledge(due);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_buffered_messages_remain_unfinished() {
        for running in [1, RUNNING] {
            let mut partition = Partition::new();
            partition
                .run(10_000, |number| usize::try_from(payload::scatter(number) % running).unwrap())
                .unwrap();
            assert_eq!(partition.next, 10_000 + i64::try_from(IN_MEMORY).unwrap() - 1);
            assert!(partition.tracker.position() <= *partition.unfinished.iter().min().unwrap());
        }
    }
}
