//! Helpers shared by the SDK's test binaries.

#![allow(dead_code, reason = "each test target uses a part of it")]

use std::{
    future::Future,
    io, mem,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use tracing::Level;
use zms_sdk::testing::Sandbox;

/// Only a failing test reaches this timeout.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.unwrap_or_else(|_| panic!("timed out: {what}"))
}

pub(crate) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    within(what, async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    })
    .await;
}

/// Starts clusters `a` and `b`, and creates the topics, each on its cluster.
pub(crate) async fn sandbox(partitions: i32, topics: &[(&str, &str)]) -> Sandbox {
    let sandbox = Sandbox::start(["a", "b"]).await.unwrap();
    for (topic, cluster) in topics {
        sandbox.topic(topic, partitions, cluster).await.unwrap();
    }
    sandbox
}

/// The captured log.
#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    /// Captures this process's log. All callers share it, at the level of the first.
    pub(crate) fn at(level: Level) -> &'static Self {
        static LOG: OnceLock<Log> = OnceLock::new();
        LOG.get_or_init(|| {
            let log = Self::default();
            let writer = log.clone();
            let lines = tracing_subscriber::fmt().with_max_level(level).with_ansi(false);
            lines.with_writer(move || writer.clone()).init();
            log
        })
    }

    /// Returns the log since the last call.
    pub(crate) fn take(&self) -> String {
        String::from_utf8(mem::take(&mut *self.0.lock().unwrap())).unwrap()
    }

    /// Returns the number of lines that contain `with`.
    pub(crate) fn lines(&self, with: &str) -> usize {
        let log = String::from_utf8(self.0.lock().unwrap().clone()).unwrap();
        log.lines().filter(|line| line.contains(with)).count()
    }
}

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Detects calls that block a current-thread runtime.
///
/// A task and a plain thread each tick every 10 ms. The thread shows how long the machine's load alone delays a tick.
pub(crate) struct StallDetector {
    task: tokio::task::JoinHandle<Duration>,
    thread: thread::JoinHandle<Duration>,
    stop: Arc<AtomicBool>,
}

impl StallDetector {
    pub(crate) fn start() -> Self {
        const TICK: Duration = Duration::from_millis(10);
        let stop = Arc::new(AtomicBool::new(false));
        let (stop_task, stop_thread) = (Arc::clone(&stop), Arc::clone(&stop));
        let task = tokio::spawn(async move {
            let mut longest = Duration::ZERO;
            while !stop_task.load(Relaxed) {
                let before = Instant::now();
                tokio::time::sleep(TICK).await;
                longest = longest.max(before.elapsed());
            }
            longest
        });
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

    pub(crate) async fn assert_never_blocked(self) {
        self.stop.store(true, Relaxed);
        let (longest, usual) = (self.task.await.unwrap(), self.thread.join().unwrap());
        assert!(
            longest < Duration::from_secs(1) + 10 * usual,
            "the runtime was blocked for {longest:?}; other threads wait up to {usual:?}"
        );
    }
}
