//! Real servers for tests.

pub mod certificates;
mod current;
mod error;
mod install;
mod kafka;
pub mod local;
pub(crate) mod port;
mod process;
mod prometheus;
mod rocketmq;
mod shared;
mod zookeeper;

pub use error::ServiceError;
pub use install::{Availability, availability, jar_directory, jars, java_class_path};
pub(crate) use install::{plain_client_class_path, run_directory};
pub use kafka::{Acls, Broker, KafkaBuilder, KafkaCluster, KafkaVersion, Quota, SlowGroups};
pub use process::process_exists;
pub(crate) use process::{in_own_session, watch};
pub use prometheus::{JmxExporter, Prometheus};
pub use rocketmq::{
    Replication, RocketMqBuilder, RocketMqCluster, RocketMqServer, RocketMqVersion, confine_to_loopback,
};
pub use shared::Shared;
pub use zookeeper::{ZooKeeperBuilder, ZooKeeperEnsemble, ZooKeeperServer, ZooKeeperVersion};
