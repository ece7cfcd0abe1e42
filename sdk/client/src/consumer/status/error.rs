//! Errors from starting, running and shutting down a subscription.

use std::{io, time::Duration};

use zms_core::{
    metadata::name::{GroupName, NameError},
    text::plural,
};

use crate::routing::ResolveError;

/// Error from starting a subscription.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum SubscribeError {
    /// The group or topic name is invalid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The group cannot be resolved to a cluster. Register it, or restore the registry.
    #[error(transparent)]
    Unresolved(#[from] ResolveError),
    /// This handle already subscribes to the group. Add workers to that subscription, or shut it down first.
    #[error(
        "group {group} already has a subscription on this handle (possibly one that is still closing); use more workers, or await its shutdown first"
    )]
    AlreadySubscribed {
        /// The group.
        group: GroupName,
    },
    /// An option is out of range, or two options conflict.
    #[error("group {group}: {reason}")]
    Option {
        /// The group.
        group: GroupName,
        /// The option, its value, and the allowed values.
        reason: String,
    },
    /// An async handler was given outside a Tokio runtime.
    #[error("group {group}: subscribe from within a Tokio runtime")]
    NoRuntime {
        /// The group.
        group: GroupName,
    },
    /// A thread could not be started.
    #[error("group {group}: cannot start a thread for the subscription: {source}")]
    Thread {
        /// The group.
        group: GroupName,
        /// The underlying error.
        r#source: io::Error,
    },
}

crate::util::error::debug_as_display!(SubscribeError);

/// Error from [`Subscription::ready`](crate::Subscription::ready) and
/// [`caught_up`](crate::Subscription::caught_up).
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum NotReady {
    /// The client cannot be created with the current settings. The subscription keeps retrying, so `ready` can succeed
    /// once the cause is fixed.
    #[error("group {group} cannot join: {reason}")]
    Refused {
        /// The group.
        group: GroupName,
        /// The cause, including the cluster's name.
        reason: String,
    },
    /// The subscription has ended.
    #[error("group {group}: the subscription is closed")]
    Closed {
        /// The group.
        group: GroupName,
    },
    /// The subscription ended with a fault.
    #[error(transparent)]
    Failed(#[from] Fault),
}

crate::util::error::debug_as_display!(NotReady);

/// The reason why a subscription ended without being shut down.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Fault {
    /// Another member joined with the same instance id and fenced this one. Rejoining would fence the other in turn, so
    /// the subscription ends. This is expected when an instance is replaced. Otherwise, give each instance its own id.
    #[error("group {group}: fenced by another member with instance id {instance}: {reason}")]
    Fenced {
        /// The group.
        group: GroupName,
        /// The instance id.
        instance: String,
        /// The client's error.
        reason: String,
    },
    /// The poll loop panicked, and the group's other members take over its partitions. This is a bug in the SDK or
    /// its client library. Please report it with the panic message from the log.
    #[error("group {group}: the subscription's thread panicked")]
    Panicked {
        /// The group.
        group: GroupName,
    },
    /// The handler is a `tower::Service` whose `poll_ready` failed, so it accepts no more calls. No message is counted
    /// as failed.
    #[error("group {group}: the service's poll_ready failed: {reason}")]
    Service {
        /// The group.
        group: GroupName,
        /// The service's error.
        reason: String,
    },
    /// The [`DeliveryStream`](crate::consumer::DeliveryStream) was dropped, and its subscription was neither shut down nor
    /// dropped within 2 s. Usually the task that read the stream has panicked or returned an error.
    #[error("group {group}: the stream was dropped without a shutdown of its subscription")]
    StreamDropped {
        /// The group.
        group: GroupName,
    },
    /// A worker of the Go or Python binding has ended early, so its partitions would make no progress.
    #[error("group {group}: a worker was lost: {reason}")]
    WorkerLost {
        /// The group.
        group: GroupName,
        /// The reason why the worker has ended.
        reason: String,
    },
}

/// Error from an unclean shutdown. The subscription has still ended, or is closing in the background.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ShutdownError {
    /// Handlers did not finish in time. Their messages are not committed and will be handled again.
    #[error(
        "group {group}: the deadline passed with {} still running; unfinished messages will be handled again",
        plural(.running, "handler")
    )]
    HandlersRunning {
        /// The group.
        group: GroupName,
        /// The number of handlers still running.
        running: usize,
    },
    /// The final commit or leaving the group timed out, and continues in the background.
    #[error("group {group}: not closed within {limit:?}; closing continues in the background")]
    Unfinished {
        /// The group.
        group: GroupName,
        /// The shutdown timeout.
        limit: Duration,
    },
}

crate::util::error::debug_as_display!(ShutdownError);
