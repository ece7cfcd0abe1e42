//! Captures the log of all tests in this binary at trace level.

use std::{
    io::{self, Write},
    sync::{Mutex, Once},
};

use tracing_subscriber::filter::LevelFilter;

static LOGGED: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Capture;

impl Write for Capture {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOGGED.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts the capture. Call it first in each test.
pub(crate) fn capture() {
    static BEGIN: Once = Once::new();
    BEGIN.call_once(|| {
        tracing_subscriber::fmt().with_max_level(LevelFilter::TRACE).with_writer(|| Capture).init();
    });
}

/// Returns the log so far.
pub(crate) fn text() -> String {
    String::from_utf8_lossy(&LOGGED.lock().unwrap()).into_owned()
}

/// Asserts that `shown` contains none of `secrets`, and prints only an excerpt if it does.
pub(crate) fn assert_without(shown: &str, secrets: &[&str]) {
    if let Some(at) = secrets.iter().find_map(|secret| shown.find(secret)) {
        let before = shown[..at].chars().count().saturating_sub(300);
        let around: String = shown.chars().skip(before).take(400).collect();
        panic!("a secret is shown: {around}");
    }
}
