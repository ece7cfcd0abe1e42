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
//! - **Manual switch.** The route names another cluster, and no migration record accounts for the current one. ZMS's
//!   console causes this, and a standalone reader sees every migration this way. The primary stays until the group has
//!   consumed a log that has stopped growing, or until a timeout, and then reopens on the next cluster.

mod drain;
mod machine;
mod pending;
mod target;

pub use drain::{DrainCondition, DrainOutcome, DrainTimeouts, GroupOffsets, OffsetsQuery, PartitionOffsets};
pub use machine::{AbandonCause, ClientProgress, ConsumerCutover, CutoverEffect, CutoverStatus};
pub use target::{ClientTarget, is_migrating, same_cluster};
