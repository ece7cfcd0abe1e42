//! Migrates topics between Kafka clusters while services keep producing and consuming.
//!
//! A migration is a record in the registry. Producers, consumers and a coordinator advance it by
//! compare-and-set. [`Migrator`] runs the coordinator inside your process, so there is no server to deploy.
//! If the process dies, another one can [resume](Migrator::resume) the migration, and several may run it at
//! once.
//!
//! | to | call |
//! |---|---|
//! | do a dry run | [`Migrator::preflight`], [`Migrator::plan`] |
//! | start a migration | [`Migrator::start`] |
//! | resume one, optionally with [`SafetyOverrides`] | [`Migrator::resume`] |
//! | abort one before the cutover | [`Migrator::abort`] |
//! | show progress | [`Migrator::status`], [`Migrator::running`] |
//! | check again that the target accepts writes and the consumers have followed | [`Migrator::verify`] |
//! | list finished migrations | [`Migrator::history`] |
//! | add partitions and keep the order per key | [`Migrator::grow`], [`Migrator::preflight_grow`] |
//! | fail topics over automatically | [`Migrator::prepare_standbys`], [`Controller::start`] |
//! | remove a write fence | [`Migrator::reopen`] |
//! | migrate all topics of a cluster | [`Migrator::drain_cluster`], [`Migrator::preflight_drain`] |
//!
//! `docs/migration.md` explains the phases, and what to do when a migration stalls.

mod action;
mod clusters;
mod copies;
mod copy;
mod drain;
mod driver;
mod error;
mod failover;
pub mod failure_topics;
mod group_timer;
mod groups;
mod grow;
pub mod hand_over;
mod handle;
mod history;
mod inventory;
mod json;
mod late_java;
mod migrator;
mod node_cache;
mod open_source;
mod options;
mod pause_timer;
mod placeholder_members;
mod preflight;
pub mod presence;
mod progress;
mod queries;
mod reader;
mod report;
mod scheduler;
mod shared;
mod target;
#[cfg(test)]
mod tests;
mod text;
mod verify;
mod wake;
mod write_fence;

pub use zms_core::migration::{Acl, GroupState, TopicAccess};
pub use zms_core::migration::{
    AclGrant, AclOperation, Blocker, Cause, Check, CheckStatus, CoordinatorConfig, FenceKind, JointMigration,
    MigrationPlan, Mode, PastOutcome, Phase, Remedy, Risk, SafetyOverrides, StoppedMigration, Warning,
    failover::{ClusterState, FailoverPolicy},
};

pub use self::{
    copies::ReopenOutcome,
    drain::{DrainOptions, TopicPlan},
    error::MigrationError,
    failover::{
        ClusterStatus, Controller, ControllerEvent, ControllerOptions, ControllerStatus, FailoverState,
        TopicStatus,
    },
    grow::GrowOptions,
    handle::MigrationHandle,
    history::PastMigration,
    inventory::Inventory,
    migrator::Migrator,
    options::MigrationOptions,
    preflight::Preflight,
    progress::{AckStatus, ClientProgress, ClientRole, CopyProgress, GroupProgress, MigrationProgress},
    report::{GroupCutover, MigrationOutcome, MigrationReport},
    scheduler::{ClusterDrain, DrainProgress, TopicDrain, TopicState},
};

pub use self::{
    preflight::PlannedGroup,
    target::{CLUSTER_BOUND, classified_settings, topic_defaults},
};
