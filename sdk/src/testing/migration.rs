//! The clusters of a sandbox as whoever moves a topic sees them.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use zms_core::{
    consumer::commit_metadata::{CommitMetadata, StartTag},
    metadata::{
        ClusterSpec,
        name::{ClusterName, GroupName, TopicName},
    },
    migration::{
        BrokerAction, BrokerQuery, BrokerResponse, CoordinatorConfig, GroupMembers, TopicAccess, TopicFacts,
        WriteState,
    },
};

use crate::{
    engine::{
        ClusterAdmin, CommittedOffset, Engine, EngineError, FailureKind, OpenError,
        migration::{MigrationClient, MigrationEngine},
    },
    kafka::KafkaEngine,
};

/// A real cluster's brokers may be behind one another, and strangers may write to it. Nothing of that is in a sandbox.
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

/// Asks the mock what it can answer. It can neither close a topic nor tell who is a member of a group: the first is noted
/// here and keeps nobody from writing, the second counts as nobody.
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

    fn topic(&self, topic: &TopicName, limit: Duration) -> Result<Option<TopicFacts>, EngineError> {
        let found = self.admin.topic(topic, limit)?;
        Ok(found.map(|found| TopicFacts {
            partitions: usize::try_from(found.partitions).unwrap_or_default(),
            ..TopicFacts::default()
        }))
    }

    fn commit(
        &self,
        (topic, group): (&TopicName, &GroupName),
        offsets: &[i64],
        tag: Option<&StartTag>,
        limit: Duration,
    ) -> Result<(), EngineError> {
        let start = CommitMetadata { start: tag.cloned(), ..CommitMetadata::default() };
        let positions = (0..).zip(offsets).map(|(partition, &offset)| CommittedOffset {
            partition,
            offset,
            metadata: start.encode(offset, LONGEST_TEXT),
        });
        self.admin.set_positions(group, topic, &positions.collect::<Vec<_>>(), limit)
    }
}

/// Longest text beside a position.
const LONGEST_TEXT: usize = 4096;

impl MigrationClient for SandboxCluster {
    fn answer(
        &self,
        topic: &TopicName,
        fact: &BrokerQuery,
        limit: Duration,
    ) -> Result<BrokerResponse, EngineError> {
        match fact {
            BrokerQuery::Topic { .. } => self.topic(topic, limit).map(BrokerResponse::Topic),
            BrokerQuery::Writes { .. } => Ok(BrokerResponse::Writes(self.writes(topic))),
            BrokerQuery::Members { .. } => Ok(BrokerResponse::Members(GroupMembers::default())),
            BrokerQuery::Access { .. } => Ok(BrokerResponse::Access(TopicAccess::Unchecked)),
            BrokerQuery::Identity { .. }
            | BrokerQuery::Ends { .. }
            | BrokerQuery::Committed { .. }
            | BrokerQuery::Remainder { .. } => self.kafka.answer(topic, fact, limit),
        }
    }

    fn carry_out(
        &self,
        topic: &TopicName,
        action: &BrokerAction,
        limit: Duration,
    ) -> Result<(), EngineError> {
        match action {
            BrokerAction::Close { .. } => {
                self.closed.lock().insert((self.name.clone(), topic.clone()));
            }
            BrokerAction::Open { .. } => {
                self.closed.lock().remove(&(self.name.clone(), topic.clone()));
            }
            BrokerAction::CommitAsMember { group, offsets, tag, .. } => {
                self.commit((topic, group), offsets, tag.as_ref(), limit)?;
            }
            BrokerAction::CreateTopic { .. } => {
                let reason = format!("create {topic} with Sandbox::topic, which does so on every cluster");
                return Err(EngineError { kind: FailureKind::UnknownTopic, reason });
            }
        }
        Ok(())
    }
}
