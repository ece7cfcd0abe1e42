//! Gives fetches enough time for tiered storage.
//!
//! Kafka 3.6 and 3.7 cancel a read from remote storage after the fetch's wait time (KAFKA-15776), so a reader
//! with the SDK's short default would never get a record.

use std::{collections::BTreeMap, time::Duration};

use zms_core::consumer::assignor::MIGRATION_CLIENT_ID;

use super::{
    admin::{KafkaAdmin, identity::with_own_security},
    tokens::TokenCache,
};
use crate::engine::{ClusterAdmin, ConsumerSpec, FailureKind};

pub(super) const FETCH_WAIT: &str = "fetch.wait.max.ms";
/// The default of librdkafka and of the Java client, and the time that later brokers give a remote read.
pub(super) const FETCH_WAIT_MS: u32 = 500;
const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn is_tiered(topic_settings: &BTreeMap<String, String>) -> bool {
    topic_settings.get("remote.storage.enable").is_some_and(|value| value == "true")
}

/// Returns whether a consumer needs [`FETCH_WAIT_MS`], as it does if the topic's settings cannot be read.
/// Blocks.
pub(super) fn needs_longer_wait(spec: &ConsumerSpec, tokens: &TokenCache) -> bool {
    if spec.client_id == MIGRATION_CLIENT_ID || spec.properties.iter().any(|(name, _)| name == FETCH_WAIT) {
        return false;
    }
    let Ok(admin) = KafkaAdmin::open(&with_own_security(&spec.cluster, &spec.properties), tokens) else {
        return true;
    };
    match admin.topic_settings(&spec.topic, TIMEOUT) {
        Ok(settings) => settings.is_empty() || is_tiered(&settings),
        // A broker that lacks the request has no tiered storage either.
        Err(error) => error.kind != FailureKind::Unsuited,
    }
}
