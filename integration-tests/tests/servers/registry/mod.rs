//! The registry and routing on real `ZooKeeper` servers.

mod contract;
mod outage;
mod properties_interop;
mod registration;
mod routing;
mod sessions;
pub(crate) mod support;
mod zookeeper;
