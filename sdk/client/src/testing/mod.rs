//! Mock clusters, and deliveries for the unit test of a handler.

mod cluster;
mod delivery;

pub use cluster::{
    Api, BrokerError, FAST_CONSUMER_PROTOCOL_PROPERTIES, FAST_GROUP_PROPERTIES, MockCluster, MockClusterError,
};
pub use delivery::{DeliveryBuilder, assignment, batch, outputs};
