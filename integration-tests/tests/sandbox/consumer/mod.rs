//! Subscriptions on in-process Kafka clusters.

mod faults;
mod groups;
mod manual_switch;
mod modes;
mod support;
#[cfg(target_os = "linux")]
mod threads;
mod throughput;
