//! The error type of [`Migrator`](super::Migrator).

use zms_core::{
    metadata::MetaError,
    migration::{Blocker, Check},
    zmsctl,
};
use zms_sdk_client::registry::port::RegistryError;

use super::report::MigrationReport;

/// An error from running or inspecting a migration.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum MigrationError {
    /// The migration cannot start or continue, with all reasons found. Nothing was written, unless the reason is
    /// [`Blocker::Stopped`] or [`Blocker::SourceUnconfirmed`], or names a retry or dead-letter topic that has
    /// stayed behind after the cutover of its parent.
    #[error("{}", join(.0))]
    Refused(Vec<Blocker>),
    /// The registry is unavailable or refused a request. A started migration stays in its phase and can be resumed.
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// A znode cannot be parsed.
    #[error(transparent)]
    Unreadable(#[from] MetaError),
    /// The migration's task panicked or was cancelled. The migration stays in its phase and can be resumed.
    #[error("migration interrupted: {0}; continue with `zmsctl migrate resume`")]
    BrokeOff(String),
    /// The topic has migrated, but the target does not accept writes or a consumer has not followed. Apply the remedies, then
    /// call [`Migrator::verify`](super::Migrator::verify).
    #[error(
        "{topic} has migrated, but {}; check again: {}",
        findings(failures),
        zmsctl!("migrate verify {}", report.topic),
        topic = report.topic
    )]
    #[non_exhaustive]
    Unverified {
        /// The run's report. Its list of groups that followed omits those that failed.
        report: Box<MigrationReport>,
        /// The checks that failed.
        failures: Vec<Check>,
    },
}

fn findings(failures: &[Check]) -> String {
    failures.iter().map(Check::to_string).collect::<Vec<_>>().join("; ")
}

fn join(blockers: &[Blocker]) -> String {
    blockers.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}
