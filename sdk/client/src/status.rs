//! Health and monitoring data.
//!
//! [`Zms::health`](crate::Zms::health) serves liveness and readiness probes. [`Zms::status`](crate::Zms::status) returns the
//! counters of producers and routing, and [`Subscription::inspect`](crate::Subscription::inspect) the state of each
//! assigned partition.

#[doc(inline)]
pub use crate::{
    client::{SilentCluster, StaleTopic, Status, SubscriptionHealth, UnusableTopic, ZmsHealth},
    consumer::{
        Cause, Counts, DrainLag, FailingRecord, Failure, Failures, Fault, Health, Inspection, MigrationView,
        MigrationWait, OldestView, PartitionView, PauseReason, PersistentFailureKind, SecondaryView, State,
    },
    producer::{ClientStats, ClusterUse, HeldTopic, PoolStats, ProducerStats, SendWaits, WaitTimes},
    routing::RoutingCounters,
};
