//! Runs the poll loops of all subscriptions in the process on a few threads.
//!
//! A poll loop is a *task*: a future that awaits only its [`Sleeper`]. It sleeps when it has nothing to do, and a
//! [`Wakeup`] or its deadline makes it run again, on any of the poll threads.
//!
//! Unlike a task of an async runtime, it may block, as it does in a rebalance, and it need not sleep while it has work.
//! The scheduler then starts other threads for the remaining tasks; see [`state`].

mod state;
mod task;
#[cfg(test)]
mod tests;
mod threads;

use std::{
    io,
    num::NonZeroUsize,
    sync::{Arc, LazyLock},
    thread,
    time::{Duration, Instant},
};

pub(crate) use self::task::{Sleeper, Wakeup};
use self::threads::Scheduler;

/// The interval at which idle tasks run. The Kafka engine must be polled more often than every 400 ms to rule out that a
/// topic was recreated; after a longer gap it asks the broker before it delivers the next record.
const TICK: Duration = Duration::from_millis(250);

static SCHEDULER: LazyLock<Arc<Scheduler>> = LazyLock::new(|| {
    // A task that has much to do keeps its thread and does not count, so a few threads are enough on any machine.
    let parallelism = thread::available_parallelism().map_or(1, NonZeroUsize::get).clamp(2, 4);
    Arc::new(Scheduler::new(parallelism))
});

/// Starts a task that `wakeup` wakes. If it panics, its variables are dropped while the thread unwinds, and other tasks
/// continue.
pub(crate) fn spawn<F>(wakeup: &Wakeup, task: impl FnOnce(Sleeper) -> F) -> io::Result<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    SCHEDULER.spawn(wakeup, task)
}

/// Returns the next deadline of an idle task. All tasks get the same one, so that a thread wakes up once for all of them.
pub(crate) fn next_tick(now: Instant) -> Instant {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    let ticks = now.saturating_duration_since(*ORIGIN).as_millis() / TICK.as_millis() + 1;
    u64::try_from(ticks * TICK.as_millis())
        .map_or(now + TICK, |millis| *ORIGIN + Duration::from_millis(millis))
}
