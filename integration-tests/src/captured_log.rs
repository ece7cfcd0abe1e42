//! Captures the log of the test's process.

use std::sync::{Arc, OnceLock};
use std::{io, mem};

use parking_lot::Mutex;
use tracing_subscriber::filter::LevelFilter;

/// The captured log.
#[derive(Clone, Debug, Default)]
pub struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    /// Captures this process's log. All callers share it, at the level of the first.
    ///
    /// # Panics
    /// If the process already has another global subscriber.
    pub fn at(level: impl Into<LevelFilter>) -> &'static Self {
        static LOG: OnceLock<Log> = OnceLock::new();
        LOG.get_or_init(|| {
            let log = Self::default();
            let writer = log.clone();
            let lines = tracing_subscriber::fmt().with_max_level(level).with_ansi(false);
            lines.with_writer(move || writer.clone()).init();
            log
        })
    }

    /// Returns the log since the last call of [`take`](Self::take), and keeps it.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock()).into_owned()
    }

    /// Returns the log since the last call.
    pub fn take(&self) -> String {
        String::from_utf8_lossy(&mem::take(&mut *self.0.lock())).into_owned()
    }

    /// Returns the number of lines that contain `with`.
    pub fn lines(&self, with: &str) -> usize {
        self.text().lines().filter(|line| line.contains(with)).count()
    }
}

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
