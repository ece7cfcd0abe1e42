//! The decisions of a failover controller.
//!
//! A controller probes every cluster and records the results in a [`ClusterHealth`]. Producers probe their own cluster,
//! and publish a [`ProducerReport`] in their registrations. [`decide`] combines both with the topic's entry and migration
//! record, and returns the migration that should be running. It remembers nothing, so any controller can take over.

mod access;
mod decision;
mod health;
mod readiness;
mod report;
mod writes;

pub use self::{
    decision::{Decision, FailoverPolicy, Obstacle, TopicSituation, decide, mark_as_controller, standby_of},
    health::{ClusterHealth, ClusterState, Probe, ProbeOutcome},
    report::{ProducerReport, Votes},
};

// For the SDK's controller and clients.
pub use self::{
    access::StandbyAccess,
    readiness::{Readiness, Reporting, StandbyCheck, assess},
    report::{ClientReport, Sends, TrialResult},
    writes::{Brokers, Placement, WriteHealth, Writes},
};
