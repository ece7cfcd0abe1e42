//! Looks up the partitions and the id of a topic.

use std::time::Duration;

use rdkafka::ClientContext;

use super::{
    error::in_context,
    ffi::{self, Client, ErrorCode, PartitionMetadata},
};
use crate::engine::{EngineError, TopicInfo, TopicMetadata};

/// Describes a topic, or returns `None` if it does not exist.
pub(super) fn topic_info(
    client: &Client<impl ClientContext>,
    topic: &str,
    timeout: Duration,
) -> Result<Option<TopicInfo>, EngineError> {
    describe(topic, ffi::topic_partitions(client, topic, timeout))
}

/// Converts the metadata response for a topic.
pub(super) fn describe(
    topic: &str,
    partitions: Result<Vec<PartitionMetadata>, ErrorCode>,
) -> Result<Option<TopicInfo>, EngineError> {
    match partitions {
        Ok(partitions) => Ok(Some(info(&partitions))),
        Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::UNKNOWN_TOPIC) => Ok(None),
        Err(code) => Err(in_context(code, &format!("topic {topic}"))),
    }
}

fn info(partitions: &[PartitionMetadata]) -> TopicInfo {
    TopicInfo {
        partitions: i32::try_from(partitions.len()).unwrap_or(i32::MAX),
        leaderless: partitions.iter().filter(|it| it.leader < 0).map(|it| it.id).collect(),
        replication: partitions.iter().map(|it| it.replicas).min().unwrap_or(0),
    }
}

/// Returns a topic's id and partition count.
pub(super) fn topic_metadata(
    client: &Client<impl ClientContext>,
    topic: &str,
    timeout: Duration,
) -> Result<TopicMetadata, EngineError> {
    ffi::topic_metadata(client, topic, timeout)
        .map_err(|code| in_context(code, &format!("cannot look up the id of topic {topic}")))
}
