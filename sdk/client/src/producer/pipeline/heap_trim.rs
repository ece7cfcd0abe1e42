//! Keeps resident memory near the size of the buffer while a failover resends a large backlog.
//!
//! glibc keeps freed memory in the arena of the thread that allocated it. The recalled records, the sends that
//! are held behind them and the new client's copies come from different threads, so that each of three arenas
//! would grow to nearly the size of the buffer.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::shared::ProducerShared;
use crate::{producer::buffer::RECORD_OVERHEAD, util::heap};

const ARENAS: usize = 3;
/// The least pause between two trims. It lasts at least as long as the trim before it.
const INTERVAL: Duration = Duration::from_millis(10);
/// A release waits for a trim whenever it has sent this part of the buffer.
const STEP_DIVISOR: usize = 32;

#[derive(Default)]
pub(super) struct HeapTrim {
    /// While the task runs, the number of completed sends at which the backlog has left the buffer.
    end: Mutex<Option<u64>>,
    /// The bytes that all topics have released since one of them last waited for a trim.
    released: AtomicUsize,
}

/// Trims the heap until `recalled` records and the sends behind them have completed. Leaves it alone while the
/// backlog is too small to matter.
pub(crate) fn trim_heap_during_resend(shared: &Arc<ProducerShared>, recalled: usize) {
    let backlog = recalled + shared.pool.usage().0.total / RECORD_OVERHEAD * ARENAS;
    if shared.heap_trim.end.lock().replace(completed(shared) + backlog as u64).is_none() {
        shared.runtime.spawn(keep_trimming(Arc::downgrade(shared)));
    }
}

/// Counts `bytes` of released records, and waits for a trim after each step of a large resend.
///
/// A resent record frees its old copy and that charge at once. Between two trims of the timer, the release
/// and new sends could therefore allocate any part of the buffer a second time.
pub(super) async fn pace_release(shared: &ProducerShared, bytes: usize) {
    let HeapTrim { end, released } = &shared.heap_trim;
    if end.lock().is_none() || !has_large_backlog(shared) {
        return;
    }
    if released.fetch_add(bytes, Ordering::Relaxed) + bytes >= shared.config.options.buffer / STEP_DIVISOR {
        released.store(0, Ordering::Relaxed);
        let _trimmed_or_cancelled = tokio::task::spawn_blocking(heap::trim).await;
    }
}

async fn keep_trimming(shared: Weak<ProducerShared>) {
    let mut trimmed_at = None;
    while let Some(shared) = shared.upgrade() {
        let began = Instant::now();
        let is_large = has_large_backlog(&shared);
        let held = shared.counters.held_now.load(Ordering::Relaxed);
        let completed = completed(&shared);
        let is_over = |end: &mut u64| held == 0 && (!is_large || completed >= *end);
        if shared.heap_trim.end.lock().take_if(is_over).is_some() {
            if trimmed_at.is_some() {
                shared.runtime.spawn_blocking(heap::trim);
            }
            return;
        }
        drop(shared);
        if is_large && trimmed_at.replace((held, completed)) != Some((held, completed)) {
            let _trimmed_or_cancelled = tokio::task::spawn_blocking(heap::trim).await;
        }
        sleep(INTERVAL.max(began.elapsed())).await;
    }
}

fn has_large_backlog(shared: &ProducerShared) -> bool {
    let usage = shared.pool.usage().0;
    usage.total.saturating_sub(usage.free) > usage.total / ARENAS
}

fn completed(shared: &ProducerShared) -> u64 {
    let counters = &shared.counters;
    counters.delivered.value() + counters.not_sent.value() + counters.unknown.value()
}
