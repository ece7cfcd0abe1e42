//! Subscriptions on in-process Kafka clusters.

mod faults;
mod groups;
mod manual_switch;
mod modes;
mod support;
mod throughput;
