//! The interface between the SDK and a broker's client library.
//!
//! Routing, migrations, handler retries and the choice of offsets to commit are decided above this interface.
//! An adapter translates calls, and also has the policy that only its client library needs. For Kafka, that
//! includes the widening, the rewind after an oversized batch and the stall guard.
//!
//! The traits have no default behaviour, so an engine or a wrapper that lacks a method does not compile.
//!
//! A call marked *blocking* may wait for up to its timeout, and must not run on an async worker thread.

mod admin;
pub(crate) mod admin_spec;
mod block;
mod capabilities;
pub(crate) mod client_id;
mod consumer;
pub(crate) mod controlled;
mod copy;
mod engines;
mod failure;

pub mod inspect;
pub(crate) mod linger;
mod log_ids;
pub mod migration;
mod open;
mod ownership;
mod partitioner;
pub mod placeholder_member;
pub(crate) mod prefetch_budget;
mod producer;
mod records;
pub(crate) mod staging;
pub mod survey;
pub mod topic_admin;
pub(crate) mod trial;

pub use zms_core::consumer::{assignor::GroupDescription, commit_metadata::TopicId, log_table::CopyName};

#[cfg(all(test, feature = "testing"))]
pub(crate) use self::records::OwnRecord;
pub use self::{
    admin::{BrokerSettings, ClusterAdmin, GroupMember, NewTopic, TopicInfo},
    block::{BlockRecords, OversizedBatch, PackedRecords, RecordBlock, StagedBlock},
    capabilities::Capabilities,
    consumer::{
        AssignmentListener, CommittedOffset, ConsumerClient, ConsumerControl, FetchObstacle, LogRange, Start,
        TopicMetadata,
    },
    engines::Engines,
    failure::{EngineError, FailureKind},
    log_ids::{ListedLog, LogIds, LogState},
    open::{ConsumerSpec, Engine, Membership, OpenError, ProducerSpec},
    ownership::{AssignmentFaults, GroupAssignment, OwnershipDeadline},
    partitioner::Partitioner,
    prefetch_budget::PrefetchBudget,
    producer::{Connections, Outcome, ProducerClient},
    records::{Record, Records, RecordsBuilder},
};
