//! Checks the wake-up protocol under every interleaving.

use ::loom::{
    sync::{Arc, Condvar, Mutex, atomic::AtomicUsize},
    thread,
};

use super::*;

struct Any;

impl Homed for Any {
    fn home(&self) -> Option<usize> {
        None
    }
}

/// A queue, a waker per worker, and the number of tasks left.
struct TestPool {
    queue: RunQueue<Any>,
    wakers: Vec<(Mutex<bool>, Condvar)>,
    runs: AtomicUsize,
    /// A barrier: the number of tasks that have started, and the number that releases them.
    inside: (Mutex<usize>, Condvar),
    meet: usize,
}

impl TestPool {
    fn meet(&self) {
        let (inside, changed) = &self.inside;
        let mut inside = inside.lock().unwrap();
        *inside += 1;
        changed.notify_all();
        while *inside < self.meet {
            inside = changed.wait(inside).unwrap();
        }
    }

    fn wake_all(&self, wake: &mut Vec<usize>) {
        for worker in wake.drain(..) {
            *self.wakers[worker].0.lock().unwrap() = true;
            self.wakers[worker].1.notify_one();
        }
    }

    fn wait(&self, worker: usize) {
        let (woken, changed) = &self.wakers[worker];
        let mut woken = woken.lock().unwrap();
        while !*woken {
            woken = changed.wait(woken).unwrap();
        }
        *woken = false;
    }

    fn work(&self, mut handle: WorkerHandle<Any>) {
        let mut wake = Vec::new();
        loop {
            let next = self.queue.next(&mut handle, || unreachable!("nothing is parked"), &mut wake);
            self.wake_all(&mut wake);
            match next {
                Next::Run(Any) => {
                    self.meet();
                    // The last task closes the queue. A worker that sleeps forever before that is a deadlock, which
                    // loom reports.
                    if self.runs.fetch_sub(1, Relaxed) == 1 {
                        self.queue.close(&mut wake);
                        self.wake_all(&mut wake);
                    }
                }
                Next::Sleep(_) => self.wait(handle.index()),
                Next::End => return,
            }
        }
    }
}

/// Each task blocks until `meet` tasks have started.
fn model(queue: fn() -> RunQueue<Any>, workers: usize, meet: usize, puts: &'static [usize]) {
    let mut builder = ::loom::model::Builder::new();
    builder.preemption_bound = Some(3);
    builder.check(move || {
        let pool = Arc::new(TestPool {
            queue: queue(),
            wakers: (0..workers).map(|_| (Mutex::new(false), Condvar::new())).collect(),
            runs: AtomicUsize::new(puts.iter().sum()),
            inside: (Mutex::new(0), Condvar::new()),
            meet,
        });
        let mut wake = Vec::new();
        let handles = pool.queue.resize(NonZeroUsize::MIN.saturating_add(workers - 1), &mut wake);
        let threads: Vec<_> = handles
            .into_iter()
            .map(|handle| {
                let pool = Arc::clone(&pool);
                thread::spawn(move || pool.work(handle))
            })
            .collect();
        for &count in puts {
            pool.queue.put(&mut (0..count).map(|_| Any).collect(), &mut wake);
            pool.wake_all(&mut wake);
        }
        threads.into_iter().for_each(|thread| thread.join().unwrap());
    });
}

#[test]
fn no_wake_up_is_lost() {
    model(RunQueue::default, 2, 1, &[1, 1]);
}

#[test]
fn tasks_queued_behind_a_blocked_worker_are_stolen() {
    model(RunQueue::default, 2, 2, &[2]);
}

#[test]
fn tasks_added_while_a_worker_is_blocked_run_on_the_other() {
    model(RunQueue::default, 2, 2, &[1, 1]);
}

#[test]
fn an_unbatched_queue_loses_no_wake_up() {
    model(RunQueue::unbatched, 2, 1, &[1, 1]);
}

#[test]
fn an_unbatched_queue_wakes_a_second_worker_while_the_first_is_blocked() {
    model(RunQueue::unbatched, 2, 2, &[2]);
    model(RunQueue::unbatched, 2, 2, &[1, 1]);
}
