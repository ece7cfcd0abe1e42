//! The SDK's errors, reduced to what a caller can act on.

use zms_sdk::{
    CloseError, ConnectError, NotReady, ResolveError, SendError, ShutdownError, SubscribeError,
    config::ConfigError, consumer::SeekError, producer::SendOutcome, status::Fault, testing::SandboxError,
};
use zms_sdk_client::{producer, registry::port::RegistryError};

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
    /// The message was not stored, and is itself the cause. As a handler's error, this is permanent.
    Unsendable = 11,
}

/// A failed operation.
#[derive(Debug, Clone)]
pub struct Failure {
    /// Its class.
    pub kind: FailureKind,
    /// Its cause, in more detail. Programs see it as the error's kind, so the words must stay.
    pub cause: &'static str,
    /// Whether the same call may succeed later, without duplicating a message.
    pub is_retryable: bool,
    /// The text for people.
    pub message: String,
}

impl Failure {
    /// Creates a failure that is not retryable.
    pub fn new(kind: FailureKind, message: impl Into<String>) -> Self {
        let cause = match kind {
            FailureKind::Config => "config",
            FailureKind::Registry => "registry",
            FailureKind::BufferFull => "buffer_full",
            FailureKind::Closed => "closed",
            FailureKind::Subscription => "subscription",
            FailureKind::Shutdown => "shutdown",
            FailureKind::Forked => "forked",
            FailureKind::Other
            | FailureKind::NotSent
            | FailureKind::Unsendable
            | FailureKind::OutcomeUnknown => "other",
        };
        Self { kind, cause, is_retryable: false, message: message.into() }
    }

    fn caused_by(self, cause: Option<&'static str>) -> Self {
        Self { cause: cause.unwrap_or(self.cause), ..self }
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
            _ if error.is_permanent() => FailureKind::Unsendable,
            (_, SendOutcome::NotSent) => FailureKind::NotSent,
        };
        Self::new(kind, error.to_string()).retryable_if(error.is_retryable()).caused_by(cause_of_send(&error))
    }
}

fn cause_of_send(error: &SendError) -> Option<&'static str> {
    use producer::FailureKind as Kind;
    Some(match error {
        SendError::Unresolved { source, .. } => return cause_of_lookup(source),
        SendError::TooLarge { .. } => "too_large",
        SendError::Unusable { .. } => "config",
        SendError::Held { .. } => "held",
        SendError::NotSent { kind, partition, .. } | SendError::Unknown { kind, partition, .. } => match kind
        {
            Kind::TooLarge => "too_large",
            Kind::UnknownTopic if partition.is_some() => "unknown_partition",
            Kind::UnknownTopic => "unknown_topic",
            Kind::Unreachable => "unreachable",
            Kind::Denied => "denied",
            Kind::Rejected => "rejected",
            Kind::Unsuited | Kind::Unsupported => "unsupported",
            _ => return None,
        },
        _ => return None,
    })
}

fn cause_of_lookup(error: &ResolveError) -> Option<&'static str> {
    match error {
        ResolveError::Name(_) => Some("config"),
        ResolveError::UnknownTopic { .. } | ResolveError::UnknownGroup { .. } => Some("unregistered"),
        ResolveError::Closed => None,
        _ => Some("registry"),
    }
}

impl From<SeekError> for Failure {
    fn from(error: SeekError) -> Self {
        let failure = |kind| Self::new(kind, error.to_string());
        match error {
            SeekError::SeveralTopics { ref group } => {
                Self::new(FailureKind::Config, format!("group {group} has several topics; name one"))
            }
            SeekError::UnknownTopic { .. } => failure(FailureKind::Config),
            SeekError::NotHeld { .. } => failure(FailureKind::Subscription).caused_by(Some("not_assigned")),
            SeekError::SeveralClusters { .. } => failure(FailureKind::Subscription).retryable_if(true),
            SeekError::NoAnswer { .. } => {
                failure(FailureKind::Subscription).caused_by(Some("unreachable")).retryable_if(true)
            }
            _ => failure(FailureKind::Subscription),
        }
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
                 [zookeeper] section; to use one Kafka cluster without a registry, set ZMS_KAFKA or `kafka` instead",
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
        let cause = match &error {
            SubscribeError::Unresolved(source) => cause_of_lookup(source),
            _ => None,
        };
        Self::new(kind, error.to_string()).retryable_if(is_away).caused_by(cause)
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
