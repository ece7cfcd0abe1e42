//! Subscriptions on real brokers.

mod crashes;
mod group_settings;
mod handlers;
mod modes;
mod offsets;
mod retry_topic;
mod work_stealing;
mod workers;
