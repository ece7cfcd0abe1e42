//! Reads a topic's configuration, and validates that of a new topic.

use std::time::Duration;

use rdkafka::error::RDKafkaErrorCode as Code;
use zms_core::{metadata::name::TopicName, migration::ConfigFence};

use crate::{
    engine::{EngineError, FailureKind, NewTopic, migration::TopicConfig},
    kafka::{
        admin::{KafkaAdmin, throttle::Waiting},
        error::{failure, from_client_error, from_code},
        ffi::{self, ConfigEntry, Resource},
    },
};

pub(super) fn read_topic_config(
    admin: &KafkaAdmin,
    topic: &TopicName,
    timeout: Duration,
) -> Result<TopicConfig, EngineError> {
    let replication = admin.existing_topic(topic, timeout)?.replication;
    let entries = config_entries(admin, Resource::Topic(topic.as_str()), timeout)?;
    if !entries.iter().any(|entry| entry.name == ConfigFence::LIMIT) {
        return Err(failure(FailureKind::Other, "the DescribeConfigs response lacks max.message.bytes"));
    }
    let overrides =
        entries.iter().filter(|entry| entry.is_topic_override).map(|entry| entry.name.clone()).collect();
    let settings = entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect();
    Ok(TopicConfig { replication, settings, overrides })
}

pub(super) fn validate_topic(
    admin: &KafkaAdmin,
    topic: &NewTopic,
    timeout: Duration,
) -> Result<(), EngineError> {
    admin.request_creation(timeout, Waiting::Before, |client, left| {
        let Err(error) = ffi::create_topic(client, topic, true, left) else { return Ok(()) };
        match error.code.known() {
            // The creation would succeed too. Another coordinator may have been quicker.
            Some(Code::TopicAlreadyExists) => Ok(()),
            Some(Code::InvalidConfig | Code::PolicyViolation) if !error.text.is_empty() => {
                Err(failure(FailureKind::Rejected, error.text))
            }
            _ => Err(from_client_error(&error)),
        }
    })
}

pub(super) fn config_entries(
    admin: &KafkaAdmin,
    resource: Resource<'_>,
    timeout: Duration,
) -> Result<Vec<ConfigEntry>, EngineError> {
    admin.request(timeout, |_, left| admin.configs(resource, left).map_err(from_code))
}
