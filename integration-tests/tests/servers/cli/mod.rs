//! Runs `zmsctl` against real `ZooKeeper` and Kafka servers.

mod access;
mod backup;
mod client_errors;
mod compatibility;
mod dead_letters;
mod doctor;
mod escaping;
mod getting_started;
mod group_links;
mod group_names;
mod import;
mod inspection;
mod lifecycle;
mod lists;
mod messages;
mod outage_messages;
mod output;
mod pools;
mod secrets;
mod secured;
mod serve;
mod standby;
mod tail;
mod top_and_watch;
mod topics;
mod verify;
