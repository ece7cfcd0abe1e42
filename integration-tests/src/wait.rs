//! Waits for a condition, and fails the test if it does not come true in time.
//!
//! The async functions use tokio's clock, so they also work while it is paused. `what` describes the
//! condition and appears in the failure message.

use std::time::{Duration, Instant};

/// The timeout of every wait. It is generous because test machines are busy.
pub const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(5);

/// Waits until `condition` returns `true`.
///
/// # Panics
/// After [`TIMEOUT`].
pub async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    // This does not call `eventually_some`, because the compiler cannot prove that a future is `Send` if it
    // calls an `AsyncFnMut` that borrows.
    let polling = async move {
        while !condition() {
            tokio::time::sleep(POLL).await;
        }
    };
    within(what, polling).await;
}

/// Waits until an async `condition` returns `true`.
///
/// # Panics
/// After [`TIMEOUT`].
pub async fn eventually_async(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    eventually_some(what, async move || condition().await.then_some(())).await;
}

/// Waits until `probe` finds a value, and returns it.
///
/// # Panics
/// After [`TIMEOUT`], even if a call of `probe` is still running.
pub async fn eventually_some<T>(what: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    let polling = async move {
        loop {
            if let Some(found) = probe().await {
                return found;
            }
            tokio::time::sleep(POLL).await;
        }
    };
    within(what, polling).await
}

/// Waits until `remaining` is zero. The timeout restarts whenever it reaches a new minimum, because the time
/// that a backlog takes depends on the machine's load.
///
/// # Panics
/// If there is no progress within [`TIMEOUT`].
pub async fn eventually_drained(what: &str, mut remaining: impl FnMut() -> u64) {
    let mut least = remaining();
    while least > 0 {
        tokio::time::sleep(POLL).await;
        let before = least;
        eventually(what, || {
            least = least.min(remaining());
            least < before
        })
        .await;
    }
}

/// Waits for `future`, and returns its output.
///
/// # Panics
/// After [`TIMEOUT`].
pub async fn within<T>(what: &str, future: impl IntoFuture<Output = T>) -> T {
    let outcome = tokio::time::timeout(TIMEOUT, future).await;
    outcome.unwrap_or_else(|_| panic!("not within {TIMEOUT:?}: {what}"))
}

/// Blocks until `condition` returns `true`.
///
/// # Panics
/// After [`TIMEOUT`].
#[track_caller]
pub fn await_that(what: &str, mut condition: impl FnMut() -> bool) {
    await_some(what, || condition().then_some(()));
}

/// Blocks until `probe` finds a value, and returns it.
///
/// # Panics
/// After [`TIMEOUT`].
#[track_caller]
pub fn await_some<T>(what: &str, probe: impl FnMut() -> Option<T>) -> T {
    let Some(found) = poll_for(TIMEOUT, probe) else {
        panic!("not within {TIMEOUT:?}: {what}");
    };
    found
}

/// Blocks until `probe` finds a value, or returns `None` after `limit`. It is for callers that report a
/// timeout themselves, or whose limit is part of what they check.
pub fn poll_for<T>(limit: Duration, mut probe: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + limit;
    loop {
        let found = probe();
        if found.is_some() || Instant::now() >= deadline {
            return found;
        }
        std::thread::sleep(POLL);
    }
}
