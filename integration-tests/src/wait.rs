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

/// Waits until `remaining` is zero. The timeout restarts whenever it reaches a new minimum, because the time that a backlog
/// takes depends on the machine's load.
///
/// # Panics
/// If there is no progress within [`TIMEOUT`].
pub async fn eventually_drained(what: &str, mut remaining: impl FnMut() -> u64) {
    let mut least = remaining();
    while least > 0 {
        let before = least;
        eventually(what, || {
            least = least.min(remaining());
            least < before
        })
        .await;
        tokio::time::sleep(POLL).await;
    }
}
