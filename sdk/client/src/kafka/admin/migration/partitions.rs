//! Adds partitions to a topic.

use std::time::Duration;

use rdkafka::error::RDKafkaErrorCode as Code;
use zms_core::metadata::name::TopicName;

use crate::{
    engine::{EngineError, FailureKind},
    kafka::{
        admin::{KafkaAdmin, throttle::Waiting},
        error::from_client_error,
        ffi,
    },
};

/// How controllers describe a count that the topic has reached, with `ZooKeeper` and with `KRaft`.
const REACHED: [&str; 2] = ["already has", "currently has"];

pub(super) fn ensure_partitions(
    admin: &KafkaAdmin,
    topic: &TopicName,
    total: usize,
    validate_only: bool,
    timeout: Duration,
) -> Result<(), EngineError> {
    let deadline = ffi::deadline(timeout);
    // Clients are paused while the partitions are added.
    let waiting = if validate_only { Waiting::BeforeAndAfter } else { Waiting::WithinTimeout };
    admin.request_creation(timeout, waiting, |client, left| {
        let Err(error) = ffi::create_partitions(client, topic.as_str(), total, validate_only, left) else {
            return Ok(());
        };
        match error.code.known() {
            Some(Code::InvalidPartitions) if REACHED.iter().any(|text| error.text.contains(text)) => Ok(()),
            Some(
                Code::InvalidArgument
                | Code::InvalidRequest
                | Code::ReassignmentInProgress
                | Code::UnknownTopicOrPartition,
            ) => Err(EngineError { kind: FailureKind::Rejected, ..from_client_error(&error) }),
            _ => Err(from_client_error(&error)),
        }
    })?;
    if !validate_only {
        admin.await_leaders(topic, total, ffi::remaining(deadline));
    }
    Ok(())
}
