//! In-process Kafka clusters and an in-memory registry, for testing services. Start with [`Sandbox`].

mod cluster;
mod migration;
mod sandbox;

pub use cluster::{
    Api, BrokerError, FAST_CONSUMER_PROTOCOL_PROPERTIES, FAST_GROUP_PROPERTIES, MockCluster, MockClusterError,
};
pub use sandbox::{Sandbox, SandboxError};

#[doc(inline)]
pub use crate::registry::{Fault, MemoryRegistry};
