//! Waits for a condition in a unit test, and fails the test if it does not come true in time.
//!
//! The test must keep the condition true, because a passing state can fall between two polls.

use std::{
    panic::Location,
    thread,
    time::{Duration, Instant},
};

/// The limit of the async waits. Most tests pause tokio's clock, and some wait for timeouts of several minutes.
const ASYNC_LIMIT: Duration = Duration::from_secs(600);
/// The limit of the blocking wait. It is generous because test machines are busy.
const BLOCKING_LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(1);

/// Waits until `probe` finds a value, and returns it. `what` appears in the failure message.
///
/// # Panics
/// If the time runs out.
pub async fn eventually_some<T>(what: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    let polling = async {
        loop {
            if let Some(found) = probe().await {
                return found;
            }
            tokio::time::sleep(POLL).await;
        }
    };
    let outcome = tokio::time::timeout(ASYNC_LIMIT, polling).await;
    outcome.unwrap_or_else(|_| panic!("not within {ASYNC_LIMIT:?}: {what}"))
}

/// Waits until an async `condition` returns `true`.
pub async fn eventually_async(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    eventually_some(what, async || condition().await.then_some(())).await;
}

/// Waits until `condition` returns `true`.
pub async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    eventually_async(what, async || condition()).await;
}

/// Like [`eventually`], for a condition that needs no description. A failure names the caller's line.
#[track_caller]
pub fn until(condition: impl FnMut() -> bool) -> impl Future<Output = ()> {
    let what = format!("the condition at {}", Location::caller());
    async move { eventually(&what, condition).await }
}

/// Waits for `future`, and returns its output.
///
/// # Panics
/// If the time runs out.
pub async fn within<T>(limit: Duration, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(limit, future).await.unwrap_or_else(|_| panic!("not within {limit:?}"))
}

/// Blocks until `condition` returns `true`.
///
/// # Panics
/// If the time runs out.
#[track_caller]
pub fn await_that(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + BLOCKING_LIMIT;
    while !condition() {
        assert!(Instant::now() < deadline, "not within {BLOCKING_LIMIT:?}: {what}");
        thread::sleep(POLL);
    }
}
