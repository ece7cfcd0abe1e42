//! The handle as services use it, on Kafka clusters inside the process. What looks at the process as a whole, such as its
//! log, has a program of its own beside this one.

#![cfg(feature = "testing")]
#![allow(clippy::unwrap_used, reason = "what fails in a helper fails the test")]

mod buffer;
#[path = "../common/mod.rs"]
mod common;
mod compatibility;
mod consumer;
mod dead_letter;
mod engines;
mod first_route;
mod handle;
mod host;
mod lazy_topics;
mod migration;
mod panics;
mod producer_faults;
mod registry;
mod send_api;
mod settings;
mod shutdown;
mod stress;
