//! Send errors, statistics, and the counters behind them.

mod error;
mod stats;
mod topic_metrics;
mod waits;

pub use zms_core::producer::pool::ClusterUse;

pub(crate) use self::topic_metrics::TopicMetrics;
pub use self::{
    error::{Returned, SendError, SendOutcome},
    stats::{ClientStats, HeldTopic, PoolStats, ProducerStats},
    waits::{SendWaits, WaitTimes},
};
pub(super) use self::{
    stats::Counters,
    topic_metrics::TopicMeter,
    waits::{ClientMeter, LastActivity, WaitGuard, micros},
};
