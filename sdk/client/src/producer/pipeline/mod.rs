//! The data path of one topic, from an accepted record to its result.
//!
//! [`TopicPipeline`] sends each record on the [`ActiveRoute`], or queues it while the topic is held. The pipeline never
//! decides where records go: the `cutover` module holds it, swaps its route and releases it.

mod acked;
mod block;
mod delivery;
mod failed;
mod heap_trim;
mod hold;
mod recalled;
mod recent_acks;
mod record;
mod reply;
mod report_scope;
mod retry;
mod route;
mod send_ages;
mod shared;
mod staging;
mod topic;
mod undelivered;

pub use self::reply::SendResult;
pub(super) use self::{
    acked::RangeCollector,
    heap_trim::trim_heap_during_resend,
    hold::HoldReason,
    record::{FailedAttempt, PendingRecord, RouteWait, SendContext},
    reply::{Caller, Reply, Respond},
    report_scope::in_delivery_report,
    retry::{DenialRetry, RejectionListener},
    route::{ActiveRoute, ClientBinding},
    shared::ProducerShared,
    topic::TopicPipeline,
};
