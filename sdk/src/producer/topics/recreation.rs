//! Moves a topic to another client after it was deleted and created again.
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
use crate::producer::{
    pipeline::topic::{ClientBinding, Topic},
    status::waits::Knowledge,
};

/// The longest and the shortest pause between two scans of all topics.
const MAX_PAUSE: Duration = Duration::from_secs(1);
const MIN_PAUSE: Duration = Duration::from_millis(50);
/// A topic is checked after it has had messages in flight for this long without a break.
const BUSY: Duration = Duration::from_secs(1);
/// The least time between two checks of a busy topic, and after a check that failed.
const INTERVAL: Duration = Duration::from_secs(5);
/// Short, because checks run one at a time and a runtime that shuts down waits for the current one.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks topics until the handle is dropped. `first_use` fires when a client has learned a topic's metadata.
pub(crate) async fn monitor(first_use: Arc<Notify>, topics: Weak<TopicTable>) {
    let mut last_checks: HashMap<TopicName, Instant> = HashMap::new();
    loop {
        let _either_way = timeout(MAX_PAUSE, first_use.notified()).await;
        let Some(all) = topics.upgrade().map(|topics| topics.all()) else { return };
        last_checks.retain(|_, at| at.elapsed() < INTERVAL);
        // An unreachable cluster costs one timeout per scan, not one per topic.
        let mut failed_clusters = HashSet::new();
        for topic in all {
            let Some(link) = link_to_check(&topic) else { continue };
            if last_checks.contains_key(&topic.name) || failed_clusters.contains(&link.cluster) {
                continue;
            }
            let (client, name) = (link.lease.client().clone(), topic.name.clone());
            match spawn_blocking(move || client.was_recreated(&name, CHECK_TIMEOUT)).await {
                Ok(Ok(true)) => replace_client(&topic, &link),
                Ok(Ok(false)) => {
                    // The first check only records the topic's id, and does not delay the next.
                    if !link.is_identified.swap(true, Ordering::Relaxed) {
                        continue;
                    }
                }
                Ok(Err(_)) | Err(_) => {
                    failed_clusters.insert(link.cluster.clone());
                }
            }
            last_checks.insert(topic.name.clone(), Instant::now());
        }
        sleep(MIN_PAUSE).await;
    }
}

fn link_to_check(topic: &Topic) -> Option<Arc<ClientBinding>> {
    let active = topic.active.load();
    let link = &active.as_ref()?.link;
    let is_new = link.knowledge() == Knowledge::Known && !link.is_identified.load(Ordering::Relaxed);
    let is_busy = !link.is_idle() && link.pulse.busy_for(&topic.core.counters.waits, Instant::now()) >= BUSY;
    ((is_new || is_busy) && !topic.is_stale(link)).then(|| link.clone())
}

fn replace_client(topic: &Arc<Topic>, link: &ClientBinding) {
    tracing::warn!(
        topic = %topic.name, cluster = %link.cluster,
        "the topic was deleted and created again; replacing its producer client"
    );
    topic.generation.fetch_add(1, Ordering::AcqRel);
    topic.core.runtime.spawn(topic.clone().recover());
}

impl Topic {
    /// Whether the topic was created again since it started to use this client.
    pub(crate) fn is_stale(&self, link: &ClientBinding) -> bool {
        link.lease.key().generation != self.generation.load(Ordering::Acquire)
    }
}
