//! Tests the pool without a poll thread.

mod interleavings;

use std::{
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    time::{Duration, Instant},
};

use zms_core::consumer::{
    backpressure::Load,
    tracker::{Delivered, Epoch, Tracker},
};

use super::*;
use crate::{
    consumer::{
        handler::{
            delivery::{Delivery, Origin},
            outcome::Outcome,
            retry_policy::RetryPolicy,
        },
        partition::epoch::PartitionEpoch,
        status::counts::{Gauge, Stats},
        worker::{
            dead_letter_publisher::DeadLetterPublisher,
            handlers::PerMessage,
            limiter::HandlerLimiter,
            pending_calls::Outputs,
            runner::Threads,
            worker_status::{Running, WorkerStatus},
        },
    },
    engine::{OwnershipDeadline, RecordsBuilder},
    util::wait::await_that,
};

/// Reached only when a test fails.
const TIMEOUT: Duration = Duration::from_secs(30);

struct TestPool {
    pool: Pool,
    assignment: Arc<PartitionEpoch>,
    gauge: Arc<Gauge>,
    stats: Arc<Stats>,
    next: i64,
}

impl TestPool {
    fn new<H>(ordering: Ordering, workers: usize, handler: H) -> Self
    where
        H: Fn(Delivery) -> Outcome + Send + Sync + 'static,
    {
        let runner = Threads { name: "test".to_owned(), handler: Arc::new(PerMessage(handler)) };
        Self::with_runner(ordering, workers, Arc::new(runner))
    }

    fn with_runner(ordering: Ordering, workers: usize, runner: Arc<dyn Runner>) -> Self {
        let origin = Origin::example();
        let (stats, gauge) = (Arc::new(Stats::default()), Arc::new(Gauge::default()));
        let policy = RetryPolicy::new();
        let publisher = DeadLetterPublisher::new(None, &policy, &origin.group, Arc::clone(&stats));
        let config = PoolConfig {
            ordering,
            work_stealing: false,
            batch_size: BatchSize::One,
            batch_wait: Duration::ZERO,
            due_rule: None,
            pauses: Arc::default(),
            runner,
            processor: Arc::new(OutcomeProcessor::new(
                policy,
                None,
                publisher,
                Arc::new(Outputs::refused("a test has no producer")),
                Arc::new(HandlerLimiter::new(None, None)),
                Arc::clone(&stats),
            )),
        };
        let tracker = Tracker::new(Epoch(1), 0, None);
        let assignment = Arc::new(PartitionEpoch::new(origin, 0, "log", Arc::clone(&gauge), tracker));
        let pool = Pool::start(&config, NonZeroUsize::new(workers).unwrap()).unwrap();
        Self { pool, assignment, gauge, stats, next: 0 }
    }

    /// Adds a batch of messages with these keys.
    fn add(&mut self, keys: impl IntoIterator<Item = u64>) {
        let mut records = RecordsBuilder::with_capacity(0, Load::default());
        let mut progress = self.assignment.progress();
        for key in keys {
            assert_eq!(progress.tracker.deliver(self.next, 8, 0), Delivered::Accepted);
            records.push(self.next, None, Some(&key.to_be_bytes()), None);
            self.next += 1;
        }
        drop(progress);
        let load = records.load();
        self.gauge.take(load);
        let records = self.assignment.batch_of(records.build());
        self.pool.add(BufferedBatch { assignment: Arc::clone(&self.assignment), records, load });
    }

    /// Stops the assignment, and starts another one at the next offset.
    fn reassign(&mut self) {
        self.assignment.stop();
        let tracker = Tracker::new(Epoch(self.assignment.epoch.0 + 1), self.next, None);
        self.assignment =
            Arc::new(PartitionEpoch::new(Origin::example(), 0, "log", Arc::clone(&self.gauge), tracker));
    }

    fn lanes(&self) -> usize {
        self.pool.shared.lanes.len()
    }

    fn wait(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        await_that(what, || condition(self));
    }
}

#[test]
fn an_idle_key_takes_no_memory() {
    let calls = Arc::new(AtomicUsize::new(0));
    let seen = Arc::clone(&calls);
    let mut fixture = TestPool::new(Ordering::Key, 2, move |_| {
        seen.fetch_add(1, SeqCst);
        Outcome::Done
    });
    for round in 1..=20_u64 {
        for records in 0..10 {
            fixture.add((0..64).map(|n| (round * 10 + records) * 64 + n));
        }
        fixture.pool.submit();
        fixture.wait("all are done", |fixture| fixture.lanes() == 0 && fixture.gauge.load().messages == 0);
    }
    assert_eq!(calls.load(SeqCst), 20 * 640);
}

#[test]
fn a_waiting_key_is_one_entry_until_its_assignment_ends() {
    let mut fixture = TestPool::new(Ordering::Key, 2, |delivery| match delivery.offset() % 64 {
        0 => Outcome::RetryAfter(TIMEOUT * 100),
        _ => Outcome::Done,
    });
    fixture.add(0..64);
    fixture.add(0..64);
    fixture.pool.submit();
    fixture.wait("all others are done", |fixture| fixture.stats.snapshot().handled == 126);
    fixture.wait("one key is left", |fixture| fixture.lanes() == 1 && fixture.stats.snapshot().failures == 1);
    fixture.assignment.stop();
    // A worker may still hold the key's first message, and then drops it itself.
    let purged = fixture.pool.purge() as u64;
    fixture.wait("both of its messages are dropped", |fixture| {
        (purged + fixture.stats.snapshot().dropped, fixture.lanes(), fixture.gauge.load())
            == (2, 0, Load::default())
    });
}

#[test]
fn queued_messages_wait_while_the_member_may_have_been_evicted() {
    let (deadline, attempts) = (Arc::new(OwnershipDeadline::new()), Arc::new(AtomicUsize::new(0)));
    let (passing, seen) = (Arc::clone(&deadline), Arc::clone(&attempts));
    let mut fixture = TestPool::new(Ordering::Partition, 1, move |delivery| {
        seen.fetch_add(delivery.attempt() as usize, SeqCst);
        if delivery.offset() == 0 {
            passing.set(None);
        }
        Outcome::Done
    });
    Arc::get_mut(&mut fixture.assignment).unwrap().owned_until = Some(Arc::clone(&deadline));
    deadline.set(Some(Instant::now() + TIMEOUT));
    fixture.add(0..3);
    fixture.pool.submit();
    fixture.wait("the run has ended", |it| attempts.load(SeqCst) > 0 && it.assignment.running() == 0);
    assert_eq!(attempts.load(SeqCst), 1);
    deadline.set(Some(Instant::now() + TIMEOUT));
    fixture.wait("all are done", |fixture| fixture.stats.snapshot().handled == 3);
    assert_eq!(attempts.load(SeqCst), 3, "the wait uses no attempt");
}

#[test]
fn each_handler_call_is_timed_from_its_own_start() {
    let fixture = TestPool::new(Ordering::Partition, 1, |_| Outcome::Done);
    let status = WorkerStatus::default();
    let start_call = || status.show(&fixture.assignment, 7..=7, Running { attempt: 1, key_hash: None });
    let (earlier, later) = (Instant::now(), Instant::now() + TIMEOUT);
    start_call();
    let first = status.sample(None, earlier);
    assert_eq!(status.sample(first, later).unwrap().first_seen, earlier);
    start_call();
    assert_eq!(status.sample(first, later).unwrap().first_seen, later);
    status.clear();
    assert!(status.sample(first, later).is_none());
}
