//! The metadata store that maps topics and groups to clusters and lists the connected clients.
//!
//! [`ZooKeeper`] is the production implementation.

mod direct;
#[cfg(any(test, feature = "testing"))]
pub mod faulty;
mod listeners;
mod memory;
mod path;
pub mod port;
mod rights;
pub mod write;
mod zookeeper;

pub use direct::DirectRegistry;
pub use memory::{Fault, MemoryRegistry};
pub(crate) use zookeeper::KEYS as ZOOKEEPER_KEYS;
pub use zookeeper::{NodeAcl, SecureReport, SecureRequest, ZooKeeper, ZooKeeperOptions, ZooKeeperTls};
