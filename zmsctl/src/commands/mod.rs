//! One module per command. Each has a clap type for its arguments and a `run` method that returns a `View`.
//! No command imports another.

pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod consume;
pub(crate) mod dlq;
pub(crate) mod doctor;
pub(crate) mod group;
pub(crate) mod migrate;
pub(crate) mod pool;
pub(crate) mod produce;
pub(crate) mod registry;
pub(crate) mod secure;
pub(crate) mod serve;
pub(crate) mod settings;
pub(crate) mod top;
pub(crate) mod topic;
pub(crate) mod verify;
pub(crate) mod watch;
