//! Detects that a topic was deleted and created again, and switches it to another client.
//!
//! librdkafka keeps the leader epochs of the deleted topic and ignores metadata with lower ones, so it can send to the old
//! leader for ever. Only a client that has never seen the topic is free of that state. Other topics keep their client.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use tokio::{
    sync::Notify,
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};
use zms_core::metadata::name::TopicName;

use super::table::TopicTable;
use crate::producer::{cutover::Cutover, pipeline::ClientBinding};

/// The longest and the shortest pause between two scans of all topics.
const MAX_PAUSE: Duration = Duration::from_secs(1);
const MIN_PAUSE: Duration = Duration::from_millis(50);
/// A topic is checked after it has had messages in flight for this long without a break.
const BUSY: Duration = Duration::from_secs(1);
/// The least time between two checks of a busy topic, and after a check that failed.
const INTERVAL: Duration = Duration::from_secs(5);
/// Short, because checks run one at a time and a runtime that shuts down waits for the current one.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks topics until the handle is dropped. `metadata_fetched` fires when a client has learned a topic's metadata.
pub(crate) async fn detect_recreation(metadata_fetched: Arc<Notify>, topics: Weak<TopicTable>) {
    let mut last_checks: HashMap<TopicName, Instant> = HashMap::new();
    loop {
        let _elapsed_or_notified = timeout(MAX_PAUSE, metadata_fetched.notified()).await;
        let Some(cutovers) = topics.upgrade().map(|topics| topics.cutovers()) else { return };
        last_checks.retain(|_, at| at.elapsed() < INTERVAL);
        // An unreachable cluster costs one timeout per scan, not one per topic.
        let mut failed_clusters = HashSet::new();
        for cutover in cutovers {
            let Some(binding) = binding_to_check(&cutover) else { continue };
            if last_checks.contains_key(&cutover.pipeline.name) || failed_clusters.contains(binding.cluster())
            {
                continue;
            }
            let (client, name) = (binding.lease.client().clone(), cutover.pipeline.name.clone());
            match spawn_blocking(move || client.was_recreated(&name, CHECK_TIMEOUT)).await {
                Ok(Ok(true)) => replace_client(&cutover, &binding),
                Ok(Ok(false)) => {
                    // The first check only records the topic's id, and does not delay the next.
                    if !binding.has_topic_id.swap(true, Ordering::Relaxed) {
                        continue;
                    }
                }
                Ok(Err(_)) | Err(_) => {
                    failed_clusters.insert(binding.cluster().clone());
                }
            }
            last_checks.insert(cutover.pipeline.name.clone(), Instant::now());
        }
        sleep(MIN_PAUSE).await;
    }
}

fn binding_to_check(cutover: &Cutover) -> Option<Arc<ClientBinding>> {
    cutover.pipeline.binding().filter(|binding| {
        let is_new = binding.has_metadata() && !binding.has_topic_id.load(Ordering::Relaxed);
        let is_busy = binding.busy_for(&cutover.pipeline.shared.counters, Instant::now()) >= BUSY;
        (is_new || is_busy) && !cutover.connector.is_stale(binding)
    })
}

fn replace_client(cutover: &Arc<Cutover>, binding: &ClientBinding) {
    tracing::warn!(
        topic = %cutover.pipeline.name, cluster = %binding.cluster(),
        "the topic was deleted and created again; replacing its producer client"
    );
    cutover.connector.mark_recreated();
    cutover.pipeline.shared.runtime.spawn(cutover.clone().recover());
}
