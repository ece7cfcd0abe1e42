//! Subscriptions on real brokers.

mod assignments;
#[cfg(target_os = "linux")]
mod backlog;
mod caught_up;
mod crashes;
mod group_settings;
mod handlers;
mod mirror;
mod modes;
mod offsets;
mod rebalances;
mod retry_topic;
mod standstill;
#[cfg(target_os = "linux")]
mod unclean_elections;
mod work_stealing;
mod workers;
