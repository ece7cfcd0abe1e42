//! Runs `zmsctl` as an operator does. [`Operator`] has a registry of its own, and [`Deployment`] adds a topic
//! with its clusters.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a failure in a helper fails the test")]
#![allow(missing_docs, clippy::return_self_not_must_use)]

mod assertions;
mod deployment;
mod kafka;
mod operator;
mod process;
mod records;
mod shell;
mod statistics;

pub use self::{
    assertions::*, deployment::*, kafka::*, operator::*, process::*, records::*, shell::*, statistics::*,
};
