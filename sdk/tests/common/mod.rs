//! What tests of the handle share.

#![allow(dead_code, reason = "each test target uses a part of it")]

use std::{
    future::Future,
    io, mem,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use tracing::Level;
use zms_sdk::testing::Sandbox;

/// Longer than anything takes that comes at all.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.unwrap_or_else(|_| panic!("it never happened: {what}"))
}

pub(crate) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    within(what, async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    })
    .await;
}

/// Clusters `a` and `b`, and topics of so many partitions on them.
pub(crate) async fn sandbox(partitions: i32, topics: &[(&str, &str)]) -> Sandbox {
    let sandbox = Sandbox::start(["a", "b"]).await.unwrap();
    for (topic, cluster) in topics {
        sandbox.topic(topic, partitions, cluster).await.unwrap();
    }
    sandbox
}

/// What was logged.
#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    /// Of this process from now on; the same for all who ask, at the level of the first.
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

    /// All of it since the last time.
    pub(crate) fn take(&self) -> String {
        String::from_utf8(mem::take(&mut *self.0.lock().unwrap())).unwrap()
    }

    /// How many lines have this in them.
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
