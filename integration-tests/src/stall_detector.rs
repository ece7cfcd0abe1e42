//! Detects calls that block a current-thread runtime.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

const TICK: Duration = Duration::from_millis(10);

/// A task and a plain thread that each tick every 10 ms. The thread shows how long a pause of the whole machine
/// delays a tick. The time for which the runtime's thread waits for a core does not count.
#[derive(Debug)]
pub struct StallDetector {
    task: tokio::task::JoinHandle<Duration>,
    thread: thread::JoinHandle<Duration>,
    stop: Arc<AtomicBool>,
}

impl StallDetector {
    /// Starts to watch the current runtime.
    pub fn start() -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stop_task = Arc::clone(&stop);
        let task = tokio::spawn(async move {
            let mut longest = Duration::ZERO;
            while !stop_task.load(Relaxed) {
                let waited_before = time_without_a_core();
                let before = Instant::now();
                tokio::time::sleep(TICK).await;
                let elapsed = before.elapsed();
                let waited = time_without_a_core().saturating_sub(waited_before);
                longest = longest.max(elapsed.saturating_sub(waited));
            }
            longest
        });
        let stop_thread = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            let mut longest = Duration::ZERO;
            while !stop_thread.load(Relaxed) {
                let before = Instant::now();
                thread::sleep(TICK);
                longest = longest.max(before.elapsed());
            }
            longest
        });
        Self { task, thread, stop }
    }

    /// Stops watching.
    ///
    /// # Panics
    /// If the task was delayed for much longer than the thread.
    pub async fn assert_never_blocked(self) {
        self.stop.store(true, Relaxed);
        let longest = self.task.await.expect("the task does not panic");
        let usual = self.thread.join().expect("the thread does not panic");
        assert!(
            longest < Duration::from_secs(1) + 10 * usual,
            "the runtime was blocked for {longest:?}; other threads wait up to {usual:?}"
        );
    }
}

/// Returns how long this thread has been ready to run without running. Only Linux reports that.
///
/// A thread that mostly sleeps is scheduled at once, so it does not show the delay of one that has work to do.
fn time_without_a_core() -> Duration {
    let statistics = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    Duration::from_nanos(statistics.split_whitespace().nth(1).and_then(|it| it.parse().ok()).unwrap_or(0))
}
