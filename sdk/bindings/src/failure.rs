//! The SDK's errors, reduced to what a caller can act on.

use zms_sdk::{
    CloseError, ConnectError, NotReady, ResolveError, SendError, ShutdownError, SubscribeError,
    config::ConfigError, consumer::Fault, producer::SendOutcome, spi::RegistryError, testing::SandboxError,
};

/// The class of a [`Failure`]. The bindings rely on the numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum FailureKind {
    /// A failure of no other kind.
    Other = 1,
    /// A setting or an argument is invalid.
    Config = 2,
    /// The registry is unreachable, or lacks the group.
    Registry = 3,
    /// The message was certainly not stored.
    NotSent = 4,
    /// It was not stored, because the send buffer stayed full.
    BufferFull = 5,
    /// It was not stored, because the client is closed.
    Closed = 6,
    /// The message may have been stored.
    OutcomeUnknown = 7,
    /// A subscription cannot join its group, or has failed.
    Subscription = 8,
    /// A shutdown has left messages or handlers unfinished.
    Shutdown = 9,
    /// The process is a fork of one that has connected.
    Forked = 10,
}

/// A failed operation.
#[derive(Debug, Clone)]
pub struct Failure {
    /// Its class.
    pub kind: FailureKind,
    /// Whether the same call may succeed later, without duplicating a message.
    pub is_retryable: bool,
    /// The text for people.
    pub message: String,
}

impl Failure {
    /// Creates a failure that is not retryable.
    pub fn new(kind: FailureKind, message: impl Into<String>) -> Self {
        Self { kind, is_retryable: false, message: message.into() }
    }

    pub(crate) fn retryable_if(self, is_retryable: bool) -> Self {
        Self { is_retryable, ..self }
    }
}

impl From<SendError> for Failure {
    fn from(error: SendError) -> Self {
        let kind = match (&error, error.outcome()) {
            (_, SendOutcome::Unknown) => FailureKind::OutcomeUnknown,
            (SendError::BufferFull { .. }, _) => FailureKind::BufferFull,
            (SendError::Closed { .. } | SendError::Unresolved { source: ResolveError::Closed, .. }, _) => {
                FailureKind::Closed
            }
            (_, SendOutcome::NotSent) => FailureKind::NotSent,
        };
        Self::new(kind, error.to_string()).retryable_if(error.is_retryable())
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Registry(ref cause) => Self::new(FailureKind::Registry, error.to_string())
                .retryable_if(matches!(cause, RegistryError::Unavailable { .. })),
            ConnectError::NoRegistry => Self::new(
                FailureKind::Config,
                "no registry is configured: pass ZooKeeper's address, set ZMS_ZK, or set `connect` in the file's \
                 [zookeeper] section",
            ),
            _ => Self::new(FailureKind::Config, error.to_string()),
        }
    }
}

impl From<SubscribeError> for Failure {
    fn from(error: SubscribeError) -> Self {
        let kind = match error {
            SubscribeError::Name(_) | SubscribeError::Option { .. } => FailureKind::Config,
            SubscribeError::Unresolved(ResolveError::Closed) => FailureKind::Subscription,
            SubscribeError::Unresolved(_) => FailureKind::Registry,
            _ => FailureKind::Subscription,
        };
        let is_away = matches!(error, SubscribeError::Unresolved(ResolveError::RegistryUnavailable { .. }));
        Self::new(kind, error.to_string()).retryable_if(is_away)
    }
}

macro_rules! convert {
    ($($error:ty => $kind:ident,)*) => {$(
        impl From<$error> for Failure {
            fn from(error: $error) -> Self {
                Self::new(FailureKind::$kind, error.to_string())
            }
        }
    )*};
}

convert! {
    ConfigError => Config,
    NotReady => Subscription,
    Fault => Subscription,
    ShutdownError => Shutdown,
    CloseError => Shutdown,
    SandboxError => Other,
    std::io::Error => Other,
}
