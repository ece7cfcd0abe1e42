//! Hands the groups that do not read the registry over to their topic's new cluster. Not part of the public
//! API.
//!
//! `zms_core::migration::hand_over` makes the decisions. An `Inquiry` gathers their facts, and then either
//! describes each group, or commits its start offsets and stores its progress.

mod brokers;
mod companions;
mod discovery;
mod dismissal;
mod growth;
mod inquiry;
mod reason;
mod share_groups;
mod share_status;
mod status;
pub(super) mod store;
mod update;
pub(super) mod upkeep;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_core::{
    metadata::{
        name::{ClusterName, TopicName},
        path,
    },
    migration::{
        Check,
        hand_over::{Backlog, NewPartitions, PlainGroup, Route, ShareGroup},
    },
};

pub use self::reason::Reason;
pub(super) use self::{
    brokers::{TopicCopy, other_topics},
    discovery::{PlainLink, consumed_topics, is_internal_to},
    inquiry::{Inquiry, Tracked, is_return},
};
pub use self::{
    dismissal::{Activity, Reader},
    growth::NEW_PARTITIONS,
    status::{HandOver, Restart, State},
};
use super::{MigrationError, Migrator, inventory::SCAN_AGE};

/// The name of the preflight check that says that a topic has plain groups, or may have some.
pub const CHECK: &str = "hand-over";
const CONCURRENT_TOPICS: usize = 16;
const CONCURRENT_REQUESTS: usize = 64;

/// A remembered group's claim on the records of one cluster.
#[derive(Debug, Clone)]
pub enum Claim {
    /// It has yet to read these offsets, by partition.
    Unread(BTreeMap<usize, Range<i64>>),
    /// An operator has given them up, whatever its offsets are.
    Dismissed,
    /// The brokers could not be read, for this reason.
    Unknown(String),
}

impl Migrator {
    /// Returns the state of each plain group of a topic that has migrated or is migrating. It stores
    /// a group only if it has lost offsets or records, or has returned to a former copy.
    ///
    /// # Errors
    /// Fails if the registry or a cluster that it needs cannot be read or written.
    pub async fn hand_overs(&self, topic: &TopicName) -> Result<Vec<HandOver>, MigrationError> {
        Inquiry::new(&self.shared.patient_once(), topic).states().await
    }

    /// Stores the progress of the topic's plain groups, and commits the start offsets that are due.
    ///
    /// # Errors
    /// Fails if the registry or a cluster that it needs cannot be read or written.
    pub async fn update_hand_overs(&self, topic: &TopicName) -> Result<(), MigrationError> {
        Inquiry::new(&self.shared.patient(), topic).update().await
    }

    /// Updates the plain groups if this process may write the registry, and returns their states. With
    /// `searches`, it also looks for further groups on the cluster that the topic has left, and returns the
    /// reasons why some may be missing.
    ///
    /// # Errors
    /// Fails if the registry or a cluster that it needs cannot be read or written.
    pub async fn follow_hand_overs(
        &self,
        topic: &TopicName,
        searches: bool,
    ) -> Result<(Vec<HandOver>, Vec<Check>), MigrationError> {
        let shared = &self.shared.patient_once();
        let mut inquiry = Inquiry::new(shared, topic);
        if searches
            && let Some(source) = store::route(shared, topic).await?.as_ref().and_then(Route::former)
            && shared.registry.read(&path::cluster(source)).await?.is_some()
        {
            let scan = shared.scans.get(&shared.clusters, source, SCAN_AGE).await;
            inquiry = inquiry.searching(source, scan);
        }
        Ok((inquiry.updated_states().await?, inquiry.gaps().collect()))
    }

    /// Like [`follow_hand_overs`](Self::follow_hand_overs), and reads no other group.
    ///
    /// # Errors
    /// Fails if the registry or a cluster that it needs cannot be read or written.
    pub async fn follow_groups(
        &self,
        topic: &TopicName,
        groups: &[String],
    ) -> Result<Vec<HandOver>, MigrationError> {
        let groups = BTreeSet::from_iter(groups).into_iter().cloned().collect();
        Inquiry::new(&self.shared.patient_once(), topic).only_groups(groups).updated_states().await
    }

    /// Lists the topics that remember a plain group or a share group.
    ///
    /// # Errors
    /// Fails if the registry or a cluster that it needs cannot be read or written.
    pub async fn topics_with_plain_groups(&self) -> Result<Vec<TopicName>, MigrationError> {
        let registry = &self.shared.registry;
        let has_group = |name: String| async move {
            let Ok(topic) = TopicName::new(name) else { return Ok::<_, MigrationError>(None) };
            let children = registry.children(&path::migration(&topic)).await?;
            let is_group = |child: &String| {
                PlainGroup::is_node(child) || ShareGroup::is_node(child) || child == NewPartitions::NODE
            };
            Ok(children.iter().flatten().any(is_group).then_some(topic))
        };
        let names = stream::iter(registry.children(path::MIGRATIONS).await?.unwrap_or_default());
        let found: Vec<_> = names.map(has_group).buffered(CONCURRENT_REQUESTS).try_collect().await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// Returns the groups that an interrupted growth has left without offsets on its new partitions.
    ///
    /// # Errors
    /// Fails if the registry or a cluster that it needs cannot be read or written.
    pub async fn groups_owed_offsets(&self, topic: &TopicName) -> Result<Vec<String>, MigrationError> {
        let due = Inquiry::new(&self.shared, topic).owed_by_growth().await?;
        Ok(due.into_iter().flat_map(|it| it.value.groups).collect())
    }

    /// Returns the claims on a copy by group. For a group without one, its committed offsets decide.
    ///
    /// # Errors
    /// Fails if the registry or a cluster that it needs cannot be read or written.
    pub async fn plain_claims(
        &self,
        topic: &TopicName,
        cluster: &ClusterName,
    ) -> Result<BTreeMap<String, Claim>, MigrationError> {
        let groups = Inquiry::new(&self.shared.patient(), topic).only_on(cluster).read().await?;
        let claim = |Tracked { group, copies, .. }: Tracked| {
            let position = group.on(cluster)?;
            let claim = if group.is_dismissed || position.backlog == Backlog::Dismissed {
                Claim::Dismissed
            } else {
                match copies.get(cluster).filter(|_| position.backlog == Backlog::Open)? {
                    Ok(copy) => Claim::Unread(position.unread(copy)),
                    Err(reason) => Claim::Unknown(reason.clone()),
                }
            };
            Some((group.name, claim))
        };
        Ok(groups.into_iter().filter_map(claim).collect())
    }

    /// Notes for each plain group that the former copy on `cluster` has been deleted.
    ///
    /// # Errors
    /// Fails if the registry or a cluster that it needs cannot be read or written.
    pub async fn forget_plain_claims(
        &self,
        topic: &TopicName,
        cluster: &ClusterName,
    ) -> Result<(), MigrationError> {
        let shared = &self.shared.patient();
        let inquiry = Inquiry::new(shared, topic);
        inquiry.update_with(|group| group.forget_copy(cluster)).await?;
        inquiry.update_share_groups(|group| group.forget_copy(cluster)).await
    }

    /// Gives up the records that a plain group has not read. Returns its state before that, or `None` if the
    /// topic has no such group.
    ///
    /// # Errors
    /// Fails if the registry or a cluster that it needs cannot be read or written.
    pub async fn dismiss(&self, topic: &TopicName, group: &str) -> Result<Option<HandOver>, MigrationError> {
        let shared = &self.shared.patient();
        store::remove_damaged::<PlainGroup>(shared, topic, group).await?;
        store::remove_damaged::<ShareGroup>(shared, topic, group).await?;
        let Some(route) = store::route(shared, topic).await? else { return Ok(None) };
        let mut inquiry = Inquiry::new(shared, topic).only_group(group).thorough();
        let mut plain = inquiry.read().await?.pop();
        let mut share = inquiry.share_groups().await?.pop();
        for cluster in [Some(&route.home), route.former()] {
            // A share group on the topic's cluster may have come from the former one.
            let is_found =
                plain.is_some() || share.as_ref().is_some_and(|share| share.group.is_left_behind());
            if let Some(cluster) = cluster.filter(|_| !is_found) {
                inquiry = inquiry
                    .searching(cluster, shared.scans.get(&shared.clusters, cluster, Duration::ZERO).await);
                plain = inquiry.read().await?.pop();
                share = inquiry.share_groups().await?.pop();
            }
        }
        let before = match (&share, &plain) {
            (Some(share), _) => Box::pin(inquiry.share_state(share)).await,
            (None, Some(plain)) => Box::pin(inquiry.state_of(plain)).await?,
            (None, None) => return Ok(None),
        };
        inquiry.update_with(PlainGroup::dismiss).await?;
        inquiry.update_share_groups(ShareGroup::dismiss).await?;
        Ok(Some(before))
    }

    /// Returns the topics of each plain group on `cluster` that has several, including its internal ones.
    ///
    /// # Errors
    /// Fails if the registry or a cluster that it needs cannot be read or written.
    pub async fn plain_families(&self, cluster: &ClusterName) -> Result<Vec<Vec<TopicName>>, MigrationError> {
        let shared = &self.shared.patient();
        let scan = shared.scans.get(&shared.clusters, cluster, Duration::ZERO).await;
        let mut families: Vec<_> =
            scan.plain_links(shared).await?.iter().map(|it| it.topics.clone()).collect();
        for name in shared.registry.children(path::TOPICS).await?.unwrap_or_default() {
            if let Some(application) = scan.application_of(&name) {
                let topics = consumed_topics(&scan.groups[application]).into_iter().chain([name]);
                families.push(topics.filter_map(|topic| TopicName::new(topic).ok()).collect());
            }
        }
        Ok(families)
    }

    /// Returns the plain groups of `topics` whose names `selects` accepts, and the reasons why some may be
    /// missing.
    ///
    /// # Errors
    /// Fails if the registry or a cluster that it needs cannot be read or written.
    pub async fn plain_readers(
        &self,
        topics: &[TopicName],
        selects: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<(Vec<Reader>, Vec<Check>), MigrationError> {
        let shared = &self.shared.patient_once();
        let reads: Vec<_> =
            topics.iter().map(|topic| dismissal::readers_of(shared, topic, selects)).collect();
        let found: Vec<_> = stream::iter(reads).buffered(CONCURRENT_TOPICS).try_collect().await?;
        let (mut readers, mut watched, mut gaps) = (Vec::new(), dismissal::Watched::new(), Vec::new());
        for (of_topic, to_watch, of_scans) in found {
            readers.extend(of_topic);
            watched.extend(to_watch);
            gaps.extend(of_scans.into_iter().filter(|gap| !gaps.contains(gap)).collect::<Vec<_>>());
        }
        let advancing = dismissal::advancing(shared, watched).await;
        for reader in readers.iter_mut().filter(|reader| advancing.contains(&reader.group)) {
            reader.activity = Activity::Running;
        }
        Ok((readers, gaps))
    }

    /// Like [`dismiss`](Self::dismiss), for several groups of [`plain_readers`](Self::plain_readers).
    ///
    /// # Errors
    /// Fails if the registry or a cluster that it needs cannot be read or written.
    pub async fn dismiss_all(&self, topic: &TopicName, groups: Vec<String>) -> Result<(), MigrationError> {
        let shared = &self.shared.patient();
        let inquiry = dismissal::searching(shared, topic).await?.only_groups(groups.clone());
        inquiry.update_with(PlainGroup::dismiss).await?;
        inquiry.update_share_groups(ShareGroup::dismiss).await?;
        dismissal::dismiss_entries(shared, topic, groups).await
    }

    /// Returns those of a cluster's share groups and streams groups without offsets that may read any topic.
    ///
    /// # Errors
    /// Fails if the registry or a cluster that it needs cannot be read or written.
    pub async fn groups_of_unknown_topics(
        &self,
        cluster: &ClusterName,
        names: BTreeSet<String>,
    ) -> Result<BTreeSet<String>, MigrationError> {
        Ok(share_groups::without_applications(&self.shared, cluster, names).await?)
    }

    /// Returns the share groups that may not have read a copy. They are those that the topic has left behind,
    /// and those of `listed`, the cluster's own, that no operator has dismissed.
    ///
    /// # Errors
    /// Fails if the registry or a cluster that it needs cannot be read or written.
    pub async fn share_claims(
        &self,
        topic: &TopicName,
        cluster: &ClusterName,
        listed: &BTreeSet<String>,
    ) -> Result<BTreeSet<String>, MigrationError> {
        let mut claims = listed.clone();
        for share_groups::TrackedShare { group, .. } in
            Inquiry::new(&self.shared, topic).share_groups().await?
        {
            let is_listed = claims.remove(&group.name);
            if group.guards(cluster, is_listed) {
                claims.insert(group.name);
            }
        }
        Ok(claims)
    }
}
