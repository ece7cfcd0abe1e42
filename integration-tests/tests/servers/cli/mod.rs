//! Checks that `zmsctl` stays compatible, deletes only what it may and prints no secret. The target
//! `commands` has its other tests.

mod clusters;
mod continued_drains;
mod dead_groups;
mod escaping;
mod getting_started;
mod identities;
mod json_keys;
mod lifecycle;
mod losses;
mod odd_groups;
mod output;
mod ownership;
mod plain_groups;
mod plain_readers;
mod plain_states;
mod secrets;
mod secured;
mod serve;
mod stored_data;
mod topic_configs;
mod transcript;
