//! Subscriptions, with their poll loops and workers. `zms_sdk::consumer` has their guarantees.

/// Logs an event with the place from which a delivery was fetched, where an operator would reset the offset.
/// The field `original` has the topic, partition and offset of a retry's first attempt.
macro_rules! log_of {
    ($level:ident, $delivery:expr, $($rest:tt)+) => {{
        let of = $delivery;
        let origin = of.origin();
        tracing::$level!(
            group = %origin.group, cluster = %origin.cluster, topic = %origin.topic,
            partition = of.fetched_partition(), offset = of.fetched_offset(),
            original = of.original_place().map(tracing::field::display), $($rest)+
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
mod scheduler;
mod status;
mod subscriber;
mod subscription;
mod worker;

pub(crate) use self::cutover::RegistrationHandle;
#[cfg(feature = "testing")]
pub(crate) use self::handler::{
    cancellation::Cancellation,
    delivery::{Origin, RecordBatch},
    log_id::TopicCopy,
    outputs::assign_ids,
};
pub(crate) use self::options::configured::Configured;
pub(crate) use self::{
    control::{context::RegistryProbe, failure_topics::FailureTopics},
    group_binding::{
        BindRequest, GroupBinding, GroupClaim, GroupMetrics, PendingBinding, SubscriptionControl,
    },
    handler::outputs::{Output, OutputFailure, OutputSequence, OutputSink},
};
pub use zms_core::metadata::ConsumeFrom;

pub use self::worker::external::{ExternalWorker, Work};
pub use self::{
    control::health_monitor::Failures,
    handler::{assignment::CallbackCall, delivery::Delivery, outcome::Outcome, retry_policy::RetryPolicy},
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
    subscriber::{BatchHandler, Handler, Handlers, Starting, Subscriber},
    subscription::Subscription,
};
pub use self::{
    control::seek_queue::{SeekError, SeekTo},
    handler::{
        assignment::{AssignmentChange, AssignmentKind},
        batch::{Batch, IntoOutcomes, Outcomes},
        dead_letter::{DeadLetter, DeadLetterCallback, DeadLetterError, DeadLetterSink},
        decode::{Decode, Json},
        json::JsonHandler,
        outcome::{HandlerFuture, IntoOutcome},
        permanent::PermanentError,
        retry_policy::Exhausted,
        zms_answer::{UnknownAnswer, ZmsAnswer},
    },
    options::{mode::AssignmentStrategy, ordering::Ordering},
    worker::{
        pool_sizer::ResizeError,
        stream::{DeliveryStream, PendingDelivery},
    },
};

pub use self::handler::retry_policy::DEAD_LETTER_PREFIX;
