//! Captures the log of all tests in this binary at trace level.

use tracing_subscriber::filter::LevelFilter;
use zms_integration_tests::captured_log::Log;

/// Starts the capture. Call it first in each test.
pub(crate) fn capture() {
    Log::at(LevelFilter::TRACE);
}

/// Returns the log so far.
pub(crate) fn text() -> String {
    Log::at(LevelFilter::TRACE).text()
}

/// Asserts that `shown` contains none of `secrets`, and prints only an excerpt if it does.
pub(crate) fn assert_without(shown: &str, secrets: &[&str]) {
    if let Some(at) = secrets.iter().find_map(|secret| shown.find(secret)) {
        let before = shown[..at].chars().count().saturating_sub(300);
        let around: String = shown.chars().skip(before).take(400).collect();
        panic!("a secret is shown: {around}");
    }
}
