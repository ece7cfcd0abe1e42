//! Gives fetches enough time for tiered storage.
//!
//! Kafka 3.6 and 3.7 cancel a read from remote storage after the fetch's wait time (KAFKA-15776), so a reader
//! with the SDK's short default would never get a record.

use std::{collections::BTreeMap, time::Duration};

use zms_core::consumer::assignor::MIGRATION_CLIENT_ID;

use super::{
    admin::{KafkaAdmin, identity::IdentityCheck},
    tokens::TokenCache,
};
use crate::engine::{ClusterAdmin, ConsumerSpec, FailureKind, admin_spec::admin_spec};

pub(super) const FETCH_WAIT: &str = "fetch.wait.max.ms";
/// The default of librdkafka and of the Java client, and the time that later brokers give a remote read.
pub(super) const FETCH_WAIT_MS: u32 = 500;
/// The timeout for a cluster that may be down, which must not delay the consumer for long.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for a cluster that has just responded.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn is_tiered(topic_settings: &BTreeMap<String, String>) -> bool {
    topic_settings.get("remote.storage.enable").is_some_and(|value| value == "true")
}

/// Returns whether a consumer needs [`FETCH_WAIT_MS`], as it does if the topic's settings cannot be read.
/// Blocks.
pub(super) fn needs_longer_wait(
    spec: &ConsumerSpec,
    identity: Option<&IdentityCheck>,
    tokens: &TokenCache,
) -> bool {
    if spec.client_id == MIGRATION_CLIENT_ID || spec.properties.iter().any(|(name, _)| name == FETCH_WAIT) {
        return false;
    }
    let may_be_tiered = |admin: &KafkaAdmin, timeout| match admin.topic_settings(&spec.topic, timeout) {
        Ok(settings) => settings.is_empty() || is_tiered(&settings),
        // A broker that lacks the request has no tiered storage either.
        Err(error) => error.kind != FailureKind::Unsuited,
    };
    match identity {
        Some(check) => check.admin().is_none_or(|admin| may_be_tiered(admin, TIMEOUT)),
        None => KafkaAdmin::open(&admin_spec(&spec.cluster, &spec.properties), tokens)
            .map_or(true, |admin| may_be_tiered(&admin, SHORT_TIMEOUT)),
    }
}
