//! Looks up the partitions and the id of a topic.

use std::{collections::VecDeque, task::Waker, time::Duration};

use parking_lot::Mutex;
use rdkafka::ClientContext;

use super::{
    error::in_context,
    ffi::{
        self, Client, ErrorCode, PartitionMetadata, TopicIdRequest, TopicOverview, deadline, remaining,
        topic_overview,
    },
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

/// Sends topic id requests to one broker until a request fails, then to the next.
#[derive(Default)]
pub(super) struct TopicIdLookup {
    /// `None` is the controller: librdkafka finds it after all brokers were replaced, but mock clusters have none.
    brokers: Mutex<VecDeque<Option<i32>>>,
}

impl TopicIdLookup {
    /// Blocks until the cluster has described the topic.
    pub(super) fn topic_metadata(
        &self,
        client: &Client<impl ClientContext>,
        topic: &str,
        timeout: Duration,
    ) -> Result<TopicMetadata, EngineError> {
        let deadline = deadline(timeout);
        let failed = |code| in_context(code, &format!("cannot look up the id of topic {topic}"));
        let TopicOverview { partitions, brokers } = topic_overview(client, topic, timeout).map_err(failed)?;
        let partitions = info(&partitions).partitions;
        *self.brokers.lock() = brokers.iter().copied().map(Some).chain([None]).collect();
        let mut failure = ErrorCode::OPERATION_TIMED_OUT;
        for _ in brokers {
            let timeout = remaining(deadline) / 2;
            match self.send(client, topic, Waker::noop().clone(), timeout).map_err(failed)?.response(timeout)
            {
                Some(Ok(id)) => return Ok(TopicMetadata { id, partitions }),
                Some(Err(code)) => failure = code,
                None => {}
            }
            self.use_next_broker();
        }
        Err(failed(failure))
    }

    pub(super) fn send(
        &self,
        client: &Client<impl ClientContext>,
        topic: &str,
        waker: Waker,
        timeout: Duration,
    ) -> Result<TopicIdRequest, ErrorCode> {
        let broker = self.brokers.lock().front().copied().flatten();
        TopicIdRequest::send(client, topic, broker, waker, timeout)
    }

    pub(super) fn use_next_broker(&self) {
        let mut brokers = self.brokers.lock();
        let failed = brokers.pop_front();
        brokers.extend(failed);
    }
}
