//! What clients of ZMS report about themselves every ten seconds, in the form that its console reads.
//!
//! Feed an [`Account`] with what its client has counted since it began, at each report; it answers with the message.

mod distribution;
mod meter;
mod report;

pub use distribution::{Distribution, Scale};
pub use meter::Meter;
pub use report::{Account, Heading, Reporter, Sends, Totals};

/// The topic that statistics of producers go to.
pub const PRODUCERS: &str = "statistic_topic_producerinfo";
/// The topic that statistics of consumer groups go to.
pub const CONSUMERS: &str = "statistic_topic_consumerinfo";
/// The header of a report that tells apart who shares address and name, such as processes of one program on a host.
pub const CLIENT_HEADER: &str = "zms-client";

/// Whether a topic or group is ZMS's own, for statistics or pings. Those are neither registered nor reported about.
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
