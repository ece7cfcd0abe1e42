//! Keeps the plain groups up to date beside a coordinator, and in a controller.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    migration::{Mode, Record},
    text::escaped,
};

use super::inquiry::Inquiry;
use crate::migration::{ControllerStatus, MigrationError, Migrator, inventory::SCAN_AGE, shared::Shared};

/// The time between two updates of a topic that has cut over.
const AFTER_CUTOVER: Duration = Duration::from_secs(5);
/// The least time between two rounds of a controller.
const PERIOD: Duration = Duration::from_secs(30);
/// A controller rests this many times as long as its round took, which bounds its share of the requests.
const REST: u32 = 10;
const MAX_PERIOD: Duration = Duration::from_secs(600);
const CONCURRENT_TOPICS: usize = 8;
/// The end of a migration and its verification share one scan.
pub(in crate::migration) const FINAL_SCAN_AGE: Duration = Duration::from_secs(5);

/// Runs beside a coordinator, which sends the source and the target at the cutover.
pub(in crate::migration) async fn after_cutover(
    shared: &Shared,
    topic: &TopicName,
    mut cutover: watch::Receiver<Option<(ClusterName, ClusterName)>>,
) -> Infallible {
    let ends = cutover.wait_for(Option::is_some).await.ok().and_then(|ends| ends.clone());
    let Some((source, target)) = ends else { match std::future::pending::<Infallible>().await {} };
    loop {
        // After a failover, the start offsets must not wait for the dead source.
        log(topic, Inquiry::new(shared, topic).only_on(&target).update().await);
        let scan = shared.scans.get(&shared.clusters, &source, SCAN_AGE).await;
        log(topic, Inquiry::new(shared, topic).searching(&source, scan).update().await);
        sleep(AFTER_CUTOVER).await;
    }
}

/// Returns the inquiry for a topic whose migration has ended. It finds the groups that have appeared on the
/// source meanwhile, unless that was given up as dead.
pub(in crate::migration) async fn after_end<'a>(
    shared: &'a Shared,
    topic: &'a TopicName,
    record: &Record,
) -> Inquiry<'a> {
    let inquiry = Inquiry::new(shared, topic);
    // A scan of a dead source would wait for its timeout. A source that was closed has responded.
    let may_be_dead = record.mode == Mode::Forced && !record.closed.from;
    let is_searched = !record.was_aborted(&record.id) && !may_be_dead;
    match record.from.as_ref().filter(|from| is_searched && Some(*from) != record.to.as_ref()) {
        Some(source) => {
            inquiry.searching(source, shared.scans.get(&shared.clusters, source, FINAL_SCAN_AGE).await)
        }
        None => inquiry,
    }
}

/// While the controller leads, renews start offsets and remembers the groups of the topics with a standby,
/// because a dead cluster cannot be asked for them.
pub(in crate::migration) async fn in_controller(
    mut migrator: Migrator,
    mut status: watch::Receiver<ControllerStatus>,
) {
    migrator.shared = migrator.shared.cached();
    while status.wait_for(|status| status.is_leader).await.is_ok() {
        let began = Instant::now();
        let watched = status
            .borrow()
            .topics
            .iter()
            .map(|topic| (topic.name.clone(), Some(topic.cluster.clone())))
            .collect();
        round(&migrator, watched).await;
        sleep((began.elapsed() * REST).clamp(PERIOD, MAX_PERIOD)).await;
    }
}

/// `topics` has the cluster on which to search for each topic's groups.
async fn round(migrator: &Migrator, mut topics: BTreeMap<TopicName, Option<ClusterName>>) {
    for topic in migrator.topics_with_plain_groups().await.unwrap_or_default() {
        topics.entry(topic).or_default();
    }
    let shared = &migrator.shared;
    let mut found = BTreeMap::new();
    for cluster in topics.values().flatten().cloned().collect::<BTreeSet<_>>() {
        let scan = shared.scans.get(&shared.clusters, &cluster, Duration::ZERO).await;
        found.insert(cluster, scan);
    }
    let found = &found;
    let update = |(topic, cluster): (TopicName, Option<ClusterName>)| async move {
        let mut inquiry = Inquiry::new(shared, &topic);
        if let Some(cluster) = cluster {
            inquiry = inquiry.searching(&cluster, Arc::clone(&found[&cluster]));
        }
        log(&topic, inquiry.update().await);
    };
    stream::iter(topics).for_each_concurrent(CONCURRENT_TOPICS, update).await;
}

pub(in crate::migration) fn log(topic: &TopicName, result: Result<(), MigrationError>) {
    if let Err(error) = result {
        tracing::warn!(%topic, error = %escaped(&error), "cannot update the plain groups");
    }
}
