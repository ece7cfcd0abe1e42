//! Kafka clients that bypass the registry, and the runtime for async calls.

use std::{sync::LazyLock, time::Duration};

use rdkafka::{ClientConfig, admin::AdminClient, client::DefaultClientContext};
use tokio::runtime::Runtime;
use zms_core::metadata::{ChangeId, ClusterSpec};
use zms_sdk::{
    ClusterName, TopicName,
    kafka::KafkaEngine,
    spi::{ClusterAdmin, Engine},
};

use super::process::COMMAND_TIMEOUT;
use crate::services::{KafkaCluster, Shared};

pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());
    RUNTIME.block_on(future)
}

/// Returns the config of a direct client, which is a super user on a cluster with an authorizer.
pub fn client(cluster: &KafkaCluster) -> ClientConfig {
    ClientConfig::new().set("bootstrap.servers", cluster.direct_bootstrap()).clone()
}

pub fn admin(cluster: &KafkaCluster) -> AdminClient<DefaultClientContext> {
    client(cluster).create().unwrap()
}

/// Opens an admin client for the shared cluster a.
pub fn cluster_a() -> std::sync::Arc<dyn ClusterAdmin> {
    let spec = ClusterSpec {
        name: ClusterName::new("a").unwrap(),
        bootstrap: Shared::get().a().bootstrap(),
        kafka_id: None,
        properties: std::collections::BTreeMap::new(),
        secrets: zms_core::metadata::SecretsMark::default(),
        changed: ChangeId::default(),
    };
    KafkaEngine::new().open_admin(&spec).unwrap()
}

/// Returns the number of messages in a topic on the shared cluster a.
pub fn messages_of(topic: &str) -> i64 {
    let ranges = cluster_a().log_ranges(&TopicName::new(topic).unwrap(), COMMAND_TIMEOUT).unwrap();
    ranges.iter().map(|range| range.high - range.low).sum()
}
