//! Consuming messages by group name.
//!
//! A [`Subscription`](crate::Subscription) joins its consumer group on the cluster that the group's route
//! names. A poll loop reads that cluster and never waits for a handler, while a pool of workers calls the
//! handler. [`Ordering`] selects which messages are handled sequentially: those of a partition, those of a
//! key, or none.
//!
//! Delivery is at least once. An offset is committed only when every earlier message is done, skipped by the
//! retry policy, or acknowledged by the dead-letter topic.
//!
//! When the route changes to another cluster, the subscription first drains the old cluster. It then starts
//! on the new one at the first message that the group has not handled.

#[doc(inline)]
pub use zms_sdk_client::consumer::{
    AssignmentChange, AssignmentKind, AssignmentStrategy, Batch, BatchHandler, ConsumeFrom, DeadLetter,
    DeadLetterCallback, DeadLetterError, DeadLetterSink, Decode, DeliveryStream, Exhausted, Handler,
    HandlerFuture, Handlers, IntoOutcome, IntoOutcomes, JsonHandler, Ordering, Outcomes, PendingDelivery,
    PermanentError, ResizeError, SeekError, SeekTo, Starting, UnknownAnswer, ZmsAnswer,
};
