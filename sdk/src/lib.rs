//! A client for many Kafka and `RocketMQ` clusters. A service sends to a topic name and subscribes with a group name, and
//! `ZooKeeper` maps each name to a cluster.
//!
//! Create one [`Zms`] per process. Send with [`Zms::send`] or a [`Producer`]. Consume with [`Zms::subscribe`], which returns
//! a [`Subscriber`] to configure and start a [`Subscription`].
//!
//! | Reader | Modules |
//! |---|---|
//! | Service author | the crate root, [`consumer`], [`producer`], [`config`], [`registry`], [`kafka`] |
//! | Monitoring | [`status`] |
//! | Operator | [`admin`], [`migration`] |
//! | Adapter author | [`spi`] |
//! | Tests | `testing`, with the feature of that name |
//!
//! ```no_run
//! use std::time::Duration;
//! use zms_sdk::{
//!     Delivery, Message, Outcome, RetryPolicy, Zms,
//!     consumer::{Batch, ConsumeFrom, Exhausted, Ordering, SeekTo},
//! };
//!
//! # async fn service() -> Result<(), Box<dyn std::error::Error>> {
//! let zms = Zms::connect("zk1:2181,zk2:2181").await?;
//! zms.send("orders", Message::new("paid").key("order-42")).await?;
//!
//! // Handle 16 keys at a time, each in order. After three attempts, send the message to the topic dlq.billing.
//! let policy = RetryPolicy::new()
//!     .attempts(3)
//!     .backoff(Duration::from_millis(100), Duration::from_secs(5))
//!     .then(Exhausted::DeadLetter);
//! let billing = zms
//!     .subscribe("billing")
//!     .ordering(Ordering::Key)
//!     .workers(16)
//!     .rate_limit(2_000, 100)
//!     .retry(policy)
//!     .handle(|order: Delivery| async move {
//!         match order.payload() {
//!             None => Outcome::dead_letter("an order without content"),
//!             Some(_content) => Outcome::Done, // a handler can also return a Result; an error is retried
//!         }
//!     })
//!     .await?;
//! billing.ready().await?;
//!
//! // Handle batches of up to 500 messages, on threads that may block.
//! let reporting = zms
//!     .subscribe("reporting")
//!     .handle_batch_blocking(500, |orders: Batch| println!("{} orders", orders.len()))
//!     .await?;
//! reporting.ready().await?;
//!
//! // Deliver every new message to every instance.
//! let cache = zms
//!     .subscribe("cache")
//!     .broadcast()
//!     .consume_from(ConsumeFrom::Latest)
//!     .handle(|order: Delivery| async move { println!("forget {:?}", order.key()) })
//!     .await?;
//! cache.ready().await?;
//!
//! // Resize, seek and check the health of running subscriptions.
//! billing.resize(4)?;
//! for partition in reporting.inspect().partitions {
//!     reporting.seek(partition.partition, SeekTo::Timestamp(1_700_000_000_000)).await?;
//! }
//! println!("ready: {}, {:?}", zms.health().is_ready(), billing.health());
//!
//! zms.close(Duration::from_secs(10)).await?;
//! # Ok(())
//! # }
//! ```

pub mod admin;
mod client;
pub mod config;
pub mod consumer;
mod default_engines;
#[doc(hidden)]
pub mod engine;
pub mod kafka;
mod message;
pub mod migration;
pub mod producer;
pub mod registry;
#[cfg(feature = "rocketmq")]
pub mod rocketmq;
#[doc(hidden)]
pub mod routing;
mod settings;
pub mod spi;
pub mod status;
mod telemetry;
#[cfg(feature = "testing")]
pub mod testing;
mod trace;
mod util;

#[doc(inline)]
pub use zms_core::metadata::name::{ClusterName, GroupName, NameError, TopicName};

#[cfg(feature = "signal")]
#[doc(inline)]
pub use crate::client::{RunError, ShutdownSignal};
#[doc(inline)]
pub use crate::{
    client::{CloseError, ConnectError, Zms, ZmsBuilder},
    consumer::{
        Delivery, NotReady, Outcome, RetryPolicy, ShutdownError, SubscribeError, Subscriber, Subscription,
    },
    message::{
        Header, Message, MessageRef, Receipt,
        headers::{HeaderRef, Headers, HeadersIter},
    },
    producer::{Producer, SendError, Sending},
    routing::ResolveError,
};
// Paths of version 0.1.0.
#[doc(hidden)]
pub use crate::{
    migration as moves,
    status::{Health, Status, SubscriptionHealth, UnusableTopic, ZmsHealth},
};

/// Compiles the Rust examples of the manual.
#[cfg(all(doctest, feature = "testing"))]
#[doc = include_str!("../../README.md")]
#[doc = include_str!("../../docs/consuming.md")]
#[doc = include_str!("../../docs/getting-started.md")]
#[doc = include_str!("../../docs/producing.md")]
#[cfg_attr(feature = "signal", doc = include_str!("../../docs/running-a-service.md"))]
struct Documents;
