//! Finds the plain groups of many topics, and dismisses them together.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use serde::Serialize;
use tokio::time::sleep;
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    migration::{
        Check,
        hand_over::{PlainGroup, Progress},
    },
};
use zms_sdk_client::engine::inspect::{BrokerGroup, Committer};

use super::{
    CONCURRENT_TOPICS,
    inquiry::{Inquiry, Tracked},
    store,
};
use crate::migration::{MigrationError, inventory::SCAN_AGE, json, preflight::COMMIT_WINDOW, shared::Shared};

/// The state of a group on the cluster where it last ran, according to the brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Activity {
    /// Its coordinator has neither a member nor an offset of it. It was deleted, or its offsets have expired.
    Deleted,
    /// It has offsets, but no member.
    Stopped,
    /// It is a share group, whose members cannot be read.
    Share,
    /// The cluster cannot be read.
    Unknown,
    /// It has a member.
    Running,
}

/// A plain group on one topic, which has not been dismissed there.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Reader {
    /// The topic that it reads.
    #[serde(serialize_with = "json::text")]
    pub topic: TopicName,
    /// The group's name.
    pub group: String,
    /// Whether it runs.
    pub activity: Activity,
    /// It has passed records, or retention has deleted some that it had not read.
    pub has_missed: bool,
    /// The offsets that it has not read, on all clusters. `None` if they cannot be counted.
    pub unread: Option<u64>,
}

/// The offsets of a group that may run without members, to compare them with later ones.
pub(super) type Watched = BTreeMap<(ClusterName, String), BrokerGroup>;

/// Stores the dismissal of the registered groups that the brokers do not know, because a running migration
/// waits for them all the same.
pub(super) async fn dismiss_entries(
    shared: &Shared,
    topic: &TopicName,
    names: Vec<String>,
) -> Result<(), MigrationError> {
    let Some(route) = store::route(shared, topic).await? else { return Ok(()) };
    let Some(source) = route.closing.as_ref().or(route.is_leaving.then_some(&route.home)) else {
        return Ok(());
    };
    let entries = shared.groups.read().await?;
    for name in names.into_iter().filter(|name| entries.contains_key(name)) {
        if store::plain_group(shared, topic, &name).await?.is_none() {
            let mut group = PlainGroup::found(name, source, &route);
            group.follow(&route);
            group.dismiss();
            store::write(shared, topic, None, Some(&group)).await?;
        }
    }
    Ok(())
}

/// Covers the groups on the topic's cluster and on the one that it has last left.
pub(super) async fn searching<'a>(
    shared: &'a Shared,
    topic: &'a TopicName,
) -> Result<Inquiry<'a>, MigrationError> {
    let mut inquiry = Inquiry::new(shared, topic).thorough();
    let Some(route) = store::route(shared, topic).await? else { return Ok(inquiry) };
    // A group that has yet to follow may have start offsets on the topic's cluster, so the former comes first.
    for cluster in route.former().into_iter().chain([&route.home]) {
        if shared.registry.read(&zms_core::metadata::path::cluster(cluster)).await?.is_some() {
            inquiry = inquiry.searching(cluster, shared.scans.get(&shared.clusters, cluster, SCAN_AGE).await);
        }
    }
    Ok(inquiry)
}

pub(super) async fn readers_of(
    shared: &Shared,
    topic: &TopicName,
    selects: &(dyn Fn(&str) -> bool + Sync),
) -> Result<(Vec<Reader>, Watched, Vec<Check>), MigrationError> {
    let inquiry = searching(shared, topic).await?;
    let (mut readers, mut watched) = (Vec::new(), Watched::new());
    for tracked in inquiry.read().await? {
        let Tracked { group, described, .. } = &tracked;
        if group.is_dismissed || !selects(&group.name) {
            continue;
        }
        let reader = reader(topic, &tracked);
        if let Some(found) = described.get(&group.runs_on).filter(|found| hides_members(group, found))
            && reader.activity == Activity::Stopped
        {
            watched.insert((group.runs_on.clone(), group.name.clone()), found.clone());
        }
        readers.push(reader);
    }
    let unlisted = inquiry.share_groups().await?.into_iter().map(|tracked| tracked.group);
    readers.extend(unlisted.filter(|group| group.can_be_dismissed() && selects(&group.name)).map(|group| {
        Reader {
            topic: topic.clone(),
            group: group.name,
            activity: Activity::Share,
            has_missed: false,
            unread: None,
        }
    }));
    Ok((readers, watched, inquiry.gaps().collect()))
}

fn reader(topic: &TopicName, tracked: &Tracked) -> Reader {
    let Tracked { group, described, copies, .. } = tracked;
    let read = group.positions().filter(|position| copies.contains_key(&position.cluster));
    let unread: Option<u64> = read.map(|position| tracked.unread_on(&position.cluster)).sum();
    let activity = match described.get(&group.runs_on) {
        _ if described.values().any(|found| !found.members.is_empty()) => Activity::Running,
        None => Activity::Unknown,
        Some(_) if copies.values().any(Result::is_err) => Activity::Unknown,
        Some(found) if found.offsets.is_empty() => Activity::Deleted,
        // A consumer that assigns its partitions shows no sign of life while it has nothing to read.
        Some(found)
            if hides_members(group, found)
                && unread == Some(0)
                && found.has_commit_by(topic.as_str(), Committer::Other) =>
        {
            Activity::Running
        }
        Some(_) => Activity::Stopped,
    };
    let has_missed = matches!(tracked.progress(), Progress::Missed(..) | Progress::Expired(_));
    Reader { topic: topic.clone(), group: group.name.clone(), activity, has_missed, unread }
}

fn hides_members(group: &PlainGroup, found: &BrokerGroup) -> bool {
    found.is_simple || group.has_streams_protocol
}

/// Returns the groups that commit within [`COMMIT_WINDOW`], or cannot be shown not to.
pub(super) async fn advancing(shared: &Shared, watched: Watched) -> BTreeSet<String> {
    if !watched.is_empty() {
        sleep(COMMIT_WINDOW).await;
    }
    let compare = |((cluster, name), before): ((ClusterName, String), BrokerGroup)| async move {
        let now = shared.clusters.group(&cluster, &name).await;
        (!now.is_ok_and(|now| now.members.is_empty() && now.offsets == before.offsets)).then_some(name)
    };
    let compared: Vec<_> = stream::iter(watched).map(compare).buffered(CONCURRENT_TOPICS).collect().await;
    compared.into_iter().flatten().collect()
}
