//! Waits for a condition, and fails the test if it does not come true in time.
//!
//! The async functions use tokio's clock, so they also work while it is paused. `what` describes the
//! condition and appears in the failure message.

use std::future::ready;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use tokio::sync::Mutex;

/// The timeout of every wait. It is generous because test machines are busy.
pub const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(5);
/// A blocking wait also pauses for as long as its probe took, up to this limit. A probe that starts a program
/// would otherwise occupy a core.
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// Waits until `condition` returns `true`.
///
/// # Panics
/// After [`TIMEOUT`].
pub async fn eventually(what: &str, condition: impl FnMut() -> bool) {
    eventually_within(TIMEOUT, what, condition).await;
}

/// Like [`eventually`], for something that takes longer than [`TIMEOUT`].
///
/// # Panics
/// After `limit`.
pub async fn eventually_within(limit: Duration, what: &str, mut condition: impl FnMut() -> bool) {
    eventually_some_within(limit, what, move || ready(condition().then_some(()))).await;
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
pub async fn eventually_some<T>(what: &str, probe: impl AsyncFnMut() -> Option<T>) -> T {
    // The lock lets the future of each call borrow `probe`.
    let probe = &Mutex::new(probe);
    eventually_some_within(TIMEOUT, what, move || async move { (probe.lock().await)().await }).await
}

/// Like [`eventually_some`], with another limit. Use it also in a future that must be `Send`, which the
/// compiler cannot prove for the call of an async closure.
///
/// # Panics
/// After `limit`.
pub async fn eventually_some_within<T, F: Future<Output = Option<T>>>(
    limit: Duration,
    what: &str,
    mut probe: impl FnMut() -> F,
) -> T {
    let polling = async move {
        loop {
            if let Some(found) = probe().await {
                return found;
            }
            tokio::time::sleep(POLL).await;
        }
    };
    within_limit(limit, what, polling).await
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
    within_limit(TIMEOUT, what, future).await
}

/// Like [`within`], for something that takes longer than [`TIMEOUT`].
///
/// # Panics
/// After `limit`.
pub async fn within_limit<T>(limit: Duration, what: &str, future: impl IntoFuture<Output = T>) -> T {
    let outcome = tokio::time::timeout(limit, future).await;
    outcome.unwrap_or_else(|_| panic!("not within {limit:?}: {what}"))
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
pub fn await_some<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let attempt = || {
        let began = Instant::now();
        probe().ok_or(()).inspect_err(|()| std::thread::sleep(began.elapsed().min(MAX_PAUSE)))
    };
    let Ok(found) = retry(TIMEOUT, POLL, attempt) else {
        panic!("not within {TIMEOUT:?}: {what}");
    };
    found
}

/// Blocks until `attempt` succeeds, and pauses for `interval` after each failure. It is for attempts that are
/// expensive, or whose last failure belongs in the failure message.
///
/// # Errors
/// Returns the last error after `limit`.
pub fn retry<T, E>(
    limit: Duration,
    interval: Duration,
    mut attempt: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let deadline = Instant::now() + limit;
    loop {
        let outcome = attempt();
        if outcome.is_ok() || Instant::now() >= deadline {
            return outcome;
        }
        std::thread::sleep(interval);
    }
}

/// Runs `future` for a synchronous test, on a runtime that lasts as long as the process.
///
/// # Panics
/// If it is called from async code.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().expect("a runtime starts"));
    RUNTIME.block_on(future)
}
