//! Reports workers that are stuck in a handler or have no partition.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use tracing::warn;

use super::context::SubscriptionContext;
use crate::{
    consumer::{
        options::{Options, ordering::Ordering},
        status::health::Cause,
        worker::pool_sizer::PoolSizer,
    },
    util::log_throttle::LogThrottle,
};

/// The minimum time between two checks.
const INTERVAL: Duration = Duration::from_millis(100);

/// Checks a subscription's workers from its poll loop.
pub(crate) struct WorkerMonitor {
    last_check: Instant,
    stuck_log: LogThrottle,
    reported: BTreeSet<IdleReason>,
}

/// Why an assignment leaves workers idle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum IdleReason {
    /// A rebalance has taken all partitions of a worker, while others have kept several.
    SharedWorker,
    TooFewPartitions,
}

impl WorkerMonitor {
    pub(crate) fn new() -> Self {
        Self { last_check: Instant::now(), stuck_log: LogThrottle::default(), reported: BTreeSet::new() }
    }

    /// Logs new findings. Cheap enough to call after every poll.
    pub(crate) fn check(&mut self, context: &SubscriptionContext, options: &Options) {
        let now = Instant::now();
        if now < self.last_check + INTERVAL {
            return;
        }
        self.warn_if_stuck(context, options, now);
        self.warn_if_idle(context, options);
        self.last_check = now;
    }

    fn warn_if_stuck(&self, context: &SubscriptionContext, options: &Options, now: Instant) {
        let stuck_after = options.stuck_after;
        for call in context.sizer.stuck_calls(now) {
            let is_new = call.first_seen + stuck_after > self.last_check;
            if is_new && let Some(not_logged) = self.stuck_log.pass() {
                let topic = context.view().topic.clone();
                let (problem, advice) = match (call.is_unacknowledged, options.timeout) {
                    (true, _) => (
                        "a delivery has not been acknowledged",
                        "do not hold deliveries while waiting for more without a time limit, or raise `stuck_after`",
                    ),
                    (false, None) => {
                        ("the handler has not returned", "set `timeout`, or raise `stuck_after`")
                    }
                    (false, Some(_)) => ("the handler has not returned", "messages ordered after it wait"),
                };
                warn!(
                    group = %context.group, partition = call.partition, offset = call.offset, %topic, not_logged,
                    "{problem} for {stuck_after:?}; {advice}"
                );
            }
        }
    }

    fn warn_if_idle(&mut self, context: &SubscriptionContext, options: &Options) {
        // The other topics can use the workers that this one leaves idle.
        if options.is_one_of_several {
            return;
        }
        let Some(assigned) = context.view().assigned.clone() else { return };
        let partitions: Vec<i32> = assigned.states().keys().copied().collect();
        let workers = options.adaptive.as_ref().map_or_else(|| context.sizer.workers(), |range| *range.end());
        let avoidable = context.sizer.avoidably_idle();
        let Some((idle, reason)) = idle_workers(partitions.len(), avoidable, workers, options) else {
            return;
        };
        if !self.reported.insert(reason) {
            return;
        }
        let advice = match reason {
            IdleReason::SharedWorker => {
                "the partitions that remain after a rebalance share a worker; set `.work_stealing(true)` or \
                 ZMS_CONSUMER_WORK_STEALING=true"
            }
            IdleReason::TooFewPartitions => {
                "there are fewer partitions than workers; use fewer workers, more partitions or ordering by key"
            }
        };
        warn!(group = %context.group, ?partitions, "the assignment leaves {idle} of {workers} workers idle: {advice}");
    }
}

/// The health cause for handler calls that have exceeded `stuck_after`, if there are any.
pub(crate) fn stuck_handler(sizer: &PoolSizer) -> Option<Cause> {
    let calls = sizer.stuck_calls(Instant::now());
    let since = calls.iter().map(|call| call.since).min()?;
    let partitions: BTreeSet<i32> = calls.iter().map(|call| call.partition).collect();
    Some(Cause::StuckHandler { partitions: partitions.into_iter().collect(), since })
}

/// Counts the workers that this assignment cannot use, if that deserves a warning.
fn idle_workers(
    partitions: usize,
    avoidable: usize,
    workers: usize,
    options: &Options,
) -> Option<(usize, IdleReason)> {
    if options.ordering != Ordering::Partition || partitions == 0 {
        return None;
    }
    let usable = partitions.min(workers);
    if avoidable > 0 && !options.work_stealing {
        return Some((workers - usable + avoidable, IdleReason::SharedWorker));
    }
    // The default of one worker per processor often exceeds the partitions, and that is not a mistake.
    let is_requested = options.adaptive.is_none() && (options.explicit_workers || workers != options.workers);
    (usable < workers && is_requested).then_some((workers - usable, IdleReason::TooFewPartitions))
}

#[cfg(test)]
mod tests {
    use super::{IdleReason::*, *};

    #[test]
    fn idle_workers_are_counted_with_their_reason() {
        let default = Options { workers: 4, ..Options::default() };
        let explicit = Options { explicit_workers: true, ..default.clone() };
        let stealing = Options { work_stealing: true, ..explicit.clone() };
        let by_key = Options { ordering: Ordering::Key, ..explicit.clone() };
        for (partitions, avoidable, workers, options, expected) in [
            (4, 3, 4, &default, Some((3, SharedWorker))),
            (4, 3, 4, &stealing, None),
            (4, 3, 4, &by_key, None),
            (5, 0, 4, &explicit, None),
            (2, 1, 4, &explicit, Some((3, SharedWorker))),
            (2, 1, 4, &stealing, Some((2, TooFewPartitions))),
            (1, 0, 4, &explicit, Some((3, TooFewPartitions))),
            (1, 0, 4, &default, None),
            (1, 0, 8, &default, Some((7, TooFewPartitions))),
            (0, 0, 4, &explicit, None),
        ] {
            assert_eq!(
                idle_workers(partitions, avoidable, workers, options),
                expected,
                "{partitions} {options:?}"
            );
        }
    }
}
