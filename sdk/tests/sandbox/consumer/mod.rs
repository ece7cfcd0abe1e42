//! Subscriptions on Kafka clusters inside the process.

mod faults;
mod groups;
mod manual_switch;
mod modes;
mod support;
mod throughput;
