use std::time::Duration;

use super::*;

#[derive(Debug, PartialEq, Eq, Clone, Copy)]
enum Work {
    Of(usize),
    Any(usize),
}

impl Homed for Work {
    fn home(&self) -> Option<usize> {
        match self {
            Self::Of(home) => Some(*home),
            Self::Any(_) => None,
        }
    }
}

/// A queue, its workers' handles and its wake list.
struct TestPool {
    queue: RunQueue<Work>,
    handles: Vec<WorkerHandle<Work>>,
    wake: Vec<usize>,
    now: Instant,
}

impl TestPool {
    fn new(workers: usize) -> Self {
        let queue = RunQueue::default();
        let handles = queue.resize(NonZeroUsize::MIN.saturating_add(workers - 1), &mut Vec::new());
        #[expect(clippy::disallowed_methods, reason = "any moment to count from")]
        let now = Instant::now();
        Self { queue, handles, wake: Vec::new(), now }
    }

    fn put(&mut self, work: impl IntoIterator<Item = Work>) {
        self.queue.put(&mut work.into_iter().collect(), &mut self.wake);
    }

    fn next(&mut self, worker: usize) -> Next<Work> {
        self.queue.next(&mut self.handles[worker], || self.now, &mut self.wake)
    }

    fn run(&mut self, worker: usize) -> Option<Work> {
        match self.next(worker) {
            Next::Run(work) => Some(work),
            Next::Sleep(_) | Next::End => None,
        }
    }

    fn sleep(&mut self, worker: usize) -> Option<Instant> {
        match self.next(worker) {
            Next::Sleep(until) => until,
            other => panic!("worker {worker}: {other:?}"),
        }
    }

    fn woken(&mut self) -> Vec<usize> {
        std::mem::take(&mut self.wake)
    }

    fn resize(&mut self, workers: usize) {
        let handles = self.queue.resize(NonZeroUsize::MIN.saturating_add(workers - 1), &mut self.wake);
        for handle in handles {
            let index = handle.index();
            if index < self.handles.len() {
                self.handles[index] = handle;
            } else {
                self.handles.push(handle);
            }
        }
    }
}

const SOON: Duration = Duration::from_secs(1);

#[test]
fn pinned_tasks_run_only_on_their_worker() {
    let mut pool = TestPool::new(3);
    pool.put((0..7).map(Work::Of));
    let mut runs = |worker| std::iter::from_fn(|| pool.run(worker)).collect::<Vec<_>>();
    assert_eq!(runs(0), [0, 3, 6].map(Work::Of));
    assert_eq!(runs(1), [1, 4].map(Work::Of));
    assert_eq!(runs(2), [2, 5].map(Work::Of));
}

#[test]
fn every_unpinned_task_runs_once() {
    let mut pool = TestPool::new(3);
    pool.put((0..200).map(Work::Any));
    let mut seen: Vec<Work> = (0..).map_while(|turn| pool.run(turn % 3)).collect();
    seen.sort_by_key(|work| if let Work::Any(n) = work { *n } else { 0 });
    assert_eq!(seen, (0..200).map(Work::Any).collect::<Vec<_>>());
}

#[test]
fn idle_workers_steal_from_a_busy_one() {
    let mut pool = TestPool::new(2);
    pool.put((0..100).map(Work::Any));
    // Worker 0 takes a chunk, starts one task and blocks.
    assert_eq!(pool.run(0), Some(Work::Any(0)));
    let others = std::iter::from_fn(|| pool.run(1)).count();
    assert_eq!(others, 99);
}

#[test]
fn sleepers_are_woken_in_a_chain_while_there_is_work() {
    let mut pool = TestPool::new(4);
    (0..3).for_each(|worker| assert_eq!(pool.sleep(worker), None));
    pool.put((0..3).map(Work::Any));
    assert_eq!(pool.woken(), [2], "one is on its way");
    pool.put([Work::Any(3)]);
    assert_eq!(pool.woken(), [0; 0]);
    assert!(pool.run(2).is_some());
    assert_eq!(pool.woken(), [1], "and wakes the next");
    assert!(pool.run(3).is_some());
    assert!(pool.run(1).is_some());
    assert_eq!(pool.woken(), [0]);
    assert!(pool.run(0).is_some());
    assert_eq!(pool.woken(), [0; 0], "no work, no sleeper");
}

#[test]
fn requeued_tasks_do_not_starve_the_others() {
    let mut pool = TestPool::new(1);
    pool.put((0..3).map(Work::Any));
    let mut seen = Vec::new();
    for _ in 0..100 {
        let work = pool.run(0).unwrap();
        seen.push(work);
        pool.queue.put_back(&pool.handles[0], work, &mut pool.wake);
    }
    for n in 0..3 {
        let runs = seen.iter().filter(|work| **work == Work::Any(n)).count();
        assert!((30..=40).contains(&runs), "{n} ran {runs} times");
    }
}

#[test]
fn delayed_tasks_wait_until_due_and_one_sleeper_has_the_timer() {
    let mut pool = TestPool::new(2);
    let (now, due) = (pool.now, pool.now + SOON);
    pool.queue.park(due, Work::Any(1), &mut pool.wake);
    assert_eq!(pool.sleep(0), Some(due));
    assert_eq!(pool.sleep(1), None, "one is enough");
    pool.queue.park(now + SOON / 2, Work::Any(2), &mut pool.wake);
    assert_eq!(pool.woken(), [0], "the timer must fire earlier");
    assert_eq!(pool.sleep(0), Some(now + SOON / 2));
    pool.put([Work::Any(3)]);
    assert_eq!(pool.woken(), [1], "a sleeper without the timer is woken first");
    assert_eq!(pool.run(1), Some(Work::Any(3)));
    pool.put([Work::Any(4)]);
    assert_eq!(pool.woken(), [0]);
    assert_eq!(pool.run(0), Some(Work::Any(4)));
    assert_eq!(pool.sleep(1), Some(now + SOON / 2), "the timer is taken over");
    pool.now = due;
    assert_eq!(pool.run(1), Some(Work::Any(2)));
    assert_eq!(pool.run(0), Some(Work::Any(1)));
}

#[test]
fn no_task_is_handed_out_during_a_hold() {
    let mut pool = TestPool::new(2);
    let until = pool.now + SOON;
    pool.put([Work::Any(1), Work::Any(2)]);
    assert_eq!(pool.run(0), Some(Work::Any(1)));
    pool.queue.put_back(&pool.handles[0], Work::Any(1), &mut pool.wake);
    pool.queue.hold(&mut pool.handles[0], until, &mut pool.wake);
    assert_eq!(pool.sleep(0), Some(until));
    assert_eq!(pool.sleep(1), None);
    pool.put([Work::Any(3)]);
    assert_eq!(pool.woken(), [0; 0]);
    pool.now = until;
    assert!(pool.run(0).is_some());
    assert_eq!(pool.woken(), [1]);
}

#[test]
fn the_end_of_a_hold_wakes_workers_with_pinned_tasks() {
    let mut pool = TestPool::new(3);
    let until = pool.now + SOON;
    pool.put((0..3).map(Work::Of));
    pool.queue.hold(&mut pool.handles[0], until, &mut pool.wake);
    assert_eq!(pool.sleep(0), Some(until));
    assert_eq!((pool.sleep(1), pool.sleep(2)), (None, None));
    pool.now = until;
    assert_eq!(pool.run(0), Some(Work::Of(0)));
    assert_eq!(pool.woken(), [1, 2]);
}

#[test]
fn fewer_workers_leave_their_work_to_the_others() {
    let mut pool = TestPool::new(4);
    pool.put((0..8).map(Work::Of));
    pool.put((0..100).map(Work::Any));
    assert_eq!(pool.run(3), Some(Work::Of(3)));
    assert_eq!(pool.run(3), Some(Work::Of(7)));
    assert!(matches!(pool.run(3), Some(Work::Any(_))), "its local queue is now filled");
    pool.resize(1);
    assert!(matches!(pool.next(3), Next::End));
    let left = std::iter::from_fn(|| pool.run(0)).count();
    assert_eq!(left, 6 + 99);
}

#[test]
fn an_index_is_not_reused_until_its_worker_exits() {
    let mut pool = TestPool::new(2);
    pool.put([Work::Of(1), Work::Of(1)]);
    assert!(pool.run(1).is_some());
    pool.resize(1);
    let handles = pool.queue.resize(NonZeroUsize::MIN.saturating_add(1), &mut pool.wake);
    assert!(handles.is_empty(), "the second worker runs on");
    assert!(pool.run(1).is_some());
    pool.resize(1);
    assert!(matches!(pool.next(1), Next::End));
    let handles = pool.queue.resize(NonZeroUsize::MIN.saturating_add(1), &mut pool.wake);
    assert_eq!(handles.iter().map(WorkerHandle::index).collect::<Vec<_>>(), [1]);
}

#[test]
fn sleeping_workers_are_woken_to_end() {
    let mut pool = TestPool::new(3);
    (0..3).for_each(|worker| assert_eq!(pool.sleep(worker), None));
    pool.resize(1);
    assert_eq!(pool.woken(), [1, 2]);
    pool.queue.close(&mut pool.wake);
    assert_eq!(pool.woken(), [0]);
    (0..3).for_each(|worker| assert!(matches!(pool.next(worker), Next::End)));
    pool.put([Work::Any(1), Work::Of(1)]);
    pool.queue.park(pool.now, Work::Any(1), &mut pool.wake);
    assert!(matches!(pool.next(0), Next::End));
}

#[test]
fn retain_covers_all_queues() {
    let mut pool = TestPool::new(2);
    pool.put((0..100).map(Work::Any));
    pool.put((0..4).map(Work::Of));
    pool.queue.park(pool.now, Work::Any(7), &mut pool.wake);
    assert_eq!(pool.run(0), Some(Work::Of(0)));
    assert_eq!(pool.run(0), Some(Work::Of(2)));
    assert!(pool.run(0).is_some(), "its local queue is now filled");
    pool.queue.retain(|_| false);
    assert_eq!((pool.run(0), pool.run(1)), (None, None));
}

#[test]
fn an_unbatched_queue_leaves_nothing_behind_a_blocked_worker_while_the_other_stays_busy() {
    let mut pool = TestPool { queue: RunQueue::unbatched(), ..TestPool::new(2) };
    pool.resize(2);
    pool.put((0..16).map(Work::Any));
    assert_eq!(pool.run(0), Some(Work::Any(0)));
    for expected in (1..16).chain(1..16).map(Work::Any) {
        assert_eq!(pool.run(1), Some(expected));
        pool.queue.put_back(&pool.handles[1], expected, &mut pool.wake);
    }
}
