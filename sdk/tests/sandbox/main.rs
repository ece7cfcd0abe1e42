//! The handle as services use it, on Kafka clusters inside the process. What looks at the process as a whole, such as its
//! log, has a program of its own beside this one.

#![cfg(feature = "testing")]
#![allow(clippy::unwrap_used, reason = "what fails in a helper fails the test")]

#[path = "../common/mod.rs"]
mod common;
mod compatibility;
mod consumer;
mod dead_letter;
mod ending;
mod faults;
mod fences;
mod first_route;
mod host;
mod many;
mod members;
mod moves;
mod names;
mod panics;
mod pool;
mod registry;
mod settings;
mod storm;
mod ways;
