//! Runs `zmsctl` against real `ZooKeeper` and Kafka servers.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod access;
mod backup;
mod client_errors;
mod compatibility;
mod dead_letters;
mod doctor;
mod escaping;
mod getting_started;
mod group_names;
mod grow;
mod import;
mod inspection;
mod java_zms;
mod messages;
mod migration;
mod migration_safety;
mod secured;
mod serve;
mod several_topics;
mod standby;
mod support;
mod tail;
mod top_and_watch;
mod topics;
mod unread;
mod verify;
