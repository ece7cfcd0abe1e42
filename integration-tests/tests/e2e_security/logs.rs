//! Everything that is logged by all tests here, down to the last detail.

use std::{
    io::{self, Write},
    sync::{Mutex, Once},
};

use tracing_subscriber::filter::LevelFilter;

static LOGGED: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Keep;

impl Write for Keep {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOGGED.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Call it first.
pub(crate) fn keep() {
    static BEGIN: Once = Once::new();
    BEGIN.call_once(|| {
        tracing_subscriber::fmt().with_max_level(LevelFilter::TRACE).with_writer(|| Keep).init();
    });
}

/// What was logged so far.
pub(crate) fn text() -> String {
    String::from_utf8_lossy(&LOGGED.lock().unwrap()).into_owned()
}

/// Fails when one of `secrets` is in `shown`, which may be long.
pub(crate) fn assert_without(shown: &str, secrets: &[&str]) {
    if let Some(at) = secrets.iter().find_map(|secret| shown.find(secret)) {
        let before = shown[..at].chars().count().saturating_sub(300);
        let around: String = shown.chars().skip(before).take(400).collect();
        panic!("a secret is shown: {around}");
    }
}
