//! Compares the topics and groups of a cluster's brokers with the registry.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::{
    sync::{Mutex, OnceCell},
    time::Instant,
};
use zms_core::{
    metadata::{
        name::{ClusterName, TopicName},
        path,
    },
    migration::{Check, HistoryCopy, PastOutcome},
};
use zms_sdk_client::engine::{
    FailureKind,
    inspect::{BrokerGroup, Committer},
};

use super::{
    clusters::Clusters,
    error::MigrationError,
    hand_over::PlainLink,
    migrator::Migrator,
    text::{ReadError, first_few, unreadable},
};

const CONCURRENT_REQUESTS: usize = 16;
/// How long the migrations of several topics share a scan.
pub(super) const SCAN_AGE: Duration = Duration::from_secs(60);
/// A scan with a failed request is only shared with the callers that waited for it.
const FAILED_SCAN_AGE: Duration = Duration::from_millis(100);

/// The differences between a cluster's brokers and the registry.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Inventory {
    /// `false` if the cluster did not list its topics, in which case nothing was compared.
    pub responded: bool,
    /// Topics without a registry entry, except Kafka's internal topics and the sources of past migrations.
    pub unregistered_topics: Vec<String>,
    /// Groups without a registry entry, except those in which broadcast instances store their offsets.
    pub unregistered_groups: Vec<String>,
    /// For each topic that has migrated away, the groups that still consume it on this cluster.
    pub stranded_groups: BTreeMap<TopicName, Vec<String>>,
    /// One result for each listing that failed or may be incomplete.
    pub unknown: Vec<Check>,
}

impl Inventory {
    /// Returns `true` if the brokers have listed every topic, so that `unregistered_topics` is complete.
    pub fn has_all_topics(&self) -> bool {
        self.unknown.iter().all(|check| check.name != "topics")
    }
}

/// Every group of a cluster.
#[derive(Debug, Default)]
pub(super) struct GroupScan {
    pub(super) groups: BTreeMap<String, BrokerGroup>,
    /// The reasons why groups may be missing.
    pub(super) unknown: Vec<Check>,
    /// The share groups and streams groups, whose members are not known.
    pub(super) unlisted: BTreeSet<String>,
    /// The brokers store no metadata with an offset.
    pub(super) has_bare_offsets: bool,
    /// The cluster's topics, which are listed only if it has a plain group.
    pub(super) topics: OnceCell<BTreeSet<String>>,
    pub(super) share_groups: OnceCell<BTreeSet<String>>,
    pub(super) plain_links: OnceCell<Vec<PlainLink>>,
}

/// The last scan of each cluster's groups, which the topics of a cluster drain share.
#[derive(Debug, Default)]
pub(super) struct ScanCache(parking_lot::Mutex<BTreeMap<ClusterName, Arc<LastScan>>>);

type LastScan = Mutex<Option<(Instant, Arc<GroupScan>)>>;

impl ScanCache {
    pub(super) async fn get(
        &self,
        clusters: &Clusters,
        cluster: &ClusterName,
        max_age: Duration,
    ) -> Arc<GroupScan> {
        let last = Arc::clone(self.0.lock().entry(cluster.clone()).or_default());
        // Held during the scan, so that concurrent callers wait for its result.
        let mut cached = last.lock().await;
        if let Some((at, scan)) = &*cached
            && at.elapsed() < if scan.has_failed() { FAILED_SCAN_AGE } else { max_age }
        {
            return Arc::clone(scan);
        }
        let scan = Arc::new(GroupScan::read(clusters, cluster).await);
        *cached = Some((Instant::now(), Arc::clone(&scan)));
        scan
    }
}

impl GroupScan {
    async fn read(clusters: &Clusters, cluster: &ClusterName) -> Self {
        let has_bare_offsets = !clusters.capabilities(cluster).await.commit_metadata;
        let mut scan = Self { has_bare_offsets, ..Self::default() };
        let unlisted = clusters.inspect(cluster, |brokers, timeout| brokers.unlisted_groups(timeout));
        let (names, unlisted) = tokio::join!(scan.list(clusters, cluster), unlisted);
        match unlisted {
            Ok(unlisted) => scan.unlisted = unlisted,
            Err(error) if scan.unknown.is_empty() || !(error.is_withheld() || scan.has_failed()) => {
                scan.unknown.push(unreadable("consumers", "the list of streams groups", cluster, &error));
            }
            Err(_) => {}
        }
        scan.describe(clusters, cluster, &names | &scan.unlisted).await;
        scan
    }

    /// Returns whether a request has failed that may succeed when it is repeated.
    fn has_failed(&self) -> bool {
        self.unknown.iter().any(Check::is_unread)
    }

    async fn list(&mut self, clusters: &Clusters, cluster: &ClusterName) -> BTreeSet<String> {
        match clusters.inspect(cluster, |brokers, timeout| brokers.groups(timeout)).await {
            Ok(listing) => {
                if !listing.is_complete {
                    let detail = format!("{cluster} lists only the groups that this principal may describe");
                    self.unknown.push(Check::unknown("consumers", detail, grant_describe("groups", cluster)));
                }
                listing
                    .names
                    .into_iter()
                    .filter(|name| !name.starts_with(HistoryCopy::GROUP_PREFIX))
                    .collect()
            }
            Err(error) => {
                self.unknown.push(unreadable("consumers", "the list of groups", cluster, &error));
                BTreeSet::new()
            }
        }
    }

    async fn describe(&mut self, clusters: &Clusters, cluster: &ClusterName, mut names: BTreeSet<String>) {
        let describe = |name: String| async move { (clusters.group(cluster, &name).await, name) };
        let mut responses = stream::iter(names.clone()).map(describe).buffer_unordered(CONCURRENT_REQUESTS);
        let (mut last_error, mut timeouts) = (None, 0);
        // A cluster that has stopped responding must not cost one timeout for each group.
        while timeouts < CONCURRENT_REQUESTS
            && let Some((response, name)) = responses.next().await
        {
            match response {
                Ok(group) => {
                    names.remove(&name);
                    self.groups.insert(name, group);
                }
                Err(error) => {
                    timeouts += usize::from(error.kind == FailureKind::Unreachable);
                    // A group that is withheld must not hide one that has failed.
                    if last_error.as_ref().is_none_or(ReadError::is_withheld) {
                        last_error = Some(error);
                    }
                }
            }
        }
        if let Some(error) = last_error {
            let mut check =
                unreadable("consumers", &format!("the groups {}", first_few(&names)), cluster, &error);
            if error.kind == FailureKind::Denied {
                check.remedy = Some(grant_describe("groups", cluster).into());
            }
            self.unknown.push(check);
        }
    }
}

pub(super) async fn read(migrator: &Migrator, cluster: &ClusterName) -> Result<Inventory, MigrationError> {
    let clusters = &migrator.shared.patient().clusters;
    let mut inventory = Inventory::default();
    let topics = match clusters.inspect(cluster, |brokers, timeout| brokers.topics(timeout)).await {
        Ok(topics) => topics,
        Err(error) => {
            inventory.unknown.push(unreadable("topics", "the list of topics", cluster, &error));
            return Ok(inventory);
        }
    };
    inventory.responded = true;
    if !topics.is_complete {
        let detail = format!("{cluster} lists only the topics that this principal may describe");
        inventory.unknown.push(Check::unknown("topics", detail, grant_describe("topics", cluster)));
    }
    let sources =
        past_sources(migrator, cluster, &topics.names & &children(migrator, path::MIGRATIONS).await?).await?;
    let mut unregistered = &topics.names - &entry_names(migrator, path::TOPICS).await?;
    for source in &sources {
        unregistered.remove(source.as_str());
    }
    inventory.unregistered_topics = unregistered.into_iter().collect();

    let mut scan = GroupScan::default();
    let groups = scan.list(clusters, cluster).await;
    let registered = entry_names(migrator, path::GROUPS).await?;
    let unregistered = &groups - &registered;
    // Describing a group takes three requests, so describe only those whose state affects the result.
    let has_owner = |name: &str| owners(name).any(|owner| registered.contains(owner));
    let relevant = |name: &String| !sources.is_empty() || (unregistered.contains(name) && has_owner(name));
    scan.describe(clusters, cluster, groups.into_iter().filter(relevant).collect()).await;
    let is_instance =
        |name: &str| has_owner(name) && scan.groups.get(name).is_some_and(|group| group.is_simple);
    inventory.unregistered_groups = unregistered.into_iter().filter(|name| !is_instance(name)).collect();
    for topic in sources {
        let readers = scan.groups.iter().filter(|(_, group)| {
            !group.members_on(topic.as_str()).is_empty()
                || (group.is_simple && group.has_commit_by(topic.as_str(), Committer::Other))
        });
        let readers: Vec<_> = readers.map(|(name, _)| name.clone()).collect();
        if !readers.is_empty() {
            inventory.stranded_groups.insert(topic, readers);
        }
    }
    inventory.unknown.extend(scan.unknown);
    Ok(inventory)
}

/// Returns those of `topics` that a finished migration has taken from `cluster`, and that have not come back.
async fn past_sources(
    migrator: &Migrator,
    cluster: &ClusterName,
    topics: BTreeSet<String>,
) -> Result<Vec<TopicName>, MigrationError> {
    let check = |name: String| async move {
        let Ok(topic) = TopicName::new(&name) else { return Ok(None) };
        match has_left(migrator, &topic, cluster).await {
            Err(MigrationError::Unreadable(_)) => Ok(None),
            result => result.map(|has_left| has_left.then_some(topic)),
        }
    };
    let found: Vec<_> = stream::iter(topics).map(check).buffered(CONCURRENT_REQUESTS).try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}

async fn has_left(
    migrator: &Migrator,
    topic: &TopicName,
    cluster: &ClusterName,
) -> Result<bool, MigrationError> {
    let history = migrator.history(topic).await?;
    let mut completed = history.iter().filter(|past| past.outcome == PastOutcome::Moved);
    let last = completed.rfind(|past| [&past.from, &past.to].iter().any(|it| it.as_ref() == Some(cluster)));
    if last.is_none_or(|last| last.from.as_ref() != Some(cluster))
        || migrator.record(topic).await?.is_some_and(|record| record.value.is_running())
    {
        return Ok(false);
    }
    // A manual switch may have brought the topic back.
    let path = path::topic(topic);
    let Some(node) = migrator.shared.registry.read(&path).await? else { return Ok(true) };
    Ok(zms_core::metadata::TopicMeta::parse(&path, &node.data)?.is_none_or(|entry| entry.cluster != *cluster))
}

/// Returns the children of `parent` that have data. An empty node registers nothing.
async fn entry_names(migrator: &Migrator, parent: &str) -> Result<BTreeSet<String>, MigrationError> {
    let read = |name: String| async move {
        let node = migrator.shared.registry.read(&format!("{parent}/{name}")).await;
        node.map(|node| node.is_some_and(|node| !node.data.trim_ascii().is_empty()).then_some(name))
    };
    let names = stream::iter(children(migrator, parent).await?);
    let found: Vec<_> = names.map(read).buffered(CONCURRENT_REQUESTS).try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}

async fn children(migrator: &Migrator, parent: &str) -> Result<BTreeSet<String>, MigrationError> {
    Ok(migrator.shared.registry.children(parent).await?.into_iter().flatten().collect())
}

/// Returns every `<group>` for which `name` has the form `<group>.<instance id>`.
pub(super) fn owners(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('.').map(|(at, _)| &name[..at])
}

fn grant_describe(resources: &str, cluster: &ClusterName) -> String {
    format!("grant Describe on all {resources} (*) on {cluster}")
}
