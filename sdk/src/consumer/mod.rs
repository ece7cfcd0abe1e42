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

mod alone;
mod answer;
mod assignment;
mod batch;
mod burial;
mod closing;
mod commit;
mod conduct;
mod configured;
mod context;
mod control;
mod dead_letter;
mod delivery;
mod driver;
mod enrolment;
mod error;
mod error_chain;
mod group_lookup;
mod health;
mod holdings;
mod inspect;
mod itinerary;
mod ledger;
mod logs;
mod member;
mod mode;
mod modes;
mod monitor;
mod moving;
mod observer;
mod opening;
mod options;
mod outcome;
mod overrides;
mod pace;
mod past;
mod pool;
mod reset;
mod retry;
mod route_feed;
mod search;
mod seek;
mod start;
mod stats;
mod stop;
mod subscriber;
mod subscription;
mod supervision;
mod switch;
mod tags;

pub(crate) use configured::Configured;
pub(crate) use enrolment::{Ending, Enrolment, GroupMetrics, Membership, Pending, RegistryProbe};
pub(crate) use moving::Answering;
pub(crate) use subscription::Dropped;
pub use zms_core::metadata::ConsumeFrom;

pub use self::{
    answer::{UnknownAnswer, ZmsAnswer},
    batch::{Batch, IntoOutcomes, Outcomes},
    control::{SeekError, SeekTo},
    dead_letter::{DeadLetter, DeadLetterCallback, DeadLetterError, DeadLetterSink},
    modes::AssignmentStrategy,
    outcome::IntoOutcome,
    pool::{Ordering, ResizeError},
    retry::Exhausted,
};
// Documented at the crate root or in `status`.
#[doc(hidden)]
pub use self::{
    assignment::FailingRecord,
    delivery::Delivery,
    error::{Fault, NotReady, ShutdownError, SubscribeError},
    health::{Cause, Failure, Health, PersistentFailureKind},
    holdings::DrainLag,
    inspect::{
        Inspection, MigrationView, MigrationWait, OldestView, PartitionView, PauseReason, SecondaryView,
        State,
    },
    outcome::Outcome,
    overrides::{check_overrides, check_overrides_on},
    retry::RetryPolicy,
    stats::Counts,
    subscriber::Subscriber,
    subscription::Subscription,
    supervision::Failures,
};

// Names of version 0.1.0.
#[doc(hidden)]
pub use self::{
    DeadLetter as Letter, DeadLetterCallback as Buried, DeadLetterError as BuryError,
    DeadLetterSink as DeadLetters, DrainLag as Behind, FailingRecord as Trouble, MigrationView as MoveView,
    MigrationWait as MoveWait, PersistentFailureKind as LastingKind, SecondaryView as BesideView,
};
