//! The registry and routing on real `ZooKeeper` servers.

mod contract;
mod outage;
mod properties_interop;
mod registration;
mod routing;
mod sessions;
mod support;
mod zookeeper;
