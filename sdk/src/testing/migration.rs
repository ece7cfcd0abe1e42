//! The migration engine of a sandbox.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use zms_core::{
    metadata::{
        ClusterSpec,
        name::{ClusterName, GroupName, TopicName},
    },
    migration::{
        BrokerAction, BrokerQuery, BrokerResponse, CoordinatorConfig, FenceQuery, FenceSupport, GroupMembers,
        TopicAccess, TopicFacts, WriteFence, WriteState,
    },
};
use zms_sdk_client::{
    engine::{
        ClusterAdmin, Engine, EngineError, FailureKind, NewTopic, OpenError,
        inspect::Inspector,
        migration::{
            BrokerVersion, HistoryCopier, MigrationClient, MigrationEngine, TopicConfig, start_commits,
        },
        placeholder_member::StandbyMember,
        survey::{Survey, WatchedTopics},
        topic_admin::TopicAdmin,
    },
    registry::port::SharedRegistry,
};

use crate::kafka::KafkaEngine;

/// Returns short waits. A sandbox has no lagging replicas and no unregistered producers.
pub(super) fn settings() -> CoordinatorConfig {
    CoordinatorConfig {
        name: "the test".to_owned(),
        quiet: Duration::from_millis(20),
        lag: Duration::from_millis(20),
        linger: Duration::ZERO,
        rest: Duration::ZERO,
        back_off: Duration::from_millis(100),
    }
}

/// Forwards what the mock cluster supports. The mock cannot fence a topic or list a group's members, so a fence is only
/// recorded here, without blocking writes, and every group is reported as empty.
#[derive(Debug, Default)]
pub(super) struct SandboxEngine {
    kafka: KafkaEngine,
    closed: Closed,
}

type Closed = Arc<Mutex<BTreeSet<(ClusterName, TopicName)>>>;

impl MigrationEngine for SandboxEngine {
    fn open_for_moves(&self, cluster: &ClusterSpec) -> Result<Arc<dyn MigrationClient>, OpenError> {
        Ok(Arc::new(SandboxCluster {
            name: cluster.name.clone(),
            admin: self.kafka.open_admin(cluster)?,
            kafka: self.kafka.open_for_moves(cluster)?,
            closed: Arc::clone(&self.closed),
        }))
    }

    fn history_copier(
        &self,
        _: &TopicName,
        _: &ClusterSpec,
        _: &ClusterSpec,
    ) -> Result<Option<Box<dyn HistoryCopier>>, OpenError> {
        Ok(None)
    }

    fn with_registry(&self, _: &SharedRegistry) -> Option<Arc<dyn MigrationEngine>> {
        None
    }
}

#[derive(Debug)]
struct SandboxCluster {
    name: ClusterName,
    admin: Arc<dyn ClusterAdmin>,
    kafka: Arc<dyn MigrationClient>,
    closed: Closed,
}

impl SandboxCluster {
    fn writes(&self, topic: &TopicName) -> WriteState {
        if self.closed.lock().contains(&(self.name.clone(), topic.clone())) {
            WriteState::Closed
        } else {
            WriteState::Open { previous: None }
        }
    }

    fn topic(&self, topic: &TopicName, timeout: Duration) -> Result<Option<TopicFacts>, EngineError> {
        Ok(self.admin.topic(topic, timeout)?.map(|found| TopicFacts {
            partitions: usize::try_from(found.partitions).unwrap_or_default(),
            ..TopicFacts::default()
        }))
    }
}

impl MigrationClient for SandboxCluster {
    fn answer(
        &self,
        topic: &TopicName,
        query: &BrokerQuery,
        timeout: Duration,
    ) -> Result<BrokerResponse, EngineError> {
        match query {
            BrokerQuery::Topic { .. } => self.topic(topic, timeout).map(BrokerResponse::Topic),
            BrokerQuery::Writes { .. } => Ok(BrokerResponse::Writes(self.writes(topic))),
            BrokerQuery::Members { .. } => Ok(BrokerResponse::Members(GroupMembers::default())),
            BrokerQuery::Access { .. } => Ok(BrokerResponse::Access(TopicAccess::Unchecked)),
            BrokerQuery::Identity { .. }
            | BrokerQuery::Ends { .. }
            | BrokerQuery::Committed { .. }
            | BrokerQuery::Remainder { .. } => self.kafka.answer(topic, query, timeout),
        }
    }

    fn carry_out(
        &self,
        topic: &TopicName,
        action: &BrokerAction,
        timeout: Duration,
    ) -> Result<(), EngineError> {
        match action {
            BrokerAction::Close { .. } => {
                self.closed.lock().insert((self.name.clone(), topic.clone()));
            }
            BrokerAction::Open { .. } => {
                self.closed.lock().remove(&(self.name.clone(), topic.clone()));
            }
            BrokerAction::CommitAsMember { group, offsets, tag, .. } => {
                self.admin.set_positions(group, topic, &start_commits(offsets, tag.as_ref()), timeout)?;
            }
            BrokerAction::CreateTopic { .. } => {
                let reason = format!("create {topic} with Sandbox::topic, which does so on every cluster");
                return Err(EngineError { kind: FailureKind::UnknownTopic, reason });
            }
        }
        Ok(())
    }

    fn inspector(&self) -> Option<&dyn Inspector> {
        None
    }

    fn topic_admin(&self) -> Option<&dyn TopicAdmin> {
        None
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

    fn admin(&self) -> Option<&dyn ClusterAdmin> {
        None
    }

    fn topic_config(&self, _: &TopicName, _: Duration) -> Result<Option<TopicConfig>, EngineError> {
        Ok(None)
    }

    fn survey(&self, _: &WatchedTopics, _: Duration) -> Result<Option<Survey>, EngineError> {
        Ok(None)
    }

    fn ping(&self, _: Duration) -> Result<Option<()>, EngineError> {
        Ok(None)
    }

    fn broker_count(&self, _: Duration) -> Result<Option<usize>, EngineError> {
        Ok(None)
    }

    fn create_topic(&self, _: &NewTopic, _: bool, _: Duration) -> Result<Option<()>, EngineError> {
        Ok(None)
    }

    fn add_partitions(
        &self,
        _: &TopicName,
        _: usize,
        _: bool,
        _: Duration,
    ) -> Result<Option<()>, EngineError> {
        Ok(None)
    }

    fn broker_version(&self, _: &TopicName, _: Duration) -> Result<Option<BrokerVersion>, EngineError> {
        Ok(None)
    }

    fn fence_support(
        &self,
        _: &TopicName,
        _: &FenceQuery,
        _: Duration,
    ) -> Result<Option<FenceSupport>, EngineError> {
        Ok(None)
    }

    fn fence_state(
        &self,
        _: &TopicName,
        _: &WriteFence,
        _: Duration,
    ) -> Result<Option<WriteState>, EngineError> {
        Ok(None)
    }

    fn set_fence(&self, _: &TopicName, _: &WriteFence, _: Duration) -> Result<Option<()>, EngineError> {
        Ok(None)
    }

    fn remove_fence(&self, _: &TopicName, _: &WriteFence, _: Duration) -> Result<Option<()>, EngineError> {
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
