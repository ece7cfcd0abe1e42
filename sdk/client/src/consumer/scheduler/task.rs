//! A task of the scheduler, and the handles with which it sleeps and is woken.

use std::{
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Context, Poll, Wake, Waker},
    time::Instant,
};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::threads::Scheduler;
use crate::util::panic::panic_message;

/// The order of sleeping tasks: by deadline, then by address.
pub(super) type SleepKey = (Instant, usize);

/// The part of a task that other threads can reach while it runs.
pub(super) struct Task {
    scheduler: Arc<Scheduler>,
    /// Set by a wake-up, and cleared when a sleep ends. A wake-up while the task runs therefore ends its next sleep.
    is_woken: AtomicBool,
    /// The deadline of the current or the last sleep.
    deadline: Mutex<Instant>,
}

impl Task {
    pub(super) fn is_woken(&self) -> bool {
        self.is_woken.load(SeqCst)
    }

    pub(super) fn sleep_key(&self) -> SleepKey {
        (*self.deadline.lock(), std::ptr::from_ref(self).addr())
    }

    fn wake(&self) {
        if !self.is_woken.swap(true, SeqCst) {
            self.scheduler.wake(self);
        }
    }
}

/// A task with its future. The scheduler holds it while it sleeps or is ready, and a thread while it runs.
pub(super) struct Runnable {
    pub(super) task: Arc<Task>,
    future: BoxFuture<'static, ()>,
}

impl Runnable {
    pub(super) fn new<F>(scheduler: Arc<Scheduler>, wakeup: &Wakeup, body: impl FnOnce(Sleeper) -> F) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let task = Arc::new(Task {
            scheduler,
            is_woken: AtomicBool::new(false),
            deadline: Mutex::new(Instant::now()),
        });
        wakeup.add(&task);
        Self { future: Box::pin(body(Sleeper(Arc::clone(&task)))), task }
    }

    /// Runs the task until it sleeps. Returns `None` if it has ended or panicked.
    pub(super) fn run(mut self) -> Option<Self> {
        let run = move || {
            let is_pending = self.future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending();
            is_pending.then_some(self)
        };
        // The panic hook has printed the message.
        catch_unwind(AssertUnwindSafe(run)).map_err(panic_message).ok()?
    }
}

/// The only thing that a task may await.
pub(crate) struct Sleeper(Arc<Task>);

impl Sleeper {
    /// Releases the thread until the task is woken or `deadline` has passed. If either has happened already, the task keeps
    /// its thread.
    pub(crate) async fn sleep_until(&self, deadline: Instant) {
        poll_fn(|_| {
            if self.0.is_woken.swap(false, SeqCst) || Instant::now() >= deadline {
                return Poll::Ready(());
            }
            *self.0.deadline.lock() = deadline;
            Poll::Pending
        })
        .await;
    }
}

/// Wakes the tasks of one topic of a subscription: that of its primary client and, in a migration, that of the secondary.
///
/// They share it, so that a client can move from one task to the other with its wakers.
#[derive(Default)]
pub(crate) struct Wakeup {
    tasks: Mutex<Vec<Weak<Task>>>,
}

impl Wakeup {
    /// Makes every task run again. It takes only short locks and starts no thread, so librdkafka's callbacks may call it.
    pub(crate) fn notify(&self) {
        self.tasks.lock().iter().filter_map(Weak::upgrade).for_each(|task| task.wake());
    }

    pub(crate) fn waker(self: &Arc<Self>) -> Waker {
        Waker::from(Arc::clone(self))
    }

    fn add(&self, task: &Arc<Task>) {
        let mut tasks = self.tasks.lock();
        tasks.retain(|task| task.strong_count() > 0);
        tasks.push(Arc::downgrade(task));
    }
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.notify();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.notify();
    }
}
