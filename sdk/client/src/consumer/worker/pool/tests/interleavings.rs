//! Tests key order in chosen and in random interleavings. The tests step the workers and set the clock.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use parking_lot::Mutex;
use tokio::task::AbortHandle;

use super::*;
use crate::consumer::worker::runner::{Step, Worker};

/// Keeps the workers instead of running them.
#[derive(Default)]
struct Collector(Mutex<Vec<Worker>>);

impl Runner for Collector {
    fn start(&self, worker: Box<Worker>) -> Result<Option<AbortHandle>, (Box<Worker>, io::Error)> {
        self.0.lock().push(*worker);
        Ok(None)
    }
}

struct SteppedPool {
    fixture: TestPool,
    workers: Vec<Worker>,
    /// Whether each worker has an open run.
    is_running: Vec<bool>,
    now: Instant,
}

impl SteppedPool {
    fn new(ordering: Ordering, workers: usize) -> Self {
        let collector = Arc::new(Collector::default());
        let fixture = TestPool::with_runner(ordering, workers, collector.clone());
        let workers = std::mem::take(&mut *collector.0.lock());
        Self { fixture, is_running: vec![false; workers.len()], workers, now: Instant::now() }
    }

    fn add(&mut self, keys: impl IntoIterator<Item = u64>) {
        self.fixture.add(keys);
        self.fixture.pool.submit();
    }

    /// Lets a second pass, which makes every retry due.
    fn advance_clock(&mut self) {
        self.now += Duration::from_secs(1);
    }

    /// Takes one step of a worker that is not in a call: opens a run, starts a call, or ends the run. Fails if the worker
    /// has nothing to do.
    fn step(&mut self, index: usize) -> Result<Option<Delivery>, ()> {
        let (worker, now) = (&mut self.workers[index], self.now);
        if !self.is_running[index] {
            self.is_running[index] = matches!(worker.step(|| now), Step::Handle { .. });
            return if self.is_running[index] { Ok(None) } else { Err(()) };
        }
        let delivery = worker.run.next();
        if delivery.is_none() {
            worker.finish_run(|| now);
            self.is_running[index] = false;
        }
        Ok(delivery)
    }

    /// Starts a worker's next call and returns its offset.
    fn begin_call(&mut self, index: usize) -> Option<i64> {
        loop {
            if let Some(delivery) = self.step(index).ok()? {
                return Some(delivery.offset());
            }
        }
    }

    fn end_call(&mut self, index: usize, outcome: Outcome) {
        self.workers[index].run.end(Ok((outcome, None)));
    }

    /// Completes all messages that a worker can get, and returns their offsets.
    fn handle_all(&mut self, index: usize) -> Vec<i64> {
        let mut offsets = Vec::new();
        while let Some(offset) = self.begin_call(index) {
            offsets.push(offset);
            self.end_call(index, Outcome::Done);
        }
        offsets
    }

    fn position(&self) -> i64 {
        self.fixture.assignment.progress().tracker.position()
    }

    fn assert_empty(&self) {
        assert_eq!((self.fixture.lanes(), self.fixture.gauge.load()), (0, Load::default()));
    }
}

/// Offset `n` has the key `n % 8`.
fn eight_keys() -> impl Iterator<Item = u64> {
    (0..64).map(|offset| offset % 8)
}

const RETRY: Outcome = Outcome::RetryAfter(Duration::from_millis(1));

#[test]
fn a_slow_call_delays_only_its_key() {
    let mut pool = SteppedPool::new(Ordering::Key, 2);
    (0..2).for_each(|_| pool.add(eight_keys()));
    assert_eq!(pool.begin_call(0), Some(0));
    let (worker, running) = pool.fixture.pool.shared.running(1, 0).unwrap();
    assert_eq!((worker, running.key_hash.is_some()), (0, true));
    let mut others = pool.handle_all(1);
    others.sort_unstable();
    assert_eq!(others, (0..128).filter(|offset| offset % 8 != 0).collect::<Vec<_>>());
    assert_eq!((pool.position(), pool.fixture.lanes()), (0, 1));
    pool.end_call(0, Outcome::Done);
    assert_eq!(pool.handle_all(0), (8..128).step_by(8).collect::<Vec<_>>());
    assert_eq!(pool.position(), 128);
    pool.assert_empty();
}

#[test]
fn a_failed_message_delays_only_its_key() {
    for (ordering, waiting) in [(Ordering::Key, 8), (Ordering::Unordered, 1)] {
        let mut pool = SteppedPool::new(ordering, 1);
        pool.add(eight_keys());
        assert_eq!(pool.begin_call(0), Some(0));
        pool.end_call(0, RETRY);
        assert_eq!((pool.handle_all(0).len(), pool.position()), (64 - waiting, 0));
        pool.advance_clock();
        assert_eq!(pool.handle_all(0), (0..64).step_by(8).take(waiting).collect::<Vec<_>>());
        pool.assert_empty();
    }
}

#[test]
fn all_workers_get_a_key_when_every_call_hangs() {
    let mut pool = SteppedPool::new(Ordering::Key, 8);
    pool.add(eight_keys());
    assert_eq!(pool.begin_call(0), Some(0));
    let offsets: BTreeSet<_> = (1..8).filter_map(|worker| pool.begin_call(worker)).collect();
    assert_eq!(offsets, (1..8).collect());
}

#[test]
fn a_revocation_drops_all_but_the_running_message_whose_key_stays_busy() {
    let mut pool = SteppedPool::new(Ordering::Key, 2);
    (0..2).for_each(|_| pool.add(eight_keys()));
    assert_eq!(pool.begin_call(0), Some(0));
    pool.fixture.reassign();
    assert_eq!(pool.fixture.pool.purge(), 127);
    pool.add(eight_keys());
    assert_eq!(pool.handle_all(1).len(), 56);
    pool.end_call(0, Outcome::Done);
    assert_eq!(pool.handle_all(0), (128..192).step_by(8).collect::<Vec<_>>());
    assert_eq!(pool.fixture.stats.snapshot().dropped, 0);
    pool.assert_empty();
}

#[test]
fn keys_stay_in_order_in_random_interleavings() {
    const WORKERS: usize = 3;
    for seed in 0..150 {
        let mut random = fastrand::Rng::with_seed(seed);
        let keys = [1, 5, 60, 1000][random.usize(..4)];
        let mut pool = SteppedPool::new(Ordering::Key, WORKERS);
        // The offsets of the current assignment that are not done, and each worker's key and offset.
        let mut unfinished: BTreeMap<u64, VecDeque<i64>> = BTreeMap::new();
        let mut calls = [None; WORKERS];
        let mut purged = 0;
        for round in 0.. {
            let is_ending = round >= 2000;
            assert!(round < 100_000, "seed {seed}: messages are never handled: {unfinished:?}");
            if is_ending && pool.fixture.gauge.load().messages == 0 && !pool.is_running.contains(&true) {
                break;
            }
            match random.u32(..1000) {
                0..12 if !is_ending => {
                    let batch: Vec<u64> = (0..random.usize(1..=64)).map(|_| random.u64(..keys)).collect();
                    for (offset, key) in (pool.fixture.next..).zip(&batch) {
                        unfinished.entry(*key).or_default().push_back(offset);
                    }
                    pool.add(batch);
                }
                12..40 => pool.advance_clock(),
                40 if !is_ending => {
                    pool.fixture.reassign();
                    unfinished.clear();
                }
                41..50 => purged += pool.fixture.pool.purge() as u64,
                _ => {
                    let worker = random.usize(..WORKERS);
                    if let Some((key, offset)) = calls[worker].take() {
                        let fails = random.u32(..40) == 0;
                        if let Some(offsets) = unfinished.get_mut(&key).filter(|_| !fails) {
                            offsets.retain(|other| *other != offset);
                        }
                        pool.end_call(worker, if fails { RETRY } else { Outcome::Done });
                    } else if let Ok(Some(delivery)) = pool.step(worker) {
                        let key = u64::from_be_bytes(delivery.key().unwrap().try_into().unwrap());
                        assert_eq!(unfinished[&key].front(), Some(&delivery.offset()), "seed {seed}");
                        assert!(calls.iter().flatten().all(|(other, _)| *other != key), "seed {seed}");
                        calls[worker] = Some((key, delivery.offset()));
                    }
                }
            }
        }
        assert!(unfinished.values().all(VecDeque::is_empty), "seed {seed}");
        let counts = pool.fixture.stats.snapshot();
        assert_eq!(counts.handled + counts.dropped + purged, pool.fixture.next.unsigned_abs(), "seed {seed}");
        assert_eq!(pool.position(), pool.fixture.next, "seed {seed}");
        pool.assert_empty();
    }
}
