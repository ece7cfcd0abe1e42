//! Shared test code. [`Operator`] runs `zmsctl` against a registry, and [`Deployment`] adds a topic with its clusters.

mod assertions;
mod deployment;
mod kafka;
mod operator;
mod process;
mod records;

pub(crate) use self::{assertions::*, deployment::*, kafka::*, operator::*, process::*, records::*};
