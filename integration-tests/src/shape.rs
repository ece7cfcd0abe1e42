//! The ways in which production differs from one nearby broker and an empty handler.

use std::time::Duration;

use crate::services::{KafkaBuilder, KafkaCluster};

/// The shape of a deployment. The default has one broker, eight partitions, no delays and no compression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The round trip between clients and brokers.
    pub round_trip: Duration,
    /// The partitions of the topic.
    pub partitions: i32,
    /// The number of brokers, from 1 to 3. Each has a replica of every partition.
    pub replicas: usize,
    /// The producers' codec.
    pub compression: Compression,
    /// How long a handler takes for one message.
    pub handler_time: Duration,
}

impl Shape {
    /// Returns a builder for a cluster of this shape, which counts its [traffic](KafkaCluster::traffic).
    pub fn cluster(&self) -> KafkaBuilder {
        KafkaCluster::builder().brokers(self.replicas).round_trip(self.round_trip)
    }
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            round_trip: Duration::ZERO,
            partitions: 8,
            replicas: 1,
            compression: Compression::None,
            handler_time: Duration::ZERO,
        }
    }
}

/// A compression codec of Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[expect(missing_docs, reason = "the variants are the codecs' names")]
pub enum Compression {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl Compression {
    /// Returns the value for `compression.type`.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}
