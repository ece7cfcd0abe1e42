//! A subscription's counters.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crossbeam_utils::CachePadded;
use zms_core::{
    consumer::backpressure::Load,
    stats::{histogram::Histogram, statistics::Totals},
};

use crate::util::counter::Counter;

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident),* $(,)?) => {
        /// Live counters of a subscription.
        #[derive(Debug, Default)]
        pub(crate) struct Stats {
            $(pub(crate) $name: Counter,)*
            /// The part of `handled` that workers count.
            pub(crate) handled_by: ByWorker,
            /// Handler latency in microseconds.
            pub(crate) times: Histogram,
            /// Closed clients and revocations that did not commit their final offsets.
            pub(crate) failed_final_commits: Counter,
        }

        /// Counters since the subscription started.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
        #[serde(rename_all = "camelCase")]
        #[non_exhaustive]
        pub struct Counts {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl Counts {
            pub(crate) fn add(&mut self, other: &Self) {
                $(self.$name += other.$name;)*
            }
        }

        impl Stats {
            pub(crate) fn snapshot(&self) -> Counts {
                let mut counts = Counts { $($name: self.$name.value(),)* };
                counts.handled += self.handled_by.value();
                counts
            }
        }
    };
}

counters! {
    /// Messages that are done, skipped, dead-lettered or stored in the retry topic.
    handled,
    /// Messages dropped by the tag filter.
    filtered,
    /// Failed attempts, including panics.
    failures,
    /// Attempts after a message's first.
    retries,
    /// Handler calls that panicked.
    panics,
    /// Handler calls, and deliveries of a stream, that exceeded the [`timeout`](crate::Subscriber::timeout).
    timeouts,
    /// Messages that exhausted their attempts and continued to be retried. Each is counted once.
    blocked,
    /// Messages skipped under [`Exhausted::Skip`](crate::consumer::Exhausted::Skip).
    skipped,
    /// Dead letters that were acknowledged.
    dead_lettered,
    /// Messages that the [retry topic](crate::RetryPolicy::via_retry_topic) has acknowledged.
    stored_retries,
    /// Failed attempts to send a dead letter or a retry. Each is repeated, unless the retry is due first.
    dead_letter_failures,
    /// Messages that finished after their partition was revoked. The next owner handles them again.
    late_completions,
    /// Fetched messages that were discarded because their assignment ended. The next owner handles them.
    dropped,
    /// Messages skipped because the commit metadata listed them as done.
    already_done,
    /// Successful commits.
    commits,
    /// Failed commits. The next commit carries the latest offsets.
    commit_failures,
    /// Times that partitions were assigned to this member.
    assignments,
    /// Times that partitions were revoked from this member.
    revocations,
    /// Times that partitions were lost, which leaves no chance to commit.
    losses,
    /// Calls of the assignment callback that failed, panicked or were cancelled.
    callback_failures,
    /// Times that handlers were still running when `drain_limit` or a shutdown's deadline expired.
    drain_timeouts,
    /// Handler calls that could not be cancelled, and were still running when their partition was released. The
    /// next owner may have handled later messages before they ended.
    order_breaks,
    /// Times that a partition was rewound because its log was truncated or replaced.
    rewinds,
    /// Times that a partition's offset was reset: it was outside the log, or the topic was recreated.
    offset_resets,
    /// Offsets that were deleted, usually by retention, before they were handled.
    passed_over_retention,
    /// Offsets known to be unhandled when their log was truncated or their topic was recreated.
    passed_over_truncated,
    /// Offsets left on a cluster whose drain was abandoned. Each member counts the backlog of the whole group.
    passed_over_abandoned,
    /// Offsets below the start that `consumeFrom` or `start_at` chose for a partition without a committed offset.
    passed_over_at_start,
    /// Offsets passed over by [`Subscription::seek`](crate::consumer::Subscription::seek).
    passed_over_seek,
    /// Errors that a client reported while polling.
    poll_errors,
    /// Failed attempts to create a client.
    open_failures,
    /// Clients replaced on the same cluster.
    rebuilds,
    /// Switches to another cluster.
    switches,
    /// Former clusters that were left with unhandled messages.
    forced_switches,
}

impl Stats {
    /// Returns the totals for ZMS's statistics, where skipped and dead-lettered messages are not successes.
    pub(crate) fn totals(&self) -> Totals {
        let Counts { handled, skipped, dead_lettered, stored_retries, failures, .. } = self.snapshot();
        let succeeded = handled.saturating_sub(skipped + dead_lettered + stored_retries);
        Totals { succeeded, failed: failures, times: self.times.counted() }
    }
}

/// A counter that is sharded by worker, so that workers do not contend for one cache line.
#[derive(Debug, Default)]
pub(crate) struct ByWorker([CachePadded<Counter>; 16]);

impl ByWorker {
    pub(crate) fn increment(&self, worker: usize) {
        self.0[worker % self.0.len()].increment();
    }

    fn value(&self) -> u64 {
        self.0.iter().map(|part| part.value()).sum()
    }
}

/// The messages in memory: queued, running or waiting for a retry, including those of ended assignments.
#[derive(Debug, Default)]
pub(crate) struct Gauge {
    messages: AtomicUsize,
    bytes: AtomicUsize,
}

impl Gauge {
    pub(crate) fn take(&self, load: Load) {
        self.messages.fetch_add(load.messages, Relaxed);
        self.bytes.fetch_add(load.bytes, Relaxed);
    }

    pub(crate) fn give_back(&self, load: Load) {
        self.messages.fetch_sub(load.messages, Relaxed);
        self.bytes.fetch_sub(load.bytes, Relaxed);
    }

    pub(crate) fn load(&self) -> Load {
        Load { messages: self.messages.load(Relaxed), bytes: self.bytes.load(Relaxed) }
    }
}
