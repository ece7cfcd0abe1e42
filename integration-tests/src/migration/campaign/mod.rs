//! The fault campaigns that run `zmsctl serve`. `docs/design/testing.md` describes them.
//!
//! A campaign blocks, and needs a tokio runtime for its registry client, so call it through `spawn_blocking`. It panics
//! on a violation. The servers then keep their logs.

mod all;
mod audit;
mod checker;
mod controller;
mod dead_letters;
mod failover;
mod faults;
mod operator;
mod outage;
mod plan;
mod protection;
mod serve;
mod site;
mod timeline;
mod usage;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use crate::wait::retry;

pub use all::all;
pub use controller::controller;
pub use failover::failover;
pub use outage::outage;
pub use site::Programs;

/// The timeout of a wait that includes a restart of brokers or the end of a migration, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(360);
const POLL: Duration = Duration::from_millis(100);

/// Ends the campaign. The caller prints the reason, so this skips the panic hook.
fn fail(reason: String) -> ! {
    std::panic::resume_unwind(Box::new(reason))
}

/// Polls `attempt` until it succeeds, and fails the campaign with its last error after `limit`.
fn until<T>(limit: Duration, attempt: impl FnMut() -> Result<T, String>) -> T {
    try_until(limit, attempt).unwrap_or_else(|reason| fail(reason))
}

/// Like [`until`], but returns the error.
fn try_until<T>(limit: Duration, attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    retry(limit, POLL, attempt).map_err(|reason| format!("after {limit:?}, {reason}"))
}

/// Returns `Ok` if `holds`, else the reason.
fn ensure(holds: bool, reason: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(reason()) }
}

/// Joins a thread, and passes its failure on.
fn join<T>(thread: thread::ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Sets a flag if its thread fails, so that the other threads stop.
struct SetOnPanic<'a>(&'a AtomicBool);

impl Drop for SetOnPanic<'_> {
    fn drop(&mut self) {
        self.0.fetch_or(thread::panicking(), Relaxed);
    }
}
