//! The commands, run as an operator runs them, against a real `ZooKeeper` and real Kafka.

#![allow(clippy::unwrap_used, reason = "a test ends where something unexpected happens")]

mod access;
mod client_errors;
mod compatibility;
mod doctor;
mod escaping;
mod group_names;
mod java_zms;
mod messages;
mod migration;
mod migration_safety;
mod operator;
mod readme;
mod secured;
mod top_and_watch;
mod topics;
mod unread;
mod verify;
