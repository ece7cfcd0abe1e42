//! Live measurements for `top`, `watch` and `serve`, from the clients' statistics and the brokers' offsets.

mod aggregator;
pub(crate) mod collector;
mod read_state;
mod reader;
mod report;
pub(crate) mod rows;
mod sampler;
mod summary;

pub(crate) use self::aggregator::{ClientStats, StatsAggregator};
pub(crate) use self::reader::StatsReader;
pub(crate) use sampler::{Observation, Sampler};
pub(crate) use summary::{Rate, Summary};
