//! The harness for tests on real `ZooKeeper` and Kafka servers.
//!
//! - [`services`] starts, kills, pauses and restarts servers, and [`proxy`] breaks connections to them.
//! - [`shape`] describes a production deployment, and [`backlog_group`] works off a backlog on one.
//! - [`deployment`] registers clusters, topics and groups, and runs producers and members inside the test's process.
//!   [`multiprocess`] runs them as child processes that can be killed, and [`java`] runs Java clients.
//! - [`child`] starts any other program, [`kafka`] has plain Kafka clients, and [`wait`] waits for conditions.
//! - [`engine`] sends through the producer client of an engine.
//! - [`guarantees`] checks for loss, duplicates and reordering, and [`recorder`] records and holds handler calls.
//! - [`sandbox`], [`captured_log`], [`stall_detector`] and [`isolation`] serve the tests without servers.
//! - [`migration`] has the scenarios that the tests share with `./dev bench` and `./dev chaos`, and the fault
//!   campaigns.
//!
//! Servers are JVM processes on loopback ports, of the versions pinned in `src/services/current.rs`. They die
//! with the process that started them, even if it is killed. Calls that control a server block, with a
//! timeout. In async code, wrap them in `tokio::task::spawn_blocking`; the handles are cheap to clone.

pub mod backlog_group;
pub mod captured_log;
pub mod child;
pub mod cli;
pub mod deployment;
pub mod documents;
pub mod engine;
pub mod guarantees;
pub mod isolation;
pub mod java;
pub mod json_keys;
pub mod kafka;
pub mod migration;
pub mod multiprocess;
pub mod programs;
pub mod proxy;
pub mod recorder;
pub mod resources;
pub mod sandbox;
pub mod secrets;
pub mod services;
pub mod shape;
pub mod stall_detector;
pub mod wait;
