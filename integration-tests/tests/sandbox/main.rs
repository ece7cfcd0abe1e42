//! The public API on in-process Kafka clusters. Tests of process-wide state, such as the log, have their own binaries.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod buffer;
mod caught_up;
mod consumer;
mod dead_letter;
mod delay;
mod engines;
mod first_route;
mod forwarding;
mod handle;
mod host;
mod json_keys;
mod lazy_topics;
mod migration;
mod outputs;
mod panics;
mod partitioner;
mod producer_faults;
mod registry;
mod retry_topic;
mod run;
mod send_api;
mod settings;
mod several_topics;
mod shutdown;
mod standby;
mod stored_data;
mod stress;
mod typed_handlers;
mod unit_testing;
