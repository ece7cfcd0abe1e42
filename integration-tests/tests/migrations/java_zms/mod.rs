//! The SDK and `zmsctl` beside the servers, the Java clients and the console of ZMS.

mod all_defaults;
mod console;
mod entries;
mod late_clients;
mod migration;
mod mixed_groups;
mod monitoring;
mod zookeeper;
