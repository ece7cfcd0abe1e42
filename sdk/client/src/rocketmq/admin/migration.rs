//! The broker operations of a migration.

use std::time::Duration;

use zms_core::{
    metadata::name::{GroupName, TopicName},
    migration::{
        BrokerAction, BrokerQuery, BrokerResponse, Commit, FenceQuery, FenceSupport, GroupMembers,
        PartitionEnds, PendingDeliveries, TopicAccess, TopicFacts, WriteFence, WriteState,
    },
};

use super::{RocketMqAdmin, groups::Direction, pending::add_pending, seal::Stage};
use crate::{
    engine::{
        ClusterAdmin, EngineError, FailureKind, LogRange, NewTopic,
        inspect::Inspector,
        migration::{BrokerVersion, MigrationClient, TopicConfig},
        placeholder_member::StandbyMember,
        survey::{Survey, WatchedTopics},
        topic_admin::TopicAdmin,
    },
    rocketmq::{error::failure, names, protocol::release},
};

impl RocketMqAdmin {
    /// Brokers report whether they check rights, but not who has them. `RocketMQ` 5.3 has a second mechanism.
    async fn enforced_access(&self) -> Result<TopicAccess, EngineError> {
        for broker in self.cluster.all_brokers().await? {
            let switches =
                broker.settings(["aclEnable", "authenticationEnabled", "authorizationEnabled"]).await?;
            // Releases before 4.4 have no access control. A later one may have other switches, but it checks
            // nothing if it has answered a request without a signature.
            let is_unknown = switches.iter().all(Option::is_none)
                && broker.connection.signs_requests()
                && broker.connection.release().await?.may_be_in(release::V4_4_0..);
            if is_unknown || switches.iter().flatten().any(|value| value != "false") {
                return Ok(TopicAccess::Untold);
            }
        }
        Ok(TopicAccess::Unchecked)
    }

    fn topic_facts(&self, topic: &TopicName, timeout: Duration) -> Result<Option<TopicFacts>, EngineError> {
        let Some(info) = self.topic(topic, timeout)? else { return Ok(None) };
        Ok(Some(TopicFacts {
            partitions: usize::try_from(info.partitions).unwrap_or(0),
            leaderless: info
                .leaderless
                .into_iter()
                .filter_map(|partition| partition.try_into().ok())
                .collect(),
            settings: self.topic_settings(topic, timeout)?,
        }))
    }
}

impl MigrationClient for RocketMqAdmin {
    fn inspector(&self) -> Option<&dyn Inspector> {
        Some(self)
    }

    fn topic_admin(&self) -> Option<&dyn TopicAdmin> {
        Some(self)
    }

    fn admin(&self) -> Option<&dyn ClusterAdmin> {
        Some(self)
    }

    fn answer(
        &self,
        topic: &TopicName,
        query: &BrokerQuery,
        timeout: Duration,
    ) -> Result<BrokerResponse, EngineError> {
        Ok(match query {
            BrokerQuery::Identity { .. } => BrokerResponse::Identity(self.cluster_id(timeout)?),
            BrokerQuery::Topic { .. } => BrokerResponse::Topic(self.topic_facts(topic, timeout)?),
            BrokerQuery::Access { .. } => {
                BrokerResponse::Access(self.io.wait(timeout, self.enforced_access())?)
            }
            BrokerQuery::Ends { .. } => {
                let ends = |LogRange { low, high }| PartitionEnds { start: low, high, stable: high };
                BrokerResponse::Ends(self.log_ranges(topic, timeout)?.into_iter().map(ends).collect())
            }
            BrokerQuery::Writes { .. } => BrokerResponse::Writes(
                self.with_topic(topic, timeout, async |topic| self.topic_state(topic).await)?
                    .write_state(None),
            ),
            BrokerQuery::Committed { group, .. } => {
                let group = names::group(group.as_str())?;
                let offsets =
                    self.with_topic(topic, timeout, async |topic| self.offsets(&group, topic).await)?;
                let commit = |offset: Option<i64>| offset.map(|offset| Commit { offset, tag: None });
                BrokerResponse::Committed(offsets.into_iter().map(commit).collect())
            }
            BrokerQuery::Members { group, .. } => {
                let members = self.members(group, topic, timeout)?;
                let names = members.iter().map(|member| format!("{} at {}", member.client_id, member.host));
                BrokerResponse::Members(GroupMembers { count: members.len(), names: names.collect() })
            }
            BrokerQuery::Remainder { partition, from, to, .. } => {
                let partition = i32::try_from(*partition).unwrap_or(i32::MAX);
                BrokerResponse::Remainder(self.has_messages(topic, (partition, *from..*to), timeout)?)
            }
        })
    }

    fn topic_config(&self, topic: &TopicName, timeout: Duration) -> Result<Option<TopicConfig>, EngineError> {
        self.with_topic(topic, timeout, async |topic| {
            let route = self.cluster.existing_route(topic).await?;
            let (replication, settings) = (route.info().replication, self.settings_of(topic, &route).await?);
            Ok(Some(TopicConfig { replication, settings, ..TopicConfig::default() }))
        })
    }

    fn survey(&self, topics: &WatchedTopics, timeout: Duration) -> Result<Option<Survey>, EngineError> {
        self.io.wait(timeout, self.survey_masters(topics)).map(Some)
    }

    fn ping(&self, timeout: Duration) -> Result<Option<()>, EngineError> {
        self.io.wait(timeout, self.cluster.ping()).map(Some)
    }

    /// Returns the number of brokers that can hold a replica of one partition.
    fn broker_count(&self, timeout: Duration) -> Result<Option<usize>, EngineError> {
        let live = self.io.wait(timeout, self.cluster.live_brokers())?;
        live.values()
            .map(|broker| broker.broker_addrs.len())
            .min()
            .map(Some)
            .ok_or_else(|| self.cluster.no_broker())
    }

    fn create_topic(
        &self,
        topic: &NewTopic,
        validate_only: bool,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError> {
        if validate_only {
            self.io.wait(timeout, self.plan_queues(topic))?;
        } else if let Err(error) = ClusterAdmin::create_topic(self, topic, timeout) {
            self.topic(&topic.topic, timeout)?
                .filter(|found| found.partitions >= topic.partitions)
                .ok_or(error)?;
        }
        Ok(Some(()))
    }

    fn add_partitions(
        &self,
        topic: &TopicName,
        total: usize,
        validate_only: bool,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError> {
        self.with_topic(topic, timeout, async |topic| self.grow(topic, total, validate_only).await).map(Some)
    }

    fn fence_support(
        &self,
        topic: &TopicName,
        query: &FenceQuery,
        timeout: Duration,
    ) -> Result<Option<FenceSupport>, EngineError> {
        self.with_topic(topic, timeout, async |topic| {
            let state = self.topic_state(topic).await?;
            let mut pending = PendingDeliveries::default();
            if let Some(groups) = &query.pending_of {
                for broker in state.brokers() {
                    add_pending(&mut pending, &self.timers, broker, topic, groups).await?;
                }
            }
            Ok(Some(FenceSupport::sealing(state.seal(), pending)))
        })
    }

    fn fence_state(
        &self,
        topic: &TopicName,
        fence: &WriteFence,
        timeout: Duration,
    ) -> Result<Option<WriteState>, EngineError> {
        let state = self.with_topic(topic, timeout, async |topic| self.topic_state(topic).await)?;
        Ok(Some(state.write_state(fence.seal.as_ref())))
    }

    fn set_fence(
        &self,
        topic: &TopicName,
        fence: &WriteFence,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError> {
        let Some(seal) = &fence.seal else { return Ok(None) };
        self.with_topic(topic, timeout, async |topic| {
            self.set_stage(topic, Stage::of(seal), Some(seal)).await
        })
        .map(Some)
    }

    fn remove_fence(
        &self,
        topic: &TopicName,
        fence: &WriteFence,
        timeout: Duration,
    ) -> Result<Option<()>, EngineError> {
        self.with_topic(topic, timeout, async |topic| {
            self.set_stage(topic, Stage::Open, fence.seal.as_ref()).await
        })
        .map(Some)
    }

    fn carry_out(
        &self,
        topic: &TopicName,
        action: &BrokerAction,
        timeout: Duration,
    ) -> Result<(), EngineError> {
        match action {
            BrokerAction::CreateTopic { partitions, .. } => {
                let partitions = i32::try_from(*partitions).unwrap_or(i32::MAX);
                let topic =
                    NewTopic { topic: topic.clone(), partitions, replication: None, settings: [].into() };
                MigrationClient::create_topic(self, &topic, false, timeout).map(drop)
            }
            BrokerAction::Close { .. } => Err(failure(
                FailureKind::Unsuited,
                "a RocketMQ topic is closed only by a seal in the migration's record",
            )),
            BrokerAction::Open { .. } => self.remove_fence(topic, &WriteFence::default(), timeout).map(drop),
            // Without commit metadata, an aborted migration's start offset stays valid. The group then starts no later.
            BrokerAction::CommitAsMember { group, offsets, .. } => {
                let offsets: Vec<_> = (0..).zip(offsets.iter().copied()).collect();
                self.commit_for_empty_group(group, topic, &offsets, Direction::Forward, timeout)
            }
        }
    }

    fn serve_dry_run(&self) {}

    fn join_standby(
        &self,
        _: &TopicName,
        _: &GroupName,
        _: Duration,
    ) -> Result<Option<Box<dyn StandbyMember>>, EngineError> {
        Ok(None)
    }

    fn broker_version(&self, _: &TopicName, _: Duration) -> Result<Option<BrokerVersion>, EngineError> {
        Ok(None)
    }

    fn validate_fence_removal(
        &self,
        _: &TopicName,
        _: &WriteFence,
        _: Duration,
    ) -> Result<Option<()>, EngineError> {
        Ok(None)
    }
}
