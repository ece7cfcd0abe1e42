//! Tests on real `ZooKeeper` and Kafka servers. They form one binary so that they can share servers; a test that stops
//! or disconnects a server starts its own.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod assumptions;
mod axum_orders;
mod broker_failures;
mod cluster_outage;
mod consumer_modes;
mod crashes;
mod delivery;
mod errors;
mod group_settings;
mod handlers;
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
mod traffic;
mod work_stealing;
mod workers;
