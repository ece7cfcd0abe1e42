//! Infers the brokers' Kafka version. librdkafka does not expose the `ApiVersions` response.

use std::time::Duration;

use zms_core::metadata::name::TopicName;

use crate::{
    engine::{ClusterAdmin, EngineError, FailureKind, migration::BrokerVersion},
    kafka::{
        admin::{KafkaAdmin, brokers::BrokerConfigs},
        error::from_code,
        ffi::{self, ConfigEntry, ErrorCode, Resource},
    },
};

/// A broker accepts only the releases that it knows as the value of this topic setting. Kafka 4.0 has removed it.
const FORMAT: &str = "message.format.version";

/// Returns the version of the oldest live broker. Needs only rights on the topic if that exists.
pub(super) fn oldest_broker_version(
    admin: &KafkaAdmin,
    topic: &TopicName,
    timeout: Duration,
) -> Result<BrokerVersion, EngineError> {
    admin.version_or(|| ask_brokers(admin, topic, timeout))
}

fn ask_brokers(
    admin: &KafkaAdmin,
    topic: &TopicName,
    timeout: Duration,
) -> Result<BrokerVersion, EngineError> {
    let responses = if admin.topic(topic, timeout)?.is_some() {
        topic_configs(admin, topic, timeout).map_err(from_code)?
    } else {
        admin.broker_configs(timeout)?
    };
    let mut versions = Vec::new();
    for (broker, response) in responses.iter() {
        let entries = match response.as_deref().map_err(|code| from_code(*code)) {
            Err(error) if error.kind == FailureKind::Denied => &[],
            entries => entries?,
        };
        versions.push(version_of(admin, *broker, entries, topic, timeout)?);
    }
    Ok(versions.into_iter().min().unwrap_or(BrokerVersion::Unknown))
}

/// Asks each live broker for the topic's settings.
fn topic_configs(
    admin: &KafkaAdmin,
    topic: &TopicName,
    timeout: Duration,
) -> Result<BrokerConfigs, ErrorCode> {
    let client = admin.client();
    let ask =
        |id| Ok((id, ffi::describe_configs(client, Resource::Topic(topic.as_str()), Some(id), timeout)?));
    let brokers = admin.overview(topic, timeout)?.brokers;
    let pending: Vec<_> = brokers.into_iter().map(ask).collect::<Result<_, ErrorCode>>()?;
    Ok(pending.into_iter().map(|(id, request)| (id, request.response())).collect())
}

/// `entries` are the settings of the topic or of the broker.
fn version_of(
    admin: &KafkaAdmin,
    broker: i32,
    entries: &[ConfigEntry],
    topic: &TopicName,
    timeout: Duration,
) -> Result<BrokerVersion, EngineError> {
    let has = |name| entries.iter().any(|entry| entry.name == name);
    // The config fence depends on details of Kafka's own implementation.
    if entries.iter().any(|entry| entry.name.starts_with("redpanda.")) {
        return Ok(BrokerVersion::Unknown);
    }
    // A topic setting of Kafka 3.6, and a broker setting of Kafka 2.6.
    let has_new_setting = has("message.timestamp.after.max.ms") || has("ssl.engine.factory.class");
    // An upgraded cluster may keep an older format, so a low value proves nothing.
    if has_new_setting || message_format(entries).is_some_and(|format| format >= (2, 6)) {
        return Ok(BrokerVersion::From2_6);
    }
    Ok(match validate_format(admin, topic, "2.6", Some(broker), timeout) {
        Ok(()) if has(FORMAT) => BrokerVersion::From2_6,
        Err(ErrorCode::UNSUPPORTED_FEATURE) => BrokerVersion::Before2_3,
        Err(code) if from_code(code).kind == FailureKind::Unreachable => return Err(from_code(code)),
        Err(ErrorCode::INVALID_CONFIG | ErrorCode::INVALID_REQUEST) if has(FORMAT) => {
            BrokerVersion::Before2_6
        }
        _ if has("log.message.format.version") => BrokerVersion::Before2_6,
        _ => BrokerVersion::Unknown,
    })
}

/// Whether the topic stores a message format from before Kafka 0.11. From Kafka 3.0 brokers ignore that setting.
pub(super) fn has_old_format(
    admin: &KafkaAdmin,
    topic: &TopicName,
    entries: &[ConfigEntry],
    timeout: Duration,
) -> bool {
    message_format(entries).is_some_and(|format| format < (0, 11))
        && validate_format(admin, topic, "3.0", None, timeout).is_err()
}

fn validate_format(
    admin: &KafkaAdmin,
    topic: &TopicName,
    release: &str,
    broker: Option<i32>,
    timeout: Duration,
) -> Result<(), ErrorCode> {
    ffi::validate_topic_settings(admin.client(), topic.as_str(), &[(FORMAT, Some(release))], broker, timeout)
}

/// Parses a value such as `2.8-IV1` or `0.10.2`.
fn message_format(entries: &[ConfigEntry]) -> Option<(u32, u32)> {
    let value = entries.iter().find(|entry| entry.name == FORMAT)?.value.as_ref()?;
    let mut numbers = value.split(['.', '-']).map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}
