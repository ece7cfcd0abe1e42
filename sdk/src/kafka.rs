//! The Kafka engine, built on librdkafka.
//!
//! A client's properties come from four layers, each overriding the previous one:
//!
//! - The SDK's defaults, such as `partitioner=murmur2_random` and
//!   `partition.assignment.strategy=cooperative-sticky`.
//! - The cluster's properties in the registry.
//! - The producer's or subscription's properties.
//! - The properties that the SDK relies on: `allow.auto.create.topics`, `enable.auto.commit` and
//!   `enable.auto.offset.store` are always `false`.
//!
//! `${env:NAME}` and `${file:/path}` values are resolved when a client is opened, and never appear in logs,
//! errors or `Debug` output.

#[doc(inline)]
pub use zms_sdk_client::kafka::{KafkaEngine, Token};
