//! Sends messages to a topic by name.
//!
//! A send acquires memory from the send buffer and submits its record to the topic's pipeline, which hands it to the client
//! of the current cluster. The delivery report releases the memory and completes the send. When the route changes to
//! another client, new records are held until the old client has reported all of its own.

// Each module imports only those below it:
//
// handle, batch, ...  `Producer` and its ways to send; `Producers`, which owns the rest
// topics              the table of topics, and the lookup of a topic's first route
// cutover             changes of route, and the producer's part in a migration
// pipeline            the data path of one topic; knows nothing of migrations
// clients             the cache of Kafka clients
// buffer              the send buffer
// options             configuration; the only module that names librdkafka properties
// status              errors and statistics

mod batch;
mod blocking;
mod borrowed;
mod buffer;
mod clients;
mod cutover;
mod handle;
mod options;
mod pipeline;
mod producers;
mod sending;
mod status;
#[cfg(test)]
mod tests;
mod topics;
mod written;

pub use zms_core::producer::pool::Cause as FullCause;

pub(crate) use self::{
    blocking::may_block,
    options::KEYS,
    producers::Producers,
    status::TopicMetrics,
    topics::{Demand, Resolver},
};
pub use self::{
    handle::Producer,
    options::{Limits, check_overrides, limits},
    pipeline::SendResult,
    sending::Sending,
    status::{ClientStats, ClusterUse, HeldTopic, PoolStats, ProducerStats, SendError, SendWaits, WaitTimes},
};
pub use self::{
    options::{ProducerConfig, ProducerConfigError, ProducerOptions, Profile},
    status::{Returned, SendOutcome},
};
#[doc(inline)]
pub use crate::engine::FailureKind;
