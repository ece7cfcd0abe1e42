//! Reads the brokers' facts about the plain groups of a topic.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use futures_util::future::join_all;
use zms_core::{
    consumer::assignor::MIGRATION_CLIENT_ID,
    metadata::{
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::{
        BrokerAction, BrokerQuery, BrokerResponse, FenceQuery, PartitionEnds, TopicFacts,
        hand_over::{Backlog, CopyState, PlainGroup},
    },
};
use zms_sdk_client::{
    engine::{CommittedOffset, EngineError, inspect::BrokerGroup},
    util::clock::unix_ms,
};

use super::discovery::{consumed_topics, is_internal_to};
use crate::migration::{clusters::Clusters, queries::is_refusal};

/// Kafka's default of `offsets.retention.minutes`.
const OFFSET_RETENTION: Duration = Duration::from_hours(7 * 24);

/// A topic on one cluster. An error is the reason why a fact cannot be read.
#[derive(Clone, Copy)]
pub(in crate::migration) struct TopicCopy<'a> {
    pub(in crate::migration) clusters: &'a Clusters,
    pub(in crate::migration) topic: &'a TopicName,
    pub(in crate::migration) cluster: &'a ClusterName,
}

/// The facts about each group, by its name.
pub(super) type Readings = BTreeMap<String, Result<(CopyState, BrokerGroup), String>>;

impl TopicCopy<'_> {
    /// Leaves out the groups that have finished the copy, if the copy or its cluster is gone.
    pub(super) async fn read(self, mut groups: Vec<&PlainGroup>) -> Readings {
        // A dead cluster costs this one timeout, however many groups there are.
        let topic = self.describe().await;
        let is_deleted = topic == Ok(None);
        let is_cluster_gone = topic.is_err() && self.is_unregistered().await;
        if is_deleted || is_cluster_gone {
            groups.retain(|group| group.on(self.cluster).is_none_or(|it| it.backlog == Backlog::Open));
        }
        let read = async {
            topic?.ok_or("the topic does not exist there")?;
            let commits = join_all(groups.iter().map(|it| self.read_group(it)).collect::<Vec<_>>());
            let (mut found, retention) = tokio::join!(commits, self.offset_retention());
            let (logs, retention) = (self.logs().await?, retention?);
            for (copy, _) in found.iter_mut().flatten() {
                copy.logs.clone_from(&logs);
                copy.offset_retention_ms = retention.map(|kept| kept.as_secs() * 1000);
            }
            Ok::<_, String>(found)
        };
        let found = read.await.unwrap_or_else(|reason| vec![Err(reason); groups.len()]);
        groups.iter().map(|group| group.name.clone()).zip(found).collect()
    }

    pub(super) async fn is_unregistered(self) -> bool {
        matches!(self.clusters.registry.read(&path::cluster(self.cluster)).await, Ok(None))
    }

    /// Commits the offsets that `choose` derives from the group's current ones, and returns whether there
    /// were any. Brokers reject this if the group has members. They have no compare-and-set that would
    /// protect a reader without membership, so the commit follows the reading at once.
    pub(super) async fn change_offsets(
        self,
        group: &GroupName,
        choose: impl Fn(Vec<CommittedOffset>) -> Vec<CommittedOffset> + Send + Sync + 'static,
    ) -> Result<bool, EngineError> {
        let (group, topic) = (group.clone(), self.topic.clone());
        let change = self.clusters.query(self.cluster, move |client, timeout| {
            let Some(admin) = client.admin() else { return Ok(true) };
            let commits = choose(admin.committed(&group, &topic, timeout)?);
            if commits.is_empty() {
                return Ok(false);
            }
            admin.set_positions(&group, &topic, &commits, BrokerAction::LIMIT).map(|()| true)
        });
        change.await
    }

    async fn read_group(self, group: &PlainGroup) -> Result<(CopyState, BrokerGroup), String> {
        let name = GroupName::of_brokers(&group.name);
        let mut described = self.clusters.group(self.cluster, &group.name).await.map_err(|it| it.reason)?;
        described.members.retain(|member| member.client_id != MIGRATION_CLIENT_ID);
        let commits = match self.ask(BrokerQuery::committed(self.cluster, &name)).await? {
            BrokerResponse::Committed(commits) => commits,
            other => return Err(unexpected(&other)),
        };
        let capabilities = self.clusters.capabilities(self.cluster).await;
        let has_seal = !capabilities.readable_when_fenced;
        // Brokers assign no queue of a sealed topic.
        let has_members = !described.members_on(self.topic.as_str()).is_empty()
            || (has_seal && !described.members.is_empty());
        let copy = CopyState {
            commits,
            logs: Vec::new(),
            is_purged: is_internal_to(&group.name, self.topic.as_str()),
            read_at_ms: unix_ms(),
            offset_retention_ms: None,
            has_members,
            has_other_topics: !other_topics(group, self.topic, &described).is_empty(),
            keeps_tags: capabilities.commit_metadata,
            has_seal,
            has_retries: has_seal && *self.cluster != group.current.cluster && self.has_retries(name).await?,
        };
        Ok((copy, described))
    }

    async fn has_retries(self, group: GroupName) -> Result<bool, String> {
        let mut query = FenceQuery::new(self.cluster.clone());
        query.is_chosen = true;
        query.pending_of = Some(vec![group.clone()]);
        let topic = self.topic.clone();
        let support = self
            .clusters
            .query(self.cluster, move |client, timeout| client.fence_support(&topic, &query, timeout));
        Ok(support.await.map_err(|it| it.reason)?.is_some_and(|it| it.pending.has_retries_of(&group)))
    }

    /// Returns `false` only if the brokers confirm that the ranges hold no record.
    pub(super) async fn has_records(self, ranges: BTreeMap<usize, Range<i64>>) -> bool {
        for (partition, Range { start: from, end: to }) in ranges {
            let query = BrokerQuery::Remainder { cluster: self.cluster.clone(), partition, from, to };
            if self.ask(query).await != Ok(BrokerResponse::Remainder(false)) {
                return true;
            }
        }
        false
    }

    /// Returns whether a record follows the offsets of `group`, which must have been read before.
    pub(in crate::migration) async fn has_unread(self, group: &BrokerGroup) -> Result<bool, String> {
        let positions = group.positions(self.topic.as_str());
        let logs = self.logs().await?.into_iter().enumerate();
        let unread = logs.map(|(at, log)| (at, log.unread(positions.get(&at).copied())));
        let unread = unread.filter(|(_, range)| !range.is_empty()).collect();
        Ok(self.has_records(unread).await)
    }

    /// Returns whether a group with this name consumes the topic, and has records left.
    pub(super) async fn has_backlog(self, group: &str) -> Result<bool, String> {
        let found = self.clusters.group(self.cluster, group).await.map_err(|it| it.reason)?;
        Ok(consumed_topics(&found).contains(self.topic.as_str()) && self.has_unread(&found).await?)
    }

    /// Returns `None` if the topic does not exist.
    pub(super) async fn describe(self) -> Result<Option<TopicFacts>, String> {
        match self.ask(BrokerQuery::topic(self.cluster)).await? {
            BrokerResponse::Topic(facts) => Ok(facts),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns how long the topic keeps a record, or `None` if that is not known.
    pub(super) async fn retention(self) -> Option<Duration> {
        let settings = self.describe().await.ok()??.settings;
        let ms: i64 = settings.get("retention.ms")?.parse().ok()?;
        let deletes = settings.get("cleanup.policy").is_none_or(|policy| policy.contains("delete"));
        Some(u64::try_from(ms).ok().filter(|_| deletes).map_or(Duration::MAX, Duration::from_millis))
    }

    /// Returns how long the brokers keep the offsets of a group without members, or `None` if they keep them
    /// for ever.
    async fn offset_retention(self) -> Result<Option<Duration>, String> {
        // RocketMQ's brokers store bare offsets, and never drop them.
        if !self.clusters.capabilities(self.cluster).await.commit_metadata {
            return Ok(None);
        }
        let read = self.clusters.query(self.cluster, |client, timeout| {
            client.admin().map_or(Ok(Vec::new()), |admin| admin.broker_settings(timeout))
        });
        let brokers = match read.await {
            Err(error) if !is_refusal(&error) => return Err(error.reason),
            brokers => brokers.unwrap_or_default(),
        };
        let minutes =
            brokers.iter().filter_map(|it| it.settings.get("offsets.retention.minutes")?.parse::<u32>().ok());
        Ok(Some(minutes.min().map_or(OFFSET_RETENTION, |minutes| Duration::from_secs(60) * minutes)))
    }

    async fn logs(self) -> Result<Vec<PartitionEnds>, String> {
        match self.ask(BrokerQuery::ends(self.cluster)).await? {
            BrokerResponse::Ends(ends) => Ok(ends),
            other => Err(unexpected(&other)),
        }
    }

    async fn ask(self, query: BrokerQuery) -> Result<BrokerResponse, String> {
        self.clusters.try_answer(self.topic, &query).await.map_err(|error| error.reason)
    }
}

/// Returns the topics that a cluster's group of the same name uses, and `group` is not known to use.
pub(in crate::migration) fn other_topics(
    group: &PlainGroup,
    topic: &TopicName,
    found: &BrokerGroup,
) -> BTreeSet<String> {
    let mut topics = consumed_topics(found);
    topics.retain(|other| {
        let is_known = other == topic.as_str() || group.topics.contains(other);
        !is_known && !is_internal_to(&group.name, other)
    });
    topics
}

fn unexpected(response: &BrokerResponse) -> String {
    format!("unexpected response: {response:?}")
}
