//! The flags that give a benchmark the shape of production.

use std::{fmt, time::Duration};

use clap::{Args, value_parser};
use zms_integration_tests::shape::{Compression, Shape};

use crate::Failure;

/// Overrides of a workload's own [`Shape`].
#[derive(Args)]
pub(crate) struct ShapeArgs {
    /// Milliseconds to the brokers and back, through a proxy that counts bytes and requests. 0 only counts.
    #[arg(long, value_name = "MS", value_parser = value_parser!(u64).range(..=10_000))]
    pub(crate) round_trip: Option<u64>,
    /// Partitions of the topic.
    #[arg(long, value_name = "N", value_parser = value_parser!(i32).range(1..=10_000))]
    pub(crate) partitions: Option<i32>,
    /// Brokers, each with a replica of every partition.
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(1..=3))]
    pub(crate) replicas: Option<u8>,
    /// The producers' codec.
    #[arg(long, value_name = "CODEC")]
    pub(crate) compression: Option<Compression>,
    /// Milliseconds that the handler takes for each message.
    #[arg(long, value_name = "MS", value_parser = value_parser!(u64).range(..=10_000))]
    pub(crate) handler_time: Option<u64>,
}

impl ShapeArgs {
    /// Returns `shape` with the values of the given flags.
    pub(crate) fn over(&self, shape: Shape) -> Shape {
        Shape {
            round_trip: self.round_trip.map_or(shape.round_trip, Duration::from_millis),
            partitions: self.partitions.unwrap_or(shape.partitions),
            replicas: self.replicas.map_or(shape.replicas, usize::from),
            compression: self.compression.unwrap_or(shape.compression),
            handler_time: self.handler_time.map_or(shape.handler_time, Duration::from_millis),
        }
    }

    /// Fails if one of the flags that `subject` cannot honour was given.
    pub(crate) fn refuse(&self, unsupported: &[Flag], subject: &str) -> Result<(), Failure> {
        match unsupported.iter().find(|flag| self.value(**flag).is_some()) {
            Some(flag) => Err(format!("{subject} does not support {flag}").into()),
            None => Ok(()),
        }
    }

    /// Returns the given flags as on a command line, or `None` if there are none.
    pub(crate) fn describe(&self) -> Option<String> {
        let given: Vec<_> =
            Flag::ALL.iter().filter_map(|flag| Some(format!("{flag} {}", self.value(*flag)?))).collect();
        (!given.is_empty()).then(|| given.join(" "))
    }

    fn value(&self, flag: Flag) -> Option<String> {
        Some(match flag {
            Flag::RoundTrip => self.round_trip?.to_string(),
            Flag::Partitions => self.partitions?.to_string(),
            Flag::Replicas => self.replicas?.to_string(),
            Flag::Compression => self.compression?.name().to_owned(),
            Flag::HandlerTime => self.handler_time?.to_string(),
        })
    }
}

/// One flag of [`ShapeArgs`].
#[derive(Clone, Copy)]
pub(crate) enum Flag {
    RoundTrip,
    Partitions,
    Replicas,
    Compression,
    HandlerTime,
}

impl Flag {
    pub(crate) const ALL: &[Self] =
        &[Self::RoundTrip, Self::Partitions, Self::Replicas, Self::Compression, Self::HandlerTime];
}

impl fmt::Display for Flag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::RoundTrip => "--round-trip",
            Self::Partitions => "--partitions",
            Self::Replicas => "--replicas",
            Self::Compression => "--compression",
            Self::HandlerTime => "--handler-time",
        })
    }
}
