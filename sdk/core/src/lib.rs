//! The state machines and codecs of `zms-sdk`.
//!
//! **This crate is internal, and any release may change it.** Depend on `zms-sdk` instead.
//!
//! This crate does no I/O, reads no clock, starts no thread and uses no Kafka or `ZooKeeper` type. Time and randomness are
//! arguments, and results are values; its `clippy.toml` enforces that. The drivers in `zms-sdk` feed events to these state
//! machines and perform the actions that they return.

pub mod backoff;
#[macro_use]
pub mod command;
pub mod consumer;
pub mod metadata;
pub mod migration;
pub mod placement;
pub mod producer;
pub mod routing;
pub mod stats;
pub mod text;
pub mod verify;
