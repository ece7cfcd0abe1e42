//! The settings of a [`Producer`](crate::Producer), and the details of a [`SendError`](crate::SendError).

#[doc(inline)]
pub use zms_sdk_client::producer::{
    FailureKind, FullCause, ProducerConfig, ProducerConfigError, ProducerOptions, Profile, Returned,
    SendOutcome, SendResult,
};
