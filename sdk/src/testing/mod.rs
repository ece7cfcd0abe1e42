//! Support for a service's tests. [`DeliveryBuilder`] makes the argument of a handler, and [`Sandbox`] runs Kafka
//! clusters and a registry in the test's process.

mod cluster;
mod delivery;
mod migration;
mod sandbox;

pub use cluster::{
    Api, BrokerError, FAST_CONSUMER_PROTOCOL_PROPERTIES, FAST_GROUP_PROPERTIES, MockCluster, MockClusterError,
};
pub use delivery::{DeliveryBuilder, batch};
pub use sandbox::{Sandbox, SandboxError};

#[doc(inline)]
pub use crate::registry::{Fault, MemoryRegistry};
