//! Sending by topic name.
//!
//! A send counts itself in its topic's gate, reads the route, and hands its message to the client of the route's
//! cluster; the delivery report ends the count, returns the room in the buffer, and gives the caller the result. When
//! the route changes to another client, new sends are held until those on the old one have their reports.

mod acked;
mod batch;
mod blocking;
mod clients;
mod config_error;
mod configured;
mod error;
mod figures;
mod first_route;
mod fit;
mod flush;
mod handle;
mod holding;
mod hurry;
mod inspection;
mod limits;
mod map;
mod memory;
mod moves;
mod options;
mod overrides;
mod producers;
mod profile;
mod reach;
mod recreation;
mod replacement;
mod report;
mod resolver;
mod returned;
mod room;
mod sending;
pub(crate) mod sink;
mod stats;
mod switch;
#[cfg(test)]
mod tests;
mod topic;
mod waits;
mod wish;
mod written;

pub(crate) use blocking::may_block;
pub use config_error::ProducerConfigError;
pub(crate) use configured::KEYS;
pub use error::{Returned, SendError, SendOutcome};
pub(crate) use figures::TopicFigures;
pub use handle::Producer;
pub use limits::{Limits, check_overrides, limits};
pub use options::{ProducerConfig, ProducerOptions};
pub(crate) use producers::Producers;
pub use profile::Profile;
pub(crate) use resolver::{Demand, Resolver};
pub use sending::Sending;
pub use stats::{ClientStats, ClusterUse, HeldTopic, PoolStats, ProducerStats};
pub use waits::{SendWaits, WaitTimes};
pub use zms_core::pool::Cause as FullCause;
