//! Inspects the shared cluster a with the SDK's admin client.

use std::{collections::BTreeMap, sync::Arc};

use zms_core::metadata::{ChangeId, ClusterSpec, SecretsMark};
use zms_sdk::{ClusterName, TopicName, kafka::KafkaEngine};
use zms_sdk_client::engine::{ClusterAdmin, Engine};

use crate::{
    services::{KafkaCluster, Shared},
    wait::TIMEOUT,
};

/// Opens an admin client for the shared cluster a.
pub fn cluster_a() -> Arc<dyn ClusterAdmin> {
    sdk_admin(Shared::get().a())
}

/// Opens the SDK's admin client for any cluster.
pub fn sdk_admin(cluster: &KafkaCluster) -> Arc<dyn ClusterAdmin> {
    let spec = ClusterSpec {
        name: ClusterName::new("a").unwrap(),
        bootstrap: cluster.bootstrap(),
        kafka_id: None,
        properties: BTreeMap::new(),
        secrets: SecretsMark::default(),
        changed: ChangeId::default(),
    };
    KafkaEngine::new().open_admin(&spec).unwrap()
}

/// Returns the number of messages in a topic on the shared cluster a.
pub fn messages_of(topic: &str) -> i64 {
    let ranges = cluster_a().log_ranges(&TopicName::new(topic).unwrap(), TIMEOUT).unwrap();
    ranges.iter().map(|range| range.high - range.low).sum()
}
