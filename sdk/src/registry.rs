//! The connection to `ZooKeeper`, which maps topics and groups to clusters and lists the connected clients.

#[doc(inline)]
pub use zms_sdk_client::registry::{NodeAcl, ZooKeeper, ZooKeeperOptions, ZooKeeperTls, port::RegistryError};
