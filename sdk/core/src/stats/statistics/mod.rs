//! The statistics that ZMS clients publish every ten seconds, in the format that the ZMS console reads.
//!
//! A [`ReportBuilder`] turns a client's cumulative counts into each report.

mod distribution;
mod meter;
mod report;

pub use distribution::{Distribution, Scale};
pub use meter::Meter;
pub use report::{ProducerTotals, ReportBuilder, ReportHeader, Reporter, Totals};

/// The topic for producer statistics.
pub const PRODUCERS: &str = "statistic_topic_producerinfo";
/// The topic for consumer statistics.
pub const CONSUMERS: &str = "statistic_topic_consumerinfo";
/// The record header that distinguishes reporters with the same address and name, such as processes on one host.
pub const CLIENT_HEADER: &str = "zms-client";

/// Returns whether ZMS uses a topic or group for statistics or pings. Its clients neither register nor report.
pub fn is_internal(name: &str) -> bool {
    const NAMES: [&str; 6] = [
        PRODUCERS,
        CONSUMERS,
        "statistic_topic_kafka_producerinfo",
        "statistic_topic_kafka_consumerinfo",
        "statistic_ping_topic",
        "statistic_ping_consumer",
    ];
    NAMES.contains(&name) || name.starts_with("statistic_consumer_")
}
