//! Guarantees on real `ZooKeeper` and Kafka servers. They are in one program, so that all tests that leave the servers alone
//! share them; those that stop or cut servers have their own.

#![allow(clippy::unwrap_used, reason = "what fails in a helper fails the test")]

mod assumptions;
mod broker_failures;
mod cluster_outage;
mod consumer_modes;
mod crashes;
mod delivery;
mod errors;
mod group_settings;
mod java_kafka_interop;
mod manual_switch;
mod migration;
mod offsets;
mod producer;
mod properties_interop;
mod registration;
mod registry_contract;
mod registry_outage;
mod registry_support;
mod registry_zookeeper;
mod routing_zookeeper;
mod services_kafka;
mod services_zookeeper;
mod timestamps;
mod work_stealing;
mod workers;
