//! Handling by group name.
//!
//! A [`Subscription`] is a member of its consumer group on the cluster that the group's route names. One thread polls
//! that cluster and never waits for a handler; workers call the handler. [`Ordering`] says which messages are handled one
//! by one in order: those of a partition, those of a key, or none. A position is committed only when every message
//! delivered before it is done, dead-lettered (and that acknowledged) or skipped by policy, so that each message is
//! handled at least once.
//!
//! When the route names another cluster, the member handles what is left on the old one and then begins on the new
//! one at its first message that the group has not handled, never handling both at a time.

/// A log line about one message: where it lies stands in fields of their own.
macro_rules! log_of {
    ($level:ident, $delivery:expr, $($rest:tt)+) => {{
        let of = $delivery;
        tracing::$level!(
            group = %of.group(), cluster = %of.cluster(), topic = %of.topic(), partition = of.partition(),
            offset = of.offset(), $($rest)+
        );
    }};
}

mod control;
mod cutover;
mod group_binding;
mod handler;
mod member;
mod options;
mod partition;
mod status;
mod subscriber;
mod subscription;
mod worker;

pub(crate) use self::control::context::Dropped;
pub(crate) use self::cutover::Answering;
pub(crate) use self::options::configured::Configured;
pub(crate) use self::{
    control::context::RegistryProbe,
    group_binding::{Ending, GroupBinding, GroupMetrics, Membership, Pending},
};
pub use zms_core::metadata::ConsumeFrom;

pub use self::{
    control::seek_queue::{SeekError, SeekTo},
    handler::{
        batch::{Batch, IntoOutcomes, Outcomes},
        dead_letter::{DeadLetter, DeadLetterCallback, DeadLetterError, DeadLetterSink},
        outcome::IntoOutcome,
        retry_policy::Exhausted,
        zms_answer::{UnknownAnswer, ZmsAnswer},
    },
    options::{mode::AssignmentStrategy, ordering::Ordering},
    worker::pool_sizer::ResizeError,
};
// Documented at the crate root or in `status`.
#[doc(hidden)]
pub use self::{
    control::health_monitor::Failures,
    handler::{delivery::Delivery, outcome::Outcome, retry_policy::RetryPolicy},
    options::overrides::{check_overrides, check_overrides_on},
    status::{
        counts::Counts,
        error::{Fault, NotReady, ShutdownError, SubscribeError},
        health::{Cause, Failure, Health, PersistentFailureKind},
        inspection::{
            DrainLag, FailingRecord, Inspection, MigrationView, MigrationWait, OldestView, PartitionView,
            PauseReason, SecondaryView, State,
        },
    },
    subscriber::Subscriber,
    subscription::Subscription,
};

// Names of version 0.1.0.
#[doc(hidden)]
pub use self::{
    DeadLetter as Letter, DeadLetterCallback as Buried, DeadLetterError as BuryError,
    DeadLetterSink as DeadLetters, DrainLag as Behind, FailingRecord as Trouble, MigrationView as MoveView,
    MigrationWait as MoveWait, PersistentFailureKind as LastingKind, SecondaryView as BesideView,
};
