//! The poll threads, and the timer thread that ends sleeps and starts poll threads. All of them end with the last task.

use std::{
    io,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tracing::warn;
use zms_core::text::escaped;

use super::{
    state::State,
    task::{Runnable, Sleeper, Task, Wakeup},
};
use crate::util::{log_throttle::LogThrottle, thread::spawn_detached};

/// How long a poll thread waits for a task before it ends. Longer than a tick, so that idle tasks keep theirs.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// How often the timer thread looks for occupied threads while tasks wait for one.
const BACKLOG_CHECK: Duration = Duration::from_millis(2);
const SPAWN_BACKOFF: Duration = Duration::from_millis(50);

pub(super) struct Scheduler {
    parallelism: usize,
    // Never held while a task runs or is dropped, because both wake tasks.
    state: Mutex<State>,
    timer_changed: Condvar,
    spawn_failure_log: LogThrottle,
}

impl Scheduler {
    pub(super) fn new(parallelism: usize) -> Self {
        Self {
            parallelism,
            state: Mutex::default(),
            timer_changed: Condvar::new(),
            spawn_failure_log: LogThrottle::default(),
        }
    }

    pub(super) fn spawn<F>(
        self: &Arc<Self>,
        wakeup: &Wakeup,
        body: impl FnOnce(Sleeper) -> F,
    ) -> io::Result<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        // Declared before the lock, so that it is dropped after it if no thread can be started.
        let runnable = Runnable::new(Arc::clone(self), wakeup, body);
        let mut state = self.state.lock();
        if state.timer_due.is_none() {
            self.start_thread("zms-poll-timer", Self::run_timer)?;
            state.timer_due = Some(Instant::now());
        }
        state.tasks += 1;
        self.make_ready(&mut state, runnable);
        Ok(())
    }

    /// Ends the task's sleep. A task that is running finds the wake-up itself.
    pub(super) fn wake(&self, task: &Task) {
        let mut state = self.state.lock();
        if let Some(runnable) = state.sleeping.remove(&task.sleep_key()) {
            self.make_ready(&mut state, runnable);
        }
    }

    /// The number of threads, including the timer thread.
    #[cfg(test)]
    pub(super) fn threads(&self) -> usize {
        let state = self.state.lock();
        state.running.len() + state.idle.len() + state.starting + usize::from(state.timer_due.is_some())
    }

    fn make_ready(&self, state: &mut State, runnable: Runnable) {
        let now = Instant::now();
        state.ready.push_back((runnable, now));
        if state.wake_threads(self.parallelism, now) > 0 {
            self.wake_timer_by(state, now);
        } else if state.has_backlog() {
            self.wake_timer_by(state, now + BACKLOG_CHECK);
        }
    }

    fn wake_timer_by(&self, state: &mut State, deadline: Instant) {
        if state.timer_due.is_some_and(|due| deadline < due) {
            state.timer_due = Some(deadline);
            self.timer_changed.notify_one();
        }
    }

    fn start_thread(self: &Arc<Self>, name: &str, run: fn(&Arc<Self>)) -> io::Result<()> {
        let scheduler = Arc::clone(self);
        spawn_detached(name, move || run(&scheduler)).map(drop)
    }

    fn run_timer(self: &Arc<Self>) {
        let mut state = self.state.lock();
        while state.tasks > 0 {
            let now = Instant::now();
            let mut due = state.expire(now).unwrap_or(now + KEEP_ALIVE);
            let missing = state.wake_threads(self.parallelism, now);
            if missing > 0 {
                state.starting += missing;
                let failed = MutexGuard::unlocked(&mut state, || self.start_poll_threads(missing));
                state.starting -= failed;
                continue;
            }
            if state.has_backlog() {
                due = due.min(now + BACKLOG_CHECK);
            }
            state.timer_due = Some(due);
            self.timer_changed.wait_until(&mut state, due);
        }
        state.timer_due = None;
    }

    /// Returns the number of threads that could not be started.
    fn start_poll_threads(self: &Arc<Self>, count: usize) -> usize {
        for started in 0..count {
            let Err(error) = self.start_thread("zms-poll", Self::run_tasks) else { continue };
            if let Some(not_logged) = self.spawn_failure_log.pass() {
                warn!(error = %escaped(&error), not_logged,
                    "cannot start another poll thread; subscriptions may delay each other");
            }
            thread::sleep(SPAWN_BACKOFF);
            return count - started;
        }
        0
    }

    fn run_tasks(self: &Arc<Self>) {
        let signal = Arc::new(Condvar::new());
        let mut state = self.state.lock();
        loop {
            state.starting -= 1;
            while let Some((runnable, _)) = state.ready.pop_front() {
                let slot = state.running.insert(Instant::now());
                let runnable = MutexGuard::unlocked(&mut state, || runnable.run());
                state.running.remove(slot);
                self.put_back(&mut state, runnable);
            }
            if state.tasks == 0 {
                return;
            }
            state.idle.push(Arc::clone(&signal));
            signal.wait_for(&mut state, KEEP_ALIVE);
            // `State::wake_idle` removes a thread from the list when it wakes it, and counts it as starting.
            if let Some(index) = state.idle.iter().position(|idle| Arc::ptr_eq(idle, &signal)) {
                state.idle.remove(index);
                return;
            }
        }
    }

    /// Stores a task that has run. `None` means that it has ended.
    fn put_back(&self, state: &mut State, runnable: Option<Runnable>) {
        match runnable {
            // The wake-up came after the task's own check, and did not find it among the sleeping ones. This thread is about
            // to take a task, so no other is needed.
            Some(runnable) if runnable.task.is_woken() => state.ready.push_back((runnable, Instant::now())),
            Some(runnable) => {
                let key = runnable.task.sleep_key();
                state.sleeping.insert(key, runnable);
                self.wake_timer_by(state, key.0);
            }
            None => {
                state.tasks -= 1;
                if state.tasks == 0 {
                    state.wake_idle(usize::MAX);
                    self.timer_changed.notify_one();
                }
            }
        }
    }
}
