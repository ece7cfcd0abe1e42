//! Detects calls that block a current-thread runtime.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(10);

/// A task and a plain thread that each tick every 10 ms. The thread shows how long the machine's load alone
/// delays a tick.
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
                let before = Instant::now();
                tokio::time::sleep(TICK).await;
                longest = longest.max(before.elapsed());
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
