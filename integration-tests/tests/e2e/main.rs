//! Guarantees on real `ZooKeeper` and Kafka servers. They are in one program, so that all tests that leave the servers alone
//! share them; those that stop or cut servers have their own.

#![allow(clippy::unwrap_used, reason = "what fails in a helper fails the test")]

mod assumptions;
mod brokers;
mod cluster_outage;
mod crashes;
mod group_settings;
mod java_kafka_interop;
mod migration;
mod modes;
mod moves;
mod names;
mod offsets;
mod pool;
mod producer;
mod properties_interop;
mod refusals;
mod registration;
mod registry_contract;
mod registry_outage;
mod registry_support;
mod registry_zookeeper;
mod route_change;
mod routing_zookeeper;
mod services_kafka;
mod services_zookeeper;
mod timestamps;
mod work_stealing;
