//! The commands, run as an operator runs them, against a real `ZooKeeper` and real Kafka.

#![allow(clippy::unwrap_used, reason = "a test ends where something unexpected happens")]

mod access;
mod client_errors;
mod compatibility;
mod doctor;
mod escaping;
mod group_names;
mod java_zms;
mod live;
mod messages;
mod migration_safety;
mod moves;
mod operator;
mod readme;
mod secured;
mod topics;
mod unread;
mod verify;
