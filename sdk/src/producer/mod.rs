//! Sending by topic name.
//!
//! A send counts itself in its topic's gate, reads the route, and hands its message to the client of the route's
//! cluster; the delivery report ends the count, returns the room in the buffer, and gives the caller the result. When
//! the route changes to another client, new sends are held until those on the old one have their reports.

mod batch;
mod blocking;
mod buffer;
mod clients;
mod cutover;
mod flush;
mod handle;
mod inspection;
mod options;
mod pipeline;
mod producers;
mod sending;
mod status;
#[cfg(test)]
mod tests;
mod topics;
mod written;

pub(crate) use self::options::keys::KEYS;
pub(crate) use self::status::topic_metrics::TopicMetrics;
pub(crate) use self::topics::resolver::{Demand, Resolver};
pub(crate) use blocking::may_block;
pub(crate) use producers::Producers;
pub use zms_core::producer::pool::Cause as FullCause;

pub use self::{
    options::{
        builder::{ProducerConfig, ProducerOptions},
        error::ProducerConfigError,
        profile::Profile,
    },
    status::error::{Returned, SendOutcome},
};
// Documented at the crate root or in `status`.
#[doc(hidden)]
pub use self::{
    handle::Producer,
    options::limits::{Limits, check_overrides, limits},
    sending::Sending,
    status::{
        error::SendError,
        stats::{ClientStats, ClusterUse, HeldTopic, PoolStats, ProducerStats},
        waits::{SendWaits, WaitTimes},
    },
};
#[doc(inline)]
pub use crate::engine::FailureKind;
