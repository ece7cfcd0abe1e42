//! Support for a service's tests. [`DeliveryBuilder`] makes the argument of a handler, and [`Sandbox`] runs Kafka
//! clusters and a registry in the test's process.

mod migration;
mod sandbox;

/// Checks a stream of numbered messages for loss, duplicates and reordering.
pub mod verify {
    #[doc(inline)]
    pub use zms_core::verify::{Checker, Position, Report, Stream, read_stamp, stamp};
}

#[doc(inline)]
pub use zms_sdk_client::{
    registry::{Fault, MemoryRegistry},
    testing::{
        Api, BrokerError, DeliveryBuilder, FAST_CONSUMER_PROTOCOL_PROPERTIES, FAST_GROUP_PROPERTIES,
        MockCluster, MockClusterError, assignment, batch, outputs,
    },
};

pub use self::sandbox::{Sandbox, SandboxError};
