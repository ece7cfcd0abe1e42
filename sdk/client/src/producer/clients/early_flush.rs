//! Cuts a client's linger short while something waits for its delivery reports.
//!
//! Otherwise a send buffer full of lingering records would limit throughput to one buffer per linger interval. Short waits
//! do not shrink batches, because the first flush comes only after [`FLUSH_INTERVAL`].

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::{runtime::Handle, task::spawn_blocking, time::sleep};

use super::lease::CachedClient;
use crate::producer::options::LINGER;

/// The pause before each flush.
const FLUSH_INTERVAL: Duration = Duration::from_millis(10);
/// How long one flush lasts if the client still has records.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(20);

/// Counts the waiters on a client and tracks its flush task.
#[derive(Default)]
pub(super) struct FlushDemand {
    waiters: AtomicUsize,
    has_task: AtomicBool,
}

/// Keeps a client flushing until it is dropped.
pub(crate) struct FlushGuard(Arc<CachedClient>);

impl FlushGuard {
    pub(super) fn new(entry: Arc<CachedClient>, runtime: &Handle) -> Self {
        entry.flush.waiters.fetch_add(1, Ordering::SeqCst);
        if lingers_long(&entry) && !entry.flush.has_task.swap(true, Ordering::SeqCst) {
            runtime.spawn(flush_while_awaited(entry.clone()));
        }
        Self(entry)
    }
}

impl Drop for FlushGuard {
    fn drop(&mut self) {
        self.0.flush.waiters.fetch_sub(1, Ordering::SeqCst);
    }
}

/// A shorter linger has ended before the first flush. Flushing would then only keep librdkafka's threads spinning.
fn lingers_long(entry: &CachedClient) -> bool {
    let linger = entry.key.properties.iter().find(|(name, _)| name == LINGER);
    let millis = linger.and_then(|(_, value)| value.parse::<f64>().ok());
    millis.is_none_or(|millis| millis > FLUSH_INTERVAL.as_secs_f64() * 1000.0)
}

async fn flush_while_awaited(entry: Arc<CachedClient>) {
    let has_waiters = || entry.flush.waiters.load(Ordering::SeqCst) > 0;
    loop {
        sleep(FLUSH_INTERVAL).await;
        if !has_waiters() {
            entry.flush.has_task.store(false, Ordering::SeqCst);
            // A waiter that arrived just before that store has started no task, so this one must go on.
            if !has_waiters() || entry.flush.has_task.swap(true, Ordering::SeqCst) {
                return;
            }
        } else if let Some(client) = entry.client.get().cloned() {
            // A panic in one flush must not strand the waiters.
            drop(spawn_blocking(move || client.hurry(FLUSH_TIMEOUT)).await);
        }
    }
}
