//! Selects plain groups across topics, and gives up their unread records.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use glob::Pattern;
use serde::Serialize;
use zms_core::{consumer::retry_topic, metadata::path};
use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::{
    admin::{Admin, AdminError, GroupMeta, Safety},
    migration::{
        Migrator,
        hand_over::{Activity, Reader},
    },
};

use crate::{
    context::Context,
    error::CommandError,
    ops::{CONCURRENCY, brokers::Connections, registry::snapshot::Snapshot},
};

/// The states by which an operator can select groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GroupState {
    Stopped,
    Deleted,
    Missed,
}

pub(crate) struct Selector<'a> {
    pub(crate) topic: Option<&'a TopicName>,
    /// Selects the topics that are on this cluster, or have left it.
    pub(crate) cluster: Option<&'a ClusterName>,
    pub(crate) patterns: &'a [Pattern],
    pub(crate) state: Option<GroupState>,
}

/// A group with all of its selected topics.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Candidate {
    pub(crate) group: String,
    pub(crate) state: Activity,
    /// The records that it would miss, or `None` if they cannot be counted.
    pub(crate) unread: Option<u64>,
    pub(crate) topics: Vec<String>,
    /// Its entry is removed too, because no client has ever used it and it has no other topic.
    pub(crate) removes_entry: bool,
}

#[derive(Default)]
pub(crate) struct Selected {
    pub(crate) groups: Vec<Candidate>,
    /// The groups that match a pattern, but run or cannot be read.
    pub(crate) spared: Vec<String>,
    /// The registered groups without offsets that no migration has seen, and no pattern has selected.
    pub(crate) unused: Vec<String>,
    /// The reasons why groups may be missing.
    pub(crate) gaps: Vec<String>,
}

impl Selector<'_> {
    pub(crate) async fn select(
        &self,
        context: &Context,
        migrator: &Migrator,
    ) -> Result<Selected, CommandError> {
        let admin = context.admin().await?;
        let snapshot = Snapshot::read(admin.registry()).await?;
        let topics = self.topics(&snapshot);
        let (readers, gaps) = migrator.plain_readers(&topics, &|name| self.matches(name)).await?;
        let mut selected =
            Selected { gaps: gaps.into_iter().map(|gap| gap.detail).collect(), ..Selected::default() };
        let mut by_group = BTreeMap::<String, Vec<Reader>>::new();
        for reader in readers {
            by_group.entry(reader.group.clone()).or_default().push(reader);
        }
        if self.state == Some(GroupState::Deleted) {
            let is_new = |name: &str| self.matches(name) && !by_group.contains_key(name);
            let unused = unused_entries(context, &snapshot, &topics, is_new).await?;
            // A group that has yet to run for the first time looks the same, so the operator must name them.
            if self.patterns.is_empty() {
                selected.unused = unused.into_iter().map(|candidate| candidate.group).collect();
            } else {
                selected.groups = unused;
            }
        }
        for (group, mut readers) in by_group {
            // A group that runs on one topic is alive on all.
            let state = readers.iter().map(|reader| reader.activity).max().unwrap_or(Activity::Unknown);
            readers.retain(|reader| self.accepts(state, reader));
            if readers.is_empty() {
                if self.state.is_none() || state == Activity::Unknown {
                    selected.spared.push(group);
                }
                continue;
            }
            let topics: Vec<_> = readers.iter().map(|reader| reader.topic.to_string()).collect();
            let removes_entry = state <= Activity::Stopped
                && match snapshot.groups.usable(&group) {
                    Some(entry) => is_disposable(&admin, &group, entry, &topics).await?,
                    None => false,
                };
            let unread = readers.iter().map(|reader| reader.unread).sum();
            selected.groups.push(Candidate { group, state, unread, topics, removes_entry });
        }
        Ok(selected)
    }

    fn topics(&self, snapshot: &Snapshot) -> Vec<TopicName> {
        let uses = |name: &str, home: &ClusterName, cluster: &ClusterName| {
            home == cluster
                || snapshot.migrations.usable(name).is_some_and(|nodes| nodes.is_leaving_or_has_left(cluster))
        };
        let topics = snapshot.topics.readable().filter(|(name, entry)| {
            self.topic.is_none_or(|only| only.as_str() == *name)
                && self.cluster.is_none_or(|cluster| uses(name, &entry.cluster, cluster))
        });
        topics.flat_map(|(name, _)| TopicName::new(name)).collect()
    }

    fn matches(&self, group: &str) -> bool {
        self.patterns.is_empty() || self.patterns.iter().any(|pattern| pattern.matches(group))
    }

    fn accepts(&self, state: Activity, reader: &Reader) -> bool {
        match self.state {
            Some(GroupState::Deleted) => state == Activity::Deleted,
            Some(GroupState::Stopped) => state <= Activity::Stopped,
            Some(GroupState::Missed) => reader.has_missed,
            None => state <= Activity::Share,
        }
    }
}

/// Returns whether an entry only stands for a plain group, all of whose topics are among `dismissed`.
async fn is_disposable(
    admin: &Admin,
    name: &str,
    entry: &GroupMeta,
    dismissed: &[String],
) -> Result<bool, AdminError> {
    let Ok(group) = GroupName::new(name) else { return Ok(false) };
    let has_links = entry.retry_topic.is_some() || entry.dead_letter_topic.is_some();
    Ok(!has_links
        && !entry.broadcast
        && retry_topic::group_of(name).is_none()
        && entry.topic_names().iter().all(|topic| dismissed.iter().any(|name| name == topic.as_str()))
        && !admin.registry().has_had_children(&path::group(&group)).await?)
}

/// Finds the entries of groups that were deleted on the brokers before any migration had remembered them.
async fn unused_entries(
    context: &Context,
    snapshot: &Snapshot,
    topics: &[TopicName],
    selects: impl Fn(&str) -> bool,
) -> Result<Vec<Candidate>, CommandError> {
    let (admin, connections) = (context.admin().await?, Connections::default());
    let scope: Vec<_> = topics.iter().map(ToString::to_string).collect();
    let mut found = Vec::new();
    for (name, entry) in snapshot.groups.readable().filter(|(name, _)| selects(name)) {
        if !is_disposable(&admin, name, entry, &scope).await? {
            continue;
        }
        let group = connections.to(context, &entry.cluster).await?.group(name).await?;
        if group.members.is_empty() && group.offsets.is_empty() {
            let topics = entry.topic_names().iter().map(ToString::to_string).collect();
            let state = Activity::Deleted;
            found.push(Candidate {
                group: name.to_owned(),
                state,
                unread: None,
                topics,
                removes_entry: true,
            });
        }
    }
    Ok(found)
}

/// Dismisses the groups. Returns those whose entries had to stay, because one of their topics is migrating.
pub(crate) async fn dismiss(
    admin: &Admin,
    migrator: &Migrator,
    groups: &[Candidate],
) -> Result<Vec<String>, CommandError> {
    let mut by_topic = BTreeMap::<TopicName, Vec<String>>::new();
    for Candidate { group, topics, .. } in groups {
        for topic in topics.iter().flat_map(TopicName::new) {
            by_topic.entry(topic).or_default().push(group.clone());
        }
    }
    let dismissals =
        stream::iter(by_topic).map(|(topic, names)| async move { migrator.dismiss_all(&topic, names).await });
    dismissals.buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
    let mut kept = Vec::new();
    for Candidate { group, .. } in groups.iter().filter(|candidate| candidate.removes_entry) {
        match admin.remove_group(&GroupName::new(group)?, Safety::Checked).await {
            Ok(()) | Err(AdminError::Missing { .. }) => {}
            Err(AdminError::Moving { .. }) => kept.push(group.clone()),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(kept)
}
