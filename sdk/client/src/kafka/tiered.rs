//! Gives fetches enough time for tiered storage.
//!
//! Kafka 3.6 and 3.7 cancel a read from remote storage after the fetch's wait time (KAFKA-15776), so a reader
//! with the SDK's short default would never get a record.

use std::{collections::BTreeMap, time::Duration};

use zms_core::metadata::name::TopicName;

use super::admin::KafkaAdmin;
use crate::engine::{ClusterAdmin, FailureKind};

pub(super) const FETCH_WAIT: &str = "fetch.wait.max.ms";
/// The default of librdkafka and of the Java client, and the time that later brokers give a remote read.
pub(super) const FETCH_WAIT_MS: u32 = 500;

pub(super) fn is_tiered(topic_settings: &BTreeMap<String, String>) -> bool {
    topic_settings.get("remote.storage.enable").is_some_and(|value| value == "true")
}

/// Returns whether a consumer needs [`FETCH_WAIT_MS`], as it does if the topic's settings cannot be read.
/// Blocks.
pub(super) fn needs_longer_wait(admin: &KafkaAdmin, topic: &TopicName, timeout: Duration) -> bool {
    match admin.topic_settings(topic, timeout) {
        Ok(settings) => settings.is_empty() || is_tiered(&settings),
        // A broker that lacks the request has no tiered storage either.
        Err(error) => error.kind != FailureKind::Unsuited,
    }
}
