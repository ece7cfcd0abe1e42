//! Runs the SDK and `zmsctl` against real `RocketMQ` servers.
//!
//! Every test begins with [`site::prepare`], which restarts this program in a loopback-only network namespace.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[cfg(target_os = "linux")]
mod backlog;
mod campaign;
mod commands;
mod conformance;
mod elections;
mod error_codes;
mod failure_topics;
mod faults;
mod group_links;
mod guarantees;
mod java;
mod log_ids;
mod maintenance;
mod migration;
mod name_servers;
mod pools;
mod promotion;
mod releases;
mod replies;
mod retries;
mod retry_faults;
mod round_trip;
mod security;
mod site;
mod slaves;
mod unhandled;
mod zms;
