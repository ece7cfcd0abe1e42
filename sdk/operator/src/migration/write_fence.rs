//! Applies the fence that a topic's record describes to broker requests. The brokers alone cannot tell a fence's ACLs from
//! an operator's, and do not know the settings that it replaced.

use std::time::Duration;

use zms_core::{
    metadata::{
        name::{ClusterName, TopicName},
        path,
    },
    migration::{
        BrokerAction, BrokerQuery, BrokerResponse, FenceQuery, FenceResponse, ObservedState, Record,
        TopicAccess, WriteFence,
    },
};
use zms_sdk_client::engine::{EngineError, FailureKind, migration::MigrationClient};

use super::{
    clusters::Clusters,
    late_java::{cutover_change, last_change},
};

/// The record's state of the fence on one cluster.
#[derive(Default)]
pub(super) struct RecordedFence {
    fence: Option<WriteFence>,
    /// The migration has chosen its fence, so the engine's default must not be used.
    is_chosen: bool,
}

impl RecordedFence {
    pub(super) fn answer(
        &self,
        client: &dyn MigrationClient,
        topic: &TopicName,
        query: &BrokerQuery,
        timeout: Duration,
    ) -> Result<BrokerResponse, EngineError> {
        let Some(fence) = &self.fence else { return client.answer(topic, query, timeout) };
        if let BrokerQuery::Writes { .. } = query {
            let writes = client.fence_state(topic, fence, timeout)?;
            return writes.map(BrokerResponse::Writes).ok_or_else(unsupported);
        }
        let mut answer = client.answer(topic, query, timeout)?;
        if let (BrokerResponse::Access(TopicAccess::Acls(acls)), Some(own)) = (&mut answer, fence.acl) {
            own.remove_from(acls);
        }
        Ok(answer)
    }

    pub(super) fn carry_out(
        &self,
        client: &dyn MigrationClient,
        topic: &TopicName,
        action: &BrokerAction,
    ) -> Result<(), EngineError> {
        let timeout = BrokerAction::LIMIT;
        match (action, &self.fence) {
            (BrokerAction::Close { .. }, Some(fence)) => {
                client.set_fence(topic, fence, timeout)?.ok_or_else(unsupported)
            }
            (BrokerAction::Open { .. }, Some(fence)) => {
                client.remove_fence(topic, fence, timeout)?.ok_or_else(unsupported)
            }
            (BrokerAction::Close { .. }, None) if self.is_chosen => Err(EngineError {
                kind: FailureKind::Unsuited,
                reason: "the cluster permits no safe write fence".to_owned(),
            }),
            _ => client.carry_out(topic, action, timeout),
        }
    }
}

fn registry_error(error: impl std::error::Error) -> EngineError {
    EngineError { kind: FailureKind::Other, reason: error.to_string() }
}

fn unsupported() -> EngineError {
    let reason = "this engine does not support the write fence in the topic's record".to_owned();
    EngineError { kind: FailureKind::Unsuited, reason }
}

impl Clusters {
    pub(super) async fn fence_for_query(
        &self,
        topic: &TopicName,
        query: &BrokerQuery,
    ) -> Result<RecordedFence, EngineError> {
        match query {
            BrokerQuery::Writes { cluster } | BrokerQuery::Access { cluster } => {
                self.recorded_fence(topic, cluster).await
            }
            _ => Ok(RecordedFence::default()),
        }
    }

    pub(super) async fn recorded_fence(
        &self,
        topic: &TopicName,
        cluster: &ClusterName,
    ) -> Result<RecordedFence, EngineError> {
        let path = path::migration(topic);
        let node = self.registry.read(&path).await.map_err(registry_error)?;
        let record = node.map_or(Ok(None), |node| Record::parse(&path, &node.data));
        let Some(record) = record.map_err(registry_error)? else { return Ok(RecordedFence::default()) };
        Ok(RecordedFence {
            fence: record.write_fence(cluster),
            is_chosen: record.chosen_fence(cluster).is_some(),
        })
    }

    /// Returns `None` if the engine offers no choice of fence.
    pub(super) async fn fence_response(
        &self,
        topic: &TopicName,
        query: FenceQuery,
        state: &ObservedState,
    ) -> Result<Option<FenceResponse>, EngineError> {
        let (name, cluster) = (topic.clone(), query.cluster.clone());
        let support =
            self.query(&cluster, move |client, timeout| client.fence_support(&name, &query, timeout));
        let Some(support) = support.await? else { return Ok(None) };
        let mut response = FenceResponse::new(support);
        // A Java client never writes to its registration, so the node's last change is its creation.
        for name in java_producers(state) {
            let path = format!("{}/{name}", path::topic(topic));
            let created = last_change(&self.registry, &path).await.map_err(registry_error)?;
            response.java_producers.extend(created.map(|created| (name.to_owned(), created)));
        }
        if !response.java_producers.is_empty() {
            response.topic_changed =
                cutover_change(&self.registry, topic, state).await.map_err(registry_error)?;
        }
        Ok(Some(response))
    }
}

pub(super) fn java_producers(state: &ObservedState) -> Vec<&str> {
    state.producers.iter().filter(|(_, data)| data.is_none()).map(|(name, _)| name.as_str()).collect()
}
