//! Command errors and their exit codes.

use zms_sdk::{
    ClusterName, ConnectError, NameError, NotReady, ResolveError, SubscribeError,
    admin::AdminError,
    migration::MigrationError,
    producer::FailureKind,
    spi::{EngineError, RegistryError},
};

/// The table of exit codes, as `zmsctl --help` shows it.
pub(crate) const EXIT_CODES: &str = "\
Exit codes:
  0   success
  1   any other error
  2   invalid command line
  3   not found
  4   already exists, or was changed concurrently
  5   refused: in use or on the wrong cluster (see --force), being migrated, or rejected by the cluster
  6   the registry is unreachable; a write may have taken effect
  7   a registry entry cannot be parsed
  8   a request to a cluster timed out
  9   produce, dlq replay, verify: messages were not acknowledged; produce, dlq replay: interrupted before all were sent
  10  verify: messages were lost
  11  verify: messages were duplicated
  12  verify: messages were reordered
  13  verify: several of 10, 11 and 12
  14  verify: timed out or interrupted before all messages were consumed
  20  doctor: found at least one error
  21  config check, apply: the file is invalid
  22  watch --once: a rule is firing
  23  apply --plan --exit-code: the file differs from the registry
  30  topic migrate, migrate: interrupted; the migration can be resumed
  31  topic migrate, migrate: the topic did not end up on the requested cluster
  32  any command that migrates several topics: not all topics are on their target cluster
  33  any command that migrates: migrated, but the target rejects writes or a consumer has not followed";

/// The error of a command. [`Self::code`] maps it to the exit code.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// The arguments are invalid or conflict.
    #[error("{0}")]
    Usage(String),
    /// This many entries of a list are unreadable. The others were printed.
    #[error("{0} of the entries cannot be read; see the PROBLEM column")]
    Unreadable(usize),
    /// The operation is unsafe or impossible in the current state.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Exists(String),
    #[error("{0}")]
    Missing(String),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    #[error(transparent)]
    Subscribe(#[from] SubscribeError),
    #[error(transparent)]
    NotReady(#[from] NotReady),
    /// A request to a cluster failed.
    #[error("cluster {cluster}: {what}: {error}")]
    Cluster { cluster: ClusterName, what: String, error: EngineError },
    /// A cluster did not respond, or a measurement is not available.
    #[error("{0}")]
    Unavailable(String),
    /// Some sends were not acknowledged.
    #[error("{0}")]
    NotAcknowledged(String),
    /// A result with its own exit code, such as the verdict of a check.
    #[error("{message}")]
    WithCode { message: String, code: u8 },
    #[error("{0}")]
    Other(String),
}

impl CommandError {
    /// The exit code, as `zmsctl --help` documents it.
    pub(crate) fn code(&self) -> u8 {
        match self {
            Self::Usage(_) | Self::Subscribe(SubscribeError::Name(_)) => 2,
            Self::Missing(_) => 3,
            Self::Exists(_) => 4,
            Self::Refused(_) | Self::NotReady(_) | Self::Subscribe(SubscribeError::Option { .. }) => 5,
            Self::Unreadable(_) => 7,
            Self::Unavailable(_) => 8,
            Self::NotAcknowledged(_) => 9,
            Self::Admin(error) => admin_code(error),
            Self::Resolve(error) | Self::Subscribe(SubscribeError::Unresolved(error)) => resolve_code(error),
            Self::Connect(ConnectError::Registry(error)) => registry_code(error),
            Self::Cluster { error, .. } => cluster_code(error.kind),
            Self::WithCode { code, .. } => *code,
            Self::Connect(_) | Self::Subscribe(_) | Self::Other(_) => 1,
        }
    }
}

impl From<NameError> for CommandError {
    fn from(error: NameError) -> Self {
        Self::Usage(error.to_string())
    }
}

impl From<MigrationError> for CommandError {
    fn from(error: MigrationError) -> Self {
        match error {
            MigrationError::Refused(_) => Self::Refused(error.to_string()),
            MigrationError::Registry(error) => AdminError::from(error).into(),
            MigrationError::Unreadable(error) => AdminError::from(error).into(),
            error => Self::Other(error.to_string()),
        }
    }
}

fn admin_code(error: &AdminError) -> u8 {
    match error {
        AdminError::Invalid { .. } | AdminError::Secret { .. } => 2,
        AdminError::Missing { .. } => 3,
        AdminError::Exists { .. } | AdminError::Contended { .. } => 4,
        AdminError::InUse { .. }
        | AdminError::Misplaced { .. }
        | AdminError::Moving { .. }
        | AdminError::Downgraded { .. }
        | AdminError::BreaksJava { .. } => 5,
        AdminError::Unreadable(_) => 7,
        AdminError::Registry(error) => registry_code(error),
        _ => 1,
    }
}

fn registry_code(error: &RegistryError) -> u8 {
    match error {
        RegistryError::Invalid { .. } => 2,
        RegistryError::Denied { .. } | RegistryError::Unauthenticated { .. } => 5,
        RegistryError::Unavailable { .. } => 6,
        _ => 1,
    }
}

fn resolve_code(error: &ResolveError) -> u8 {
    match error {
        ResolveError::Name(_) => 2,
        ResolveError::UnknownTopic { .. }
        | ResolveError::UnknownGroup { .. }
        | ResolveError::UnknownCluster { .. } => 3,
        ResolveError::UnsupportedBroker { .. } => 5,
        ResolveError::RegistryUnavailable { .. } => 6,
        ResolveError::Unreadable { .. } => 7,
        _ => 1,
    }
}

fn cluster_code(kind: FailureKind) -> u8 {
    match kind {
        FailureKind::Unreachable => 8,
        FailureKind::UnknownTopic => 3,
        _ => 5,
    }
}
