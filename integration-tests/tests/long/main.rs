//! Scenarios that wait for real timeouts, or that repeat a fault many times.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod alerts;
mod broker_failures;
mod cluster_outage;
mod evictions;
mod failover;
mod group_campaign;
mod harness;
mod migration;
mod producer;
mod rebalances;
mod recovery;
mod sick_clients;
#[cfg(target_os = "linux")]
mod zookeeper_name;
