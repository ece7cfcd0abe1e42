//! The producer's keys in configuration files and the environment.

use std::time::Duration;

use zms_core::metadata::input::keyword;

use super::builder::ProducerOptions;
use crate::config::Key;

const MILLISECOND: Duration = Duration::from_millis(1);
const HOUR: Duration = Duration::from_secs(3600);

/// In the order of the setters of [`ProducerOptions`], which document them.
pub(crate) const KEYS: &[Key<ProducerOptions>] = &[
    Key::text("profile", "durable, throughput, latency or custom", |options, name| {
        keyword(name).parse().ok().map(|profile| options.profile(profile))
    }),
    Key::size("buffer", 64 << 10..=1 << 40, ProducerOptions::buffer),
    Key::size("block_size", 1 << 10..=1 << 30, ProducerOptions::block_size),
    Key::count("topic_cap", 1..=100, |options, percent| options.topic_cap(narrow(percent))),
    Key::count("cluster_floor", 0..=100, |options, percent| options.cluster_floor(narrow(percent))),
    Key::count("cluster_ceiling", 1..=100, |options, percent| options.cluster_ceiling(narrow(percent))),
    Key::time("max_block", Duration::ZERO..=HOUR, ProducerOptions::max_block),
    Key::count("topics_per_client", 1..=1_000_000, |options, topics| {
        options.topics_per_client(usize::try_from(topics).unwrap_or(usize::MAX))
    }),
    Key::count("connections", 1..=32, |options, count| options.connections(narrow(count).into())),
    Key::time("idle_timeout", Duration::ZERO..=HOUR, ProducerOptions::idle_timeout),
    Key::time("switch_stall", MILLISECOND..=HOUR, ProducerOptions::switch_stall),
    Key::time("switch_limit", MILLISECOND..=HOUR, ProducerOptions::switch_limit),
];

/// The key has checked the range already.
fn narrow(percent: u64) -> u8 {
    u8::try_from(percent).unwrap_or(u8::MAX)
}
