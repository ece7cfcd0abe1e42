//! A cluster as whoever moves a topic sees it.

mod copy;
mod fence_support;
mod inspect;
mod member;
mod remainder;
mod replication;
mod topic_config;
mod version;
mod writes;

pub(super) use copy::KafkaCopier;
pub(super) use remainder::has_messages;

use std::{fmt, time::Duration};

use rdkafka::TopicPartitionList;
use zms_core::{
    consumer::{assignor::MIGRATION_CLIENT_ID, commit_metadata::CommitMetadata},
    metadata::{
        ClusterSpec,
        name::{GroupName, TopicName},
    },
    migration::{
        BrokerAction, BrokerQuery, BrokerResponse, Commit, FenceQuery, FenceSupport, GroupMembers,
        PartitionEnds, TopicFacts, WriteFence, WriteState,
    },
};

use super::{
    admin::KafkaAdmin,
    error::{coded, deadline, failure},
    ffi::{self, End, ErrorCode},
    log_range::log_ends,
    tokens::Tokens,
};
use crate::engine::{
    ClusterAdmin, EngineError, FailureKind, NewTopic, OpenError, TopicInfo,
    inspect::Inspector,
    migration::{BrokerVersion, MigrationClient, TopicConfig},
    standby::StandbyMember,
};

/// Settings that a message sent to the target may run into.
const COMPARED: [&str; 6] = [
    writes::LIMIT,
    "min.insync.replicas",
    "retention.ms",
    "retention.bytes",
    "cleanup.policy",
    "message.timestamp.type",
];

/// Asks and acts through one client of the cluster.
pub(super) struct KafkaMoves {
    cluster: ClusterSpec,
    admin: KafkaAdmin,
    tokens: Tokens,
}

impl KafkaMoves {
    pub(super) fn open(cluster: &ClusterSpec, tokens: &Tokens) -> Result<Self, OpenError> {
        let admin = KafkaAdmin::open(cluster, tokens)?;
        Ok(Self { cluster: cluster.clone(), admin, tokens: tokens.clone() })
    }

    fn topic(&self, topic: &TopicName, limit: Duration) -> Result<Option<TopicFacts>, EngineError> {
        let Some(info) = self.admin.topic(topic, limit)? else { return Ok(None) };
        let mut settings = self.admin.topic_settings(topic, limit)?;
        settings.retain(|name, _| COMPARED.contains(&name.as_str()));
        let leaderless = info.leaderless.iter().filter_map(|partition| usize::try_from(*partition).ok());
        Ok(Some(TopicFacts { partitions: count(&info), leaderless: leaderless.collect(), settings }))
    }

    fn ends(&self, topic: &TopicName, limit: Duration) -> Result<Vec<PartitionEnds>, EngineError> {
        let partitions: Vec<i32> = (0..self.admin.known(topic, limit)?.partitions).collect();
        let ends = [End::Low, End::High, End::Stable];
        let [start, high, stable] =
            log_ends(self.admin.client(), topic.as_str(), &partitions, (ends, limit))?;
        let ends = start.into_iter().zip(high).zip(stable);
        Ok(ends.map(|((start, high), stable)| PartitionEnds { start, high, stable }).collect())
    }

    fn committed(
        &self,
        topic: &TopicName,
        group: &GroupName,
        limit: Duration,
    ) -> Result<Vec<Option<Commit>>, EngineError> {
        let info = self.admin.known(topic, limit)?;
        let mut asked = TopicPartitionList::new();
        asked.add_partition_range(topic.as_str(), 0, info.partitions - 1);
        let found = self.admin.group_request(limit, |client, left| {
            ffi::group_positions(client, group.as_str(), &asked, left).map_err(coded)
        });
        let mut commits = vec![None; count(&info)];
        for entry in found? {
            if entry.error != ErrorCode::NO_ERROR {
                return Err(coded(entry.error));
            }
            let place = usize::try_from(entry.partition).ok().and_then(|at| commits.get_mut(at));
            if let Some(place) = place.filter(|_| entry.offset >= 0) {
                let tag =
                    CommitMetadata::decode(entry.offset, &entry.metadata).and_then(|progress| progress.start);
                *place = Some(Commit { offset: entry.offset, tag });
            }
        }
        Ok(commits)
    }

    fn members(&self, group: &GroupName, limit: Duration) -> Result<GroupMembers, EngineError> {
        let found = self.admin.group_request(limit, |client, left| {
            ffi::describe_group(client, group.as_str(), None, left).map_err(coded)
        })?;
        let names = found.iter().map(|member| format!("{} at {}", member.client_id, member.host));
        Ok(GroupMembers { count: found.len(), names: names.collect() })
    }

    /// Returns the members other than coordinators.
    fn consumers(&self, group: &GroupName, timeout: Duration) -> Result<GroupMembers, EngineError> {
        let mut names = self.members(group, timeout)?.names;
        names.retain(|name| !name.starts_with(&format!("{MIGRATION_CLIENT_ID} at ")));
        Ok(GroupMembers { count: names.len(), names })
    }

    /// One that is there already is fine, also when it came just now.
    fn create(&self, wanted: &NewTopic, limit: Duration) -> Result<(), EngineError> {
        let deadline = deadline(limit);
        let left = || deadline.saturating_duration_since(std::time::Instant::now());
        if self.admin.topic(&wanted.topic, left())?.is_some() {
            return Ok(());
        }
        let created = self.admin.create_topic(wanted, left());
        match created {
            Err(error) if self.admin.topic(&wanted.topic, left()).is_ok_and(|found| found.is_some()) => {
                tracing::debug!(topic = %wanted.topic, %error, "somebody else has created the topic");
                Ok(())
            }
            created => created,
        }
    }
}

impl MigrationClient for KafkaMoves {
    fn inspector(&self) -> Option<&dyn Inspector> {
        Some(self)
    }

    fn join_standby(
        &self,
        topic: &TopicName,
        group: &GroupName,
        timeout: Duration,
    ) -> Result<Option<Box<dyn StandbyMember>>, EngineError> {
        self.join_as_standby(topic, group, timeout).map(Some)
    }

    fn answer(
        &self,
        topic: &TopicName,
        fact: &BrokerQuery,
        limit: Duration,
    ) -> Result<BrokerResponse, EngineError> {
        match fact {
            BrokerQuery::Identity { .. } => self.admin.cluster_id(limit).map(BrokerResponse::Identity),
            BrokerQuery::Topic { .. } => self.topic(topic, limit).map(BrokerResponse::Topic),
            BrokerQuery::Access { .. } => self.admin.access(topic, limit).map(BrokerResponse::Access),
            BrokerQuery::Ends { .. } => self.ends(topic, limit).map(BrokerResponse::Ends),
            BrokerQuery::Writes { .. } => {
                self.writes(topic, &WriteFence::default(), limit).map(BrokerResponse::Writes)
            }
            BrokerQuery::Committed { group, .. } => {
                self.committed(topic, group, limit).map(BrokerResponse::Committed)
            }
            BrokerQuery::Members { group, .. } => self.consumers(group, limit).map(BrokerResponse::Members),
            BrokerQuery::Remainder { partition, from, to, .. } => {
                self.remainder(topic, (*partition, *from, *to), limit).map(BrokerResponse::Remainder)
            }
        }
    }

    fn admin(&self) -> Option<&dyn ClusterAdmin> {
        Some(&self.admin)
    }

    fn topic_config(&self, topic: &TopicName, timeout: Duration) -> Result<Option<TopicConfig>, EngineError> {
        self.read_topic_config(topic, timeout).map(Some)
    }

    fn broker_count(&self, timeout: Duration) -> Result<Option<usize>, EngineError> {
        let brokers =
            self.admin.request(timeout, |client, left| ffi::broker_ids(client, left).map_err(coded))?;
        Ok(Some(brokers.len()))
    }

    fn create_topic(
        &self,
        topic: &NewTopic,
        validate_only: bool,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError> {
        if validate_only { self.validate_topic(topic, timeout) } else { self.create(topic, timeout) }
            .map(Some)
    }

    fn broker_version(
        &self,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<Option<BrokerVersion>, EngineError> {
        self.version(topic, timeout).map(Some)
    }

    fn fence_support(
        &self,
        topic: &TopicName,
        query: &FenceQuery,
        timeout: Duration,
    ) -> Result<Option<FenceSupport>, EngineError> {
        self.available_fences(topic, query, timeout).map(Some)
    }

    fn fence_state(
        &self,
        topic: &TopicName,
        fence: &WriteFence,
        timeout: Duration,
    ) -> Result<Option<WriteState>, EngineError> {
        self.writes(topic, fence, timeout).map(Some)
    }

    fn set_fence(
        &self,
        topic: &TopicName,
        fence: &WriteFence,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError> {
        self.fence(topic, fence, timeout).map(Some)
    }

    fn remove_fence(
        &self,
        topic: &TopicName,
        fence: &WriteFence,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError> {
        self.unfence(topic, fence, timeout).map(Some)
    }

    fn validate_fence_removal(
        &self,
        topic: &TopicName,
        fence: &WriteFence,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError> {
        self.validate_unfence(topic, fence, timeout).map(Some)
    }

    fn carry_out(
        &self,
        topic: &TopicName,
        action: &BrokerAction,
        limit: Duration,
    ) -> Result<(), EngineError> {
        match action {
            BrokerAction::CreateTopic { partitions, settings, .. } => {
                let partitions = i32::try_from(*partitions)
                    .map_err(|_| failure(FailureKind::Other, "no topic has so many partitions"))?;
                let settings = settings.clone();
                self.create(
                    &NewTopic { topic: topic.clone(), partitions, replication: None, settings },
                    limit,
                )
            }
            BrokerAction::Close { .. } => self.close(topic, limit),
            BrokerAction::Open { previous, .. } => self.reopen(topic, previous.as_deref(), limit),
            BrokerAction::CommitAsMember { group, offsets, tag, aborted, .. } => {
                self.commit_as_member((topic, group), offsets, (tag.as_ref(), aborted), limit)
            }
        }
    }
}

impl fmt::Debug for KafkaMoves {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaMoves").field("cluster", &self.cluster.name).finish_non_exhaustive()
    }
}

fn count(topic: &TopicInfo) -> usize {
    usize::try_from(topic.partitions).unwrap_or_default()
}
