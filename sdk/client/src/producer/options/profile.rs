//! Named sets of librdkafka properties.

use std::{fmt, str::FromStr};

use super::error::{ProducerConfigError, invalid};

/// A set of producer properties that is tuned for one goal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Profile {
    /// No acknowledged message is lost, and retries keep order: `acks=all`, idempotence, 30 s delivery
    /// timeout. A message waits up to 5 ms for others only where that halves the requests, unless you set
    /// `linger.ms`.
    #[default]
    Durable,
    /// Large batches, lz4, 50 ms linger, 120 s delivery timeout. As safe as [`Durable`](Self::Durable).
    Throughput,
    /// No linger, 10 s delivery timeout. As safe as [`Durable`](Self::Durable).
    Latency,
    /// librdkafka's defaults plus the properties that you set. Guarantees neither order nor durability. In a
    /// topic's entry, it keeps the `acks` and the idempotence of each service.
    Custom,
}

impl FromStr for Profile {
    type Err = ProducerConfigError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "durable" => Ok(Self::Durable),
            "throughput" => Ok(Self::Throughput),
            "latency" => Ok(Self::Latency),
            "custom" => Ok(Self::Custom),
            _ => Err(invalid("profile", text, "durable, throughput, latency or custom")),
        }
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Durable => "durable",
            Self::Throughput => "throughput",
            Self::Latency => "latency",
            Self::Custom => "custom",
        })
    }
}

impl Profile {
    pub(crate) fn properties(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Durable => &[
                ("acks", "all"),
                ("enable.idempotence", "true"),
                ("linger.ms", "5"),
                ("message.timeout.ms", "30000"),
                ("request.timeout.ms", "10000"),
            ],
            Self::Throughput => &[
                ("acks", "all"),
                ("batch.num.messages", "100000"),
                ("compression.type", "lz4"),
                ("enable.idempotence", "true"),
                ("linger.ms", "50"),
                ("message.timeout.ms", "120000"),
                ("request.timeout.ms", "30000"),
            ],
            Self::Latency => &[
                ("acks", "all"),
                ("enable.idempotence", "true"),
                ("linger.ms", "0"),
                ("message.timeout.ms", "10000"),
                ("request.timeout.ms", "5000"),
            ],
            Self::Custom => &[],
        }
    }
}
