//! The SDK and `zmsctl` on real `ZooKeeper` and Kafka servers. The tests form one binary so that they can share
//! servers; a test that stops or disconnects a server starts its own.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod cli;
mod consumer;
mod delivery;
mod error_codes;
mod errors;
mod failed_sends;
mod fenced_brokers;
mod fenced_source;
mod from_slow_targets;
mod harness;
mod producer;
mod registry;
mod timestamps;
mod without_registry;
