//! Whether a cluster is the one that the registry means: an address may belong to another cluster by now.

use std::time::Duration;

use zms_core::metadata::ClusterSpec;

use super::KafkaAdmin;
use crate::{
    engine::{ClusterAdmin, OpenError},
    kafka::tokens::TokenCache,
};

/// How long a cluster is asked who it is.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Refuses a cluster whose id is not the one stated. A cluster that does not answer passes: nothing can be sent to it
/// or read from it either, and an outage must not look like a wrong address.
pub(in crate::kafka) fn check(cluster: &ClusterSpec, tokens: &TokenCache) -> Result<(), OpenError> {
    let Some(stated) = &cluster.kafka_id else { return Ok(()) };
    match KafkaAdmin::open(cluster, tokens)?.cluster_id(TIMEOUT) {
        Ok(found) if found == *stated => Ok(()),
        Ok(found) => {
            Err(OpenError::OtherCluster { cluster: cluster.name.to_string(), stated: stated.clone(), found })
        }
        Err(error) => {
            tracing::warn!(cluster = %cluster.name, %error, "the cluster does not say whether it is the one stated");
            Ok(())
        }
    }
}
