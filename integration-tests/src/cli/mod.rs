//! Runs `zmsctl` as an operator does.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a failure in a helper fails the test")]

mod assertions;
pub mod http;
mod operator;
mod pool;
mod repeating;
mod server;
mod setup;
mod shared_cluster;
mod shell;
mod statistics;

pub use self::{
    assertions::{assert_contains, assert_found, check},
    operator::Operator,
    pool::Pool,
    repeating::Repeating,
    server::Server,
    setup::{
        QUICK, QUICK_ARGS, RETIRE, commit_on_a, deployment, letter, migrate_to, migrate_with,
        pool_with_a_full_cluster,
    },
    shared_cluster::{cluster_a, messages_of, sdk_admin},
    shell::Shell,
    statistics::{add_statistics_topics, row},
};
pub use crate::{
    child::{Background, Exited},
    kafka::{REQUEST_TIMEOUT, admin, client},
    wait::block_on,
};
