//! Each test has its own scheduler. Tasks sleep for longer than a test waits, so only a wake-up can make them run.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use crossbeam_channel::bounded;

use super::*;
use crate::util::wait::await_that;

const TIMEOUT: Duration = Duration::from_secs(60);
const PARALLELISM: usize = 2;

fn scheduler() -> Arc<Scheduler> {
    Arc::new(Scheduler::new(PARALLELISM))
}

/// A task that calls a function whenever it is woken. It ends when this value is dropped.
struct Repeating {
    wakeup: Wakeup,
    is_stopped: Arc<AtomicBool>,
}

impl Repeating {
    fn start(scheduler: &Arc<Scheduler>, mut step: impl FnMut() + Send + 'static) -> Self {
        let (wakeup, is_stopped) = (Wakeup::default(), Arc::new(AtomicBool::new(false)));
        let flag = Arc::clone(&is_stopped);
        let body = |sleeper: Sleeper| async move {
            while !flag.load(SeqCst) {
                step();
                sleeper.sleep_until(Instant::now() + TIMEOUT * 10).await;
            }
        };
        scheduler.spawn(&wakeup, body).unwrap();
        Self { wakeup, is_stopped }
    }

    fn counting(scheduler: &Arc<Scheduler>, count: &Arc<AtomicUsize>) -> Self {
        let count = Arc::clone(count);
        Self::start(scheduler, move || {
            count.fetch_add(1, SeqCst);
        })
    }
}

impl Drop for Repeating {
    fn drop(&mut self) {
        self.is_stopped.store(true, SeqCst);
        self.wakeup.notify();
    }
}

#[test]
fn sleeping_tasks_share_threads_that_end_with_the_last_task() {
    let (scheduler, steps) = (scheduler(), Arc::default());
    for round in 1..=2 {
        let tasks: Vec<_> = (0..400).map(|_| Repeating::counting(&scheduler, &steps)).collect();
        await_that("every task has run", || steps.load(SeqCst) == round * 400);
        await_that("few threads remain", || scheduler.threads() <= PARALLELISM + 1);
        drop(tasks);
        await_that("all threads have ended", || scheduler.threads() == 0);
    }
}

#[test]
fn no_wake_up_is_lost() {
    let scheduler = scheduler();
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let ((requests, received), (respond, responses)) = (bounded(1), bounded(1));
                let task = Repeating::start(&scheduler, move || {
                    if let Ok(request) = received.try_recv() {
                        respond.send(request).unwrap();
                    }
                });
                for request in 0..2000 {
                    requests.send(request).unwrap();
                    task.wakeup.notify();
                    assert_eq!(responses.recv_timeout(TIMEOUT), Ok(request));
                }
            });
        }
    });
}

#[test]
fn a_sleep_ends_at_its_deadline_although_another_is_longer() {
    let (scheduler, steps) = (scheduler(), Arc::default());
    let _long = Repeating::counting(&scheduler, &steps);
    await_that("the first task has run", || steps.load(SeqCst) == 1);
    let (sender, ended) = bounded(1);
    let deadline = Instant::now() + Duration::from_millis(20);
    let body = |sleeper: Sleeper| async move {
        sleeper.sleep_until(deadline).await;
        sender.send(Instant::now()).unwrap();
    };
    scheduler.spawn(&Wakeup::default(), body).unwrap();
    assert!(ended.recv_timeout(TIMEOUT).unwrap() >= deadline);
    assert_eq!(steps.load(SeqCst), 1);
}

#[test]
fn blocked_tasks_do_not_stop_another_and_their_threads_end_afterwards() {
    let (scheduler, steps) = (scheduler(), Arc::default());
    let (release, released) = bounded::<()>(0);
    let block = |_| {
        let released = released.clone();
        Repeating::start(&scheduler, move || assert!(released.recv().is_err()))
    };
    let _blocked: Vec<_> = (0..50).map(block).collect();
    let other = Repeating::counting(&scheduler, &steps);
    for step in 1..=3 {
        await_that("the other task runs", || steps.load(SeqCst) == step);
        other.wakeup.notify();
    }
    assert!(scheduler.threads() > 50);
    drop(release);
    await_that("surplus threads have ended although a task keeps running", || {
        other.wakeup.notify();
        scheduler.threads() <= PARALLELISM + 1
    });
}

#[test]
fn tasks_that_never_sleep_keep_their_threads_and_starve_no_other() {
    let (scheduler, steps) = (scheduler(), Arc::<AtomicUsize>::default());
    let (sender, ended) = bounded(PARALLELISM);
    for _ in 0..PARALLELISM {
        let (steps, sender) = (Arc::clone(&steps), sender.clone());
        let body = |sleeper: Sleeper| async move {
            let first = thread::current().id();
            while steps.load(SeqCst) == 0 {
                sleeper.sleep_until(Instant::now()).await;
            }
            sender.send(thread::current().id() == first).unwrap();
        };
        scheduler.spawn(&Wakeup::default(), body).unwrap();
    }
    let _other = Repeating::counting(&scheduler, &steps);
    (0..PARALLELISM).for_each(|_| assert_eq!(ended.recv_timeout(TIMEOUT), Ok(true)));
}

#[test]
fn a_panic_unwinds_its_own_task_only() {
    struct Guard(crossbeam_channel::Sender<bool>);
    impl Drop for Guard {
        fn drop(&mut self) {
            self.0.send(thread::panicking()).unwrap();
        }
    }

    let (scheduler, steps) = (scheduler(), Arc::default());
    let other = Repeating::counting(&scheduler, &steps);
    await_that("the other task has run", || steps.load(SeqCst) == 1);
    let (sender, dropped) = bounded(1);
    let body = |sleeper: Sleeper| async move {
        let _guard = Guard(sender);
        sleeper.sleep_until(Instant::now() + Duration::from_millis(1)).await;
        panic!("injected by the test");
    };
    scheduler.spawn(&Wakeup::default(), body).unwrap();
    assert_eq!(dropped.recv_timeout(TIMEOUT), Ok(true));
    other.wakeup.notify();
    await_that("the other task runs again", || steps.load(SeqCst) == 2);
    drop(other);
    await_that("all threads have ended", || scheduler.threads() == 0);
}

#[test]
fn idle_tasks_get_the_same_tick() {
    let tick = next_tick(Instant::now());
    assert_eq!(next_tick(tick), tick + TICK);
    assert_eq!(next_tick(tick + TICK / 2), tick + TICK);
}
