//! The periodic task that replaces failed clients, retries unusable routes, and frees what is idle.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use super::table::TopicTable;

/// The time between two runs, and the least time between two replacements of a client.
const INTERVAL: Duration = Duration::from_secs(1);
/// A route whose client cannot be opened is retried once in this many runs.
const RETRY_EVERY: u64 = 5;
/// Acknowledged offsets are kept for at least this long. That exceeds the time that a broker waits for a lagging
/// follower, during which acknowledged records are invisible to consumers.
const ACKED_RETENTION: Duration = Duration::from_secs(120);

/// Runs until the handle is dropped. `client_failed` starts a run early.
pub(crate) async fn maintain(client_failed: Arc<Notify>, topics: Weak<TopicTable>) {
    let mut rotated_at = Instant::now();
    for run in 1_u64.. {
        let _elapsed_or_notified = timeout(INTERVAL, client_failed.notified()).await;
        let Some(topics) = topics.upgrade() else { return };
        let shared = &topics.shared;
        shared.clients.close_idle(shared.config.options.idle_timeout);
        shared.clients.discard_recalled();
        let has_evicted = shared.clients.evict_failed();
        if rotated_at.elapsed() >= ACKED_RETENTION {
            rotated_at = Instant::now();
            topics.pipelines().iter().for_each(|pipeline| pipeline.acked.rotate());
        }
        for cutover in topics.cutovers() {
            if cutover.has_client_failed() || (run % RETRY_EVERY == 0 && cutover.needs_retry()) {
                shared.runtime.spawn(cutover.recover());
            } else if !cutover.pipeline.is_held() && cutover.connector.take_batch_limit_expiry() {
                shared.runtime.spawn(cutover.restore_batch_size());
            }
        }
        drop(topics);
        if has_evicted {
            sleep(INTERVAL).await;
        }
    }
}
