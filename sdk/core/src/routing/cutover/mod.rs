//! Decides which clusters a consumer is on.
//!
//! [`ConsumerCutover`] is the only owner of that decision. The SDK's consumer and the model checker both run it.
//!
//! A subscription has a *primary* client and, during a migration, a *secondary* client on the other cluster. It leaves a
//! cluster when a [`DrainCondition`] holds:
//!
//! - **Migration.** The secondary joins the target early and stays paused. Once the group has committed the source up to
//!   the cutover offsets, a member switches the group's entry, and the two clients swap roles without a rebalance. The
//!   former primary consumes late records on the source until the migration ends.
//! - **Manual switch.** The route names another cluster, and no migration record accounts for the current
//!   one. The primary stays until the group has consumed a log that has stopped growing, or until an operator
//!   gives that log up, and then reopens on the next cluster.
//!
//! The machine starts on the route's cluster. A consumer that is in an earlier stay of the topic's
//! [history](super::history) catches up before that, and so does a standalone reader after a migration.

mod drain;
mod machine;
mod pending;
mod target;

pub use drain::{
    DrainCondition, DrainMonitor, DrainObstacle, DrainOutcome, DrainTimeouts, GroupOffsets, OffsetsQuery,
    PartitionOffsets,
};
pub use machine::{AbandonCause, ClientProgress, ConsumerCutover, CutoverEffect, CutoverStatus};
pub use target::{ClientTarget, is_given_up, is_migrating, route_on, same_cluster};
