//! The producer, the consumer, the routing and the engines behind `zms-sdk`.
//!
//! **This crate is internal, and any release may change it.** Depend on `zms-sdk` instead, which exports the
//! names that a service needs. The other public names are for `zms-sdk-operator`, `zmsctl` and the bindings.

mod client;
pub mod config;
pub mod consumer;
mod default_engines;
pub mod engine;
pub mod kafka;
mod message;
pub mod producer;
pub mod registry;
#[cfg(feature = "rocketmq")]
pub mod rocketmq;
pub mod routing;
pub mod settings;
pub mod status;
mod telemetry;
#[cfg(feature = "testing")]
pub mod testing;
pub mod trace;
pub mod util;

#[doc(inline)]
pub use zms_core::metadata::name::{ClusterName, GroupName, NameError, TopicName};

#[cfg(feature = "signal")]
#[doc(inline)]
pub use crate::client::{RunError, ShutdownSignal};
#[doc(inline)]
pub use crate::{
    client::{CloseError, ConnectError, Zms, ZmsBuilder},
    consumer::{
        Delivery, Json, NotReady, Outcome, RetryPolicy, ShutdownError, SubscribeError, Subscriber,
        Subscription,
    },
    message::{
        Header, Message, MessageRef, Receipt,
        headers::{HeaderRef, Headers, HeadersIter},
    },
    producer::{Producer, SendError, Sending},
    routing::ResolveError,
};
