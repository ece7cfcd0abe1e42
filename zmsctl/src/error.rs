//! Command errors, and the exit code of each.

use zms_sdk_client::{
    ClusterName, ConnectError, NameError, NotReady, ResolveError, SubscribeError, engine::EngineError,
    producer::FailureKind, registry::port::RegistryError,
};
use zms_sdk_operator::{admin::AdminError, migration::MigrationError};

use crate::exit::Exit;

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
    WithCode { message: String, code: Exit },
    #[error("{0}")]
    Other(String),
}

impl CommandError {
    /// The exit code, as `zmsctl --help` documents it.
    pub(crate) fn code(&self) -> Exit {
        match self {
            Self::Usage(_) | Self::Subscribe(SubscribeError::Name(_)) => Exit::Usage,
            Self::Missing(_) => Exit::NotFound,
            Self::Exists(_) => Exit::Conflict,
            Self::Refused(_) | Self::NotReady(_) | Self::Subscribe(SubscribeError::Option { .. }) => {
                Exit::Refused
            }
            Self::Unreadable(_) => Exit::Unreadable,
            Self::Unavailable(_) => Exit::ClusterTimeout,
            Self::NotAcknowledged(_) => Exit::NotAcknowledged,
            Self::Admin(error) => admin_code(error),
            Self::Resolve(error) | Self::Subscribe(SubscribeError::Unresolved(error)) => resolve_code(error),
            Self::Connect(ConnectError::Registry(error)) => registry_code(error),
            Self::Cluster { error, .. } => cluster_code(error.kind),
            Self::WithCode { code, .. } => *code,
            Self::Connect(_) | Self::Subscribe(_) | Self::Other(_) => Exit::Other,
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

fn admin_code(error: &AdminError) -> Exit {
    match error {
        AdminError::Invalid { .. } | AdminError::Secret { .. } => Exit::Usage,
        AdminError::Missing { .. } => Exit::NotFound,
        AdminError::Exists { .. } | AdminError::Contended { .. } => Exit::Conflict,
        AdminError::InUse { .. }
        | AdminError::Misplaced { .. }
        | AdminError::Moving { .. }
        | AdminError::Downgraded { .. }
        | AdminError::BreaksJava { .. } => Exit::Refused,
        AdminError::Unreadable(_) => Exit::Unreadable,
        AdminError::Registry(error) => registry_code(error),
        _ => Exit::Other,
    }
}

fn registry_code(error: &RegistryError) -> Exit {
    match error {
        RegistryError::Invalid { .. } => Exit::Usage,
        RegistryError::Denied { .. } | RegistryError::Unauthenticated { .. } => Exit::Refused,
        RegistryError::Unavailable { .. } => Exit::RegistryUnreachable,
        _ => Exit::Other,
    }
}

fn resolve_code(error: &ResolveError) -> Exit {
    match error {
        ResolveError::Name(_) => Exit::Usage,
        ResolveError::UnknownTopic { .. }
        | ResolveError::UnknownGroup { .. }
        | ResolveError::UnknownCluster { .. } => Exit::NotFound,
        ResolveError::UnsupportedBroker { .. } => Exit::Refused,
        ResolveError::RegistryUnavailable { .. } => Exit::RegistryUnreachable,
        ResolveError::Unreadable { .. } => Exit::Unreadable,
        _ => Exit::Other,
    }
}

fn cluster_code(kind: FailureKind) -> Exit {
    match kind {
        FailureKind::Unreachable => Exit::ClusterTimeout,
        FailureKind::UnknownTopic => Exit::NotFound,
        _ => Exit::Refused,
    }
}
