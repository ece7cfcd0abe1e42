//! Each command of `zmsctl`, and its web page, on real `ZooKeeper` and Kafka servers. The target `servers`
//! tests their JSON keys, and that they neither delete unhandled messages nor print secrets.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod access;
mod backup;
mod client_errors;
mod configs;
mod dead_letters;
mod doctor;
mod group_links;
mod group_names;
mod import;
mod inspection;
mod lag;
mod lists;
mod messages;
mod outage_messages;
mod placed_together;
mod pools;
mod serve;
mod standby;
mod tail;
mod top_and_watch;
mod topics;
mod verify;
