//! Errors from admin operations.

use zms_core::{
    metadata::{MetaError, property::Dropped},
    zmsctl,
};
use zms_sdk_client::registry::port::RegistryError;

/// An error from an [`Admin`](super::Admin) operation.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// A registry call failed. After [`RegistryError::Unavailable`], a write may still have been applied.
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// A node cannot be parsed. An edit that assigns every invalid field repairs it.
    #[error("{0}; {repair}", repair = repair_of(.0))]
    Unreadable(#[from] MetaError),
    /// The entry does not exist.
    #[error("{what} {name} is not in the registry; see `zmsctl {what} list`")]
    Missing {
        /// `cluster`, `topic` or `group`.
        what: &'static str,
        /// The entry's name.
        name: String,
    },
    /// The entry to add already exists.
    #[error(
        "{what} {name} already exists; change it with `{}`",
        zmsctl!("{} set {}", what, name)
    )]
    Exists {
        /// `cluster`, `topic` or `group`.
        what: &'static str,
        /// The entry's name.
        name: String,
    },
    /// Other entries or clients depend on the entry.
    #[error("{what} {name} is in use by {}; stop or remove them first, or use --force", users.join(", "))]
    InUse {
        /// `cluster`, `topic` or `group`.
        what: &'static str,
        /// The entry's name.
        name: String,
        /// The first few dependents, such as `topic orders` or `client 10.0.0.1||…`.
        users: Vec<String>,
    },
    /// The group would read from a different cluster than its topic's.
    #[error(
        "group {group} would read {topic} from cluster {cluster}, but the topic is on {lives_on}; use {lives_on}, or --force"
    )]
    Misplaced {
        /// The group.
        group: String,
        /// The group's topic.
        topic: String,
        /// The requested cluster.
        cluster: String,
        /// The topic's cluster.
        lives_on: String,
    },
    /// The edit conflicts with a running migration of the topic.
    #[error(
        "topic {topic} is being migrated ({state}); wait for the migration to end: `{}`",
        zmsctl!("migrate status {}", topic)
    )]
    Moving {
        /// The topic.
        topic: String,
        /// The migration's ID and phase.
        state: String,
    },
    /// A value is invalid.
    #[error("{field}: {reason}")]
    Invalid {
        /// The field.
        field: String,
        /// The name of the client property, if the field is one.
        property: Option<String>,
        /// The problem, and the accepted values.
        reason: String,
    },
    /// A secret was given in plain text.
    #[error(
        "property {property} is a secret: write ${{env:NAME}} or ${{file:/path}}, which each client resolves locally"
    )]
    Secret {
        /// The property.
        property: String,
    },
    /// Every attempt failed because of a concurrent write.
    #[error("{what} {name} was modified concurrently {attempts} times in a row; try again")]
    Contended {
        /// `cluster`, `topic` or `group`.
        what: &'static str,
        /// The entry's name.
        name: String,
        /// The number of attempts.
        attempts: usize,
    },
    /// The edit would stop ZMS's Java clients. [`Safety::Forced`](super::Safety::Forced) does not override this.
    #[error("{reason}; first run `{remedy}`")]
    #[non_exhaustive]
    BreaksJava {
        /// The problem.
        reason: String,
        /// The command line that fixes it.
        remedy: String,
    },
    /// ZMS's console has replaced a secured cluster with an entry that has no `security.protocol`.
    #[error(
        "cluster {cluster} replaces a secured cluster and has no security.protocol; set its properties \
         again, or allow plaintext with `{}`",
        zmsctl!("cluster set {} --property security.protocol=PLAINTEXT", cluster)
    )]
    #[non_exhaustive]
    Downgraded {
        /// The cluster.
        cluster: String,
    },
}

impl AdminError {
    pub(super) fn invalid(field: &str, reason: impl Into<String>) -> Self {
        Self::Invalid { field: field.to_owned(), property: None, reason: reason.into() }
    }
}

impl From<Dropped> for AdminError {
    fn from(dropped: Dropped) -> Self {
        Self::Invalid {
            field: format!("property {}", dropped.name),
            property: Some(dropped.name),
            reason: dropped.reason,
        }
    }
}

/// No command edits a migration record, because it holds the fences and the barriers that keep messages safe.
fn repair_of(error: &MetaError) -> &'static str {
    if error.path().starts_with(zms_core::metadata::path::MIGRATIONS) {
        "correct the node with ZooKeeper's own client, or restore it from a backup"
    } else {
        "give every invalid field of an entry a value in one `set` command, or remove it with --force and add it again"
    }
}
