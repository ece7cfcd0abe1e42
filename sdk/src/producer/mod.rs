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
mod stats;
mod switch;
#[cfg(test)]
mod tests;
mod topic;
mod waits;
mod wish;
mod written;

pub(crate) use blocking::may_block;
pub(crate) use configured::KEYS;
pub(crate) use figures::TopicMetrics;
pub(crate) use producers::Producers;
pub(crate) use resolver::{Demand, Resolver};
pub use zms_core::producer::pool::Cause as FullCause;

pub use self::{
    config_error::ProducerConfigError,
    error::{Returned, SendOutcome},
    options::{ProducerConfig, ProducerOptions},
    profile::Profile,
};
// Documented at the crate root or in `status`.
#[doc(hidden)]
pub use self::{
    error::SendError,
    handle::Producer,
    limits::{Limits, check_overrides, limits},
    sending::Sending,
    stats::{ClientStats, ClusterUse, HeldTopic, PoolStats, ProducerStats},
    waits::{SendWaits, WaitTimes},
};
#[doc(inline)]
pub use crate::engine::FailureKind;
