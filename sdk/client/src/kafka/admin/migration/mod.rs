//! The broker operations of a migration, as functions of the admin client.

mod copy;
mod fence_support;
mod group_listing;
mod inspect;
pub(super) mod log_scan;
mod member;
mod partitions;
mod queries;

mod topic_config;
mod version;
mod write_fence;

pub(crate) use copy::KafkaCopier;

use std::time::Duration;

use zms_core::{
    metadata::name::{GroupName, TopicName},
    migration::{
        BrokerAction, BrokerQuery, BrokerResponse, FenceQuery, FenceSupport, WriteFence, WriteState,
    },
};

use self::{
    fence_support::available_fences,
    member::{StartOffsets, commit_as_member, placeholder::join_as_placeholder},
    partitions::ensure_partitions,
    queries::{committed_offsets, group_consumers, partition_ends, topic_facts},
    topic_config::{read_topic_config, validate_topic},
    version::oldest_broker_version,
    write_fence::{close_topic, remove_fence, reopen_topic, set_fence, validate_fence_removal, write_state},
};
use super::{DryRunCache, KafkaAdmin};
use crate::{
    engine::{
        ClusterAdmin, EngineError, FailureKind, NewTopic,
        inspect::Inspector,
        migration::{BrokerVersion, MigrationClient, TopicConfig},
        placeholder_member::StandbyMember,
        survey::{Survey, WatchedTopics},
        topic_admin::TopicAdmin,
    },
    kafka::error::failure,
};

impl MigrationClient for KafkaAdmin {
    fn inspector(&self) -> Option<&dyn Inspector> {
        Some(self)
    }

    fn topic_admin(&self) -> Option<&dyn TopicAdmin> {
        Some(self)
    }

    fn serve_dry_run(&self) {
        self.dry_run.get_or_init(DryRunCache::default);
    }

    fn join_standby(
        &self,
        topic: &TopicName,
        group: &GroupName,
        timeout: Duration,
    ) -> Result<Option<Box<dyn StandbyMember>>, EngineError> {
        join_as_placeholder(self, topic, group, timeout).map(Some)
    }

    fn answer(
        &self,
        topic: &TopicName,
        query: &BrokerQuery,
        timeout: Duration,
    ) -> Result<BrokerResponse, EngineError> {
        match query {
            BrokerQuery::Identity { .. } => self.cluster_id(timeout).map(BrokerResponse::Identity),
            BrokerQuery::Topic { .. } => topic_facts(self, topic, timeout).map(BrokerResponse::Topic),
            BrokerQuery::Access { .. } => self.access(topic, timeout).map(BrokerResponse::Access),
            BrokerQuery::Ends { .. } => partition_ends(self, topic, timeout).map(BrokerResponse::Ends),
            BrokerQuery::Writes { .. } => self
                .read_despite_throttle(timeout, |timeout| {
                    write_state(self, topic, &WriteFence::default(), timeout)
                })
                .map(BrokerResponse::Writes),
            BrokerQuery::Committed { group, .. } => {
                committed_offsets(self, topic, group, timeout).map(BrokerResponse::Committed)
            }
            BrokerQuery::Members { group, .. } => {
                group_consumers(self, group, topic, timeout).map(BrokerResponse::Members)
            }
            BrokerQuery::Remainder { partition, from, to, .. } => {
                let partition = i32::try_from(*partition)
                    .map_err(|_| failure(FailureKind::UnknownTopic, "the partition is out of range"))?;
                self.has_messages(topic, (partition, *from..*to), timeout).map(BrokerResponse::Remainder)
            }
        }
    }

    fn admin(&self) -> Option<&dyn ClusterAdmin> {
        Some(self)
    }

    fn topic_config(&self, topic: &TopicName, timeout: Duration) -> Result<Option<TopicConfig>, EngineError> {
        read_topic_config(self, topic, timeout).map(Some)
    }

    fn survey(&self, topics: &WatchedTopics, timeout: Duration) -> Result<Option<Survey>, EngineError> {
        self.survey_brokers(topics, timeout).map(Some)
    }

    fn ping(&self, timeout: Duration) -> Result<Option<()>, EngineError> {
        self.broker_ids(timeout)?;
        Ok(Some(()))
    }

    fn broker_count(&self, timeout: Duration) -> Result<Option<usize>, EngineError> {
        let brokers = self.broker_ids(timeout)?;
        Ok(Some(brokers.len()))
    }

    fn create_topic(
        &self,
        topic: &NewTopic,
        validate_only: bool,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError> {
        let request = if validate_only { validate_topic } else { Self::ensure_topic };
        request(self, topic, timeout).map(Some)
    }

    fn add_partitions(
        &self,
        topic: &TopicName,
        total: usize,
        validate_only: bool,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError> {
        ensure_partitions(self, topic, total, validate_only, timeout).map(Some)
    }

    fn broker_version(
        &self,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<Option<BrokerVersion>, EngineError> {
        self.read_despite_throttle(timeout, |timeout| oldest_broker_version(self, topic, timeout)).map(Some)
    }

    fn fence_support(
        &self,
        topic: &TopicName,
        query: &FenceQuery,
        timeout: Duration,
    ) -> Result<Option<FenceSupport>, EngineError> {
        self.read_despite_throttle(timeout, |timeout| available_fences(self, topic, query, timeout)).map(Some)
    }

    fn fence_state(
        &self,
        topic: &TopicName,
        fence: &WriteFence,
        timeout: Duration,
    ) -> Result<Option<WriteState>, EngineError> {
        self.read_despite_throttle(timeout, |timeout| write_state(self, topic, fence, timeout)).map(Some)
    }

    fn set_fence(
        &self,
        topic: &TopicName,
        fence: &WriteFence,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError> {
        set_fence(self, topic, fence, timeout).map(Some)
    }

    fn remove_fence(
        &self,
        topic: &TopicName,
        fence: &WriteFence,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError> {
        remove_fence(self, topic, fence, timeout).map(Some)
    }

    fn validate_fence_removal(
        &self,
        topic: &TopicName,
        fence: &WriteFence,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError> {
        validate_fence_removal(self, topic, fence, timeout).map(Some)
    }

    fn carry_out(
        &self,
        topic: &TopicName,
        action: &BrokerAction,
        timeout: Duration,
    ) -> Result<(), EngineError> {
        match action {
            BrokerAction::CreateTopic { partitions, settings, .. } => {
                let partitions = i32::try_from(*partitions)
                    .map_err(|_| failure(FailureKind::Other, "the partition count is out of range"))?;
                let settings = settings.clone();
                let topic = NewTopic { topic: topic.clone(), partitions, replication: None, settings };
                self.ensure_topic(&topic, timeout)
            }
            BrokerAction::Close { .. } => close_topic(self, topic, timeout),
            BrokerAction::Open { previous, .. } => reopen_topic(self, topic, previous.as_deref(), timeout),
            BrokerAction::CommitAsMember { group, offsets, tag, aborted, .. } => {
                let start = StartOffsets { offsets, tag: tag.as_ref(), aborted };
                commit_as_member(self, topic, group, &start, timeout)
            }
        }
    }
}
