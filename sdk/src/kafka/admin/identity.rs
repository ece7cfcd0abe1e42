//! Verifies a cluster's id, because its address may have been reused by another cluster.

use std::time::Duration;

use zms_core::metadata::ClusterSpec;

use super::KafkaAdmin;
use crate::{
    engine::{ClusterAdmin, OpenError},
    kafka::tokens::TokenCache,
};

const TIMEOUT: Duration = Duration::from_secs(3);

/// Fails if the brokers report another id than the registry. An unreachable cluster passes: no record can be sent to it or
/// read from it, and an outage must not look like a wrong address.
pub(crate) fn check(cluster: &ClusterSpec, tokens: &TokenCache) -> Result<(), OpenError> {
    let Some(stated) = &cluster.kafka_id else { return Ok(()) };
    match KafkaAdmin::open(cluster, tokens)?.cluster_id(TIMEOUT) {
        Ok(found) if found == *stated => Ok(()),
        Ok(found) => {
            Err(OpenError::OtherCluster { cluster: cluster.name.to_string(), stated: stated.clone(), found })
        }
        Err(error) => {
            tracing::warn!(cluster = %cluster.name, %error, "cannot verify the cluster id");
            Ok(())
        }
    }
}
