//! Live measurements for `top` and `watch`, from the clients' statistics and the brokers' offsets.

mod board;
mod brokers;
mod feed;
mod intake;
mod meter;
mod report;
mod sampler;
mod summary;
mod target;

pub(crate) use board::{Board, Figures, Kind};
pub(crate) use brokers::{Brokers, Progress};
pub(crate) use feed::Feed;
pub(crate) use meter::{OffsetRate, WindowArgs};
pub(crate) use sampler::{Observation, Sampler};
pub(crate) use summary::{Rate, Summary, Unknown};
pub(crate) use target::Target;
