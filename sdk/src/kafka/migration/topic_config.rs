//! Reads a topic's configuration, and validates that of a new topic.

use std::time::Duration;

use rdkafka::error::RDKafkaErrorCode as Code;
use zms_core::{metadata::name::TopicName, migration::ConfigFence};

use super::KafkaMoves;
use crate::{
    engine::{EngineError, FailureKind, NewTopic, migration::TopicConfig},
    kafka::{
        error::{coded, failure, reported},
        ffi::{self, Resource},
    },
};

impl KafkaMoves {
    pub(super) fn read_topic_config(
        &self,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<TopicConfig, EngineError> {
        let replication = self.admin.known(topic, timeout)?.replication;
        let entries = self.admin.request(timeout, |client, left| {
            let pending = ffi::describe_configs(client, Resource::Topic(topic.as_str()), None, left);
            pending.map_err(coded)?.answer().map_err(coded)
        })?;
        if !entries.iter().any(|entry| entry.name == ConfigFence::LIMIT) {
            return Err(failure(FailureKind::Other, "the DescribeConfigs response lacks max.message.bytes"));
        }
        let overrides =
            entries.iter().filter(|entry| entry.is_topic_override).map(|entry| entry.name.clone()).collect();
        let settings = entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect();
        Ok(TopicConfig { replication, settings, overrides })
    }

    pub(super) fn validate_topic(&self, topic: &NewTopic, timeout: Duration) -> Result<(), EngineError> {
        self.admin.request(timeout, |client, left| {
            let Err(error) = ffi::create_topic(client, topic, true, left) else { return Ok(()) };
            match error.code.known() {
                Some(Code::InvalidConfig | Code::PolicyViolation) if !error.text.is_empty() => {
                    Err(failure(FailureKind::Rejected, error.text))
                }
                _ => Err(reported(&error)),
            }
        })
    }
}
