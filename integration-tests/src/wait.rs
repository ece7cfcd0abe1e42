//! Polls a condition until it holds.

use std::time::{Duration, Instant};

/// The timeout of every wait. It is generous because test machines are busy.
pub const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(10);

/// Blocks until `condition` returns `true`.
///
/// # Panics
/// After [`TIMEOUT`], with `what` in the message.
#[track_caller]
pub fn await_that(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "not within {TIMEOUT:?}: {what}");
        std::thread::sleep(POLL);
    }
}

/// Waits until `condition` returns `true`, without blocking the runtime.
///
/// # Panics
/// After [`TIMEOUT`], with `what` in the message.
pub async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "not within {TIMEOUT:?}: {what}");
        tokio::time::sleep(POLL).await;
    }
}
