//! Creates topics.

use std::{thread, time::Duration};

use rdkafka::types::RDKafkaErrorCode as Code;
use zms_core::text::escaped;

use super::{KafkaAdmin, throttle::Waiting};
use crate::{
    engine::{ClusterAdmin, EngineError, FailureKind, NewTopic},
    kafka::{
        error::{failure, from_client_error},
        ffi::{self, deadline, remaining},
    },
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct FailedCreation {
    pub(super) error: EngineError,
    /// The controller has a topic of this name, which the brokers may not report yet.
    is_taken: bool,
}

impl KafkaAdmin {
    pub(super) fn create(&self, topic: &NewTopic, timeout: Duration) -> Result<(), FailedCreation> {
        let deadline = deadline(timeout);
        let mut is_taken = false;
        let mut create = |topic: &NewTopic| {
            self.request_creation(remaining(deadline), Waiting::Before, |client, left| {
                ffi::create_topic(client, topic, false, left).map_err(|error| {
                    is_taken = error.code.known() == Some(Code::TopicAlreadyExists);
                    let error = from_client_error(&error);
                    failure(error.kind, format!("topic {}: {error}", topic.topic))
                })
            })
        };
        let result = match create(topic) {
            // Before Kafka 2.4 a request cannot leave the replication factor to the brokers.
            Err(error) if error.kind == FailureKind::Unsuited && topic.replication.is_none() => self
                .default_replication(remaining(deadline))
                .and_then(|factor| create(&NewTopic { replication: Some(factor), ..topic.clone() })),
            result => result,
        };
        result.map_err(|error| FailedCreation { error, is_taken })?;
        // A quota may have delayed the request beyond the deadline.
        self.await_existence(&topic.topic, true, timeout);
        self.await_leaders(&topic.topic, usize::try_from(topic.partitions).unwrap_or(0), timeout);
        Ok(())
    }

    /// Creates a topic unless it exists. Another client, or an earlier request that has timed out, may be
    /// creating it too.
    pub(super) fn ensure_topic(&self, topic: &NewTopic, timeout: Duration) -> Result<(), EngineError> {
        // Each request has its own timeout, because a quota may delay the one before it.
        let exists = || self.topic(&topic.topic, timeout).map(|found| found.is_some());
        if exists()? {
            return Ok(());
        }
        let Err(FailedCreation { error, is_taken }) = self.create(topic, timeout) else { return Ok(()) };
        let deadline = deadline(if is_taken { timeout } else { Duration::ZERO });
        while !exists().unwrap_or(false) {
            if remaining(deadline).is_zero() {
                return Err(error);
            }
            thread::sleep(POLL_INTERVAL);
        }
        tracing::debug!(topic = %topic.topic, error = %escaped(&error),
            "another request has created the topic");
        Ok(())
    }
}
