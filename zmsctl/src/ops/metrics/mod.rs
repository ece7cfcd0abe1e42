//! Live measurements for `top`, `watch` and `serve`, from the clients' statistics and the brokers' offsets.

mod aggregator;
mod brokers;
pub(crate) mod collector;
mod rate;
mod read_state;
mod reader;
mod report;
pub(crate) mod rows;
mod sampler;
mod summary;
mod target;

pub(crate) use self::aggregator::{ClientStats, StatsAggregator};
pub(crate) use self::rate::OffsetRate;
pub(crate) use self::reader::StatsReader;
pub(crate) use brokers::{GroupProgress, OffsetReader};
pub(crate) use sampler::{Observation, Sampler};
pub(crate) use summary::{Rate, Summary};
pub(crate) use target::{Kind, Target};
