//! A client for Kafka and `RocketMQ`. A service sends to a topic name and subscribes with a group name. It can start
//! with the address of one Kafka cluster. Once `ZooKeeper` maps its names to clusters, operators can migrate its topics
//! while it runs.
//!
//! ```no_run
//! use std::time::Duration;
//! use zms_sdk::{Delivery, Json, Message, Zms};
//!
//! struct Ledger;
//!
//! async fn bill(ledger: &Ledger, cents: Json<u64>, order: Delivery) -> std::io::Result<()> {
//!     println!("billing {} to {:?}", *cents, order.key());
//!     Ok(())
//! }
//!
//! # async fn service() -> Result<(), Box<dyn std::error::Error>> {
//! let zms = Zms::builder().connect().await?; // reads ZMS_KAFKA or ZMS_ZK
//! let billing = zms.subscribe("billing").state(Ledger).on("orders", bill).start().await?;
//! zms.send("orders", Message::json(&250)?.key("customer-7")).await?;
//! // The service runs here, and keeps `billing`.
//! zms.close(Duration::from_secs(10)).await?;
//! # Ok(())
//! # }
//! ```
//!
//! Create one [`Zms`] for the process, and [close](Zms::close) it before the process exits. It owns its
//! subscriptions, which run until then. The SDK creates no topics. With a registry, an operator must also register each
//! topic and group.
//!
//! [`Subscriber`] has the options, and handlers for batches and blocking code. [`consumer::Handlers`] has
//! those that borrow the service's state.
//!
//! # Guarantees
//!
//! - By default, a send succeeds once all in-sync replicas have the message.
//! - Each message is handled at least once. Its offset is committed only after its handler has succeeded, so a
//!   crash repeats some messages. [`Subscriber::start_offsets`] lets a database apply each exactly once.
//! - The messages of a partition are handled one at a time and in order, or those of a key with
//!   [`Ordering::Key`](consumer::Ordering::Key).
//! - A planned migration fails no send, and loses, repeats or reorders no message. A failover can repeat and reorder.
//! - Memory is bounded: one buffer serves all producers, and each subscription has a budget.
//!
//! # Errors
//!
//! | Error | What to do |
//! |---|---|
//! | [`ConnectError`], [`SubscribeError`] | Return it from `main`. Its text names the setting or the command that fixes it |
//! | [`SendError`] | Send again if it [is retryable](SendError::is_retryable). Its [outcome](SendError::outcome) tells whether the message may be stored |
//! | A handler's error or panic | The SDK retries the message, and those ordered after it wait. A [`RetryPolicy`] can end in a dead letter |
//! | [`PermanentError`](consumer::PermanentError) | Return it for a bad message, to go to the policy's last step at once |
//!
//! Outages are no errors of a subscription. They appear in [`Zms::health`], which also serves probes.
//!
//! # Cargo features
//!
//! | Feature | Enables |
//! |---|---|
//! | `zstd` (default) | zstd compression |
//! | `signal` | `Zms::run_until_signal`, which shuts down on SIGINT or SIGTERM |
//! | `operator` | The modules `admin` and `migration` |
//! | `testing` | The module `testing`, and the feature `operator` |
//! | `ssl`, `ssl-vendored`, `gssapi`, `oidc` | TLS and authentication to the brokers |
//! | `zookeeper-tls`, `zookeeper-sasl` | TLS and SASL to `ZooKeeper` |
//! | `rocketmq` | `RocketMQ` clusters |
//! | `opentelemetry`, `tower` | Traces, and a `tower::Service` as a handler |
//!
//! # Testing
//!
//! `testing::DeliveryBuilder` makes a [`Delivery`] for the unit test of a handler. `testing::Sandbox` runs clusters and
//! a registry in the test's process, and can migrate a topic between them.
//!
//! # Modules
//!
//! | Reader | Modules |
//! |---|---|
//! | Service author | The crate root, [`consumer`], [`producer`], [`config`], [`status`], [`kafka`], [`registry`] |
//! | Author of a tool for operators | `admin` and `migration`, with the feature `operator` |

#[cfg(feature = "operator")]
pub mod admin;
pub mod config;
pub mod consumer;
pub mod kafka;
#[cfg(feature = "operator")]
pub mod migration;
pub mod producer;
pub mod registry;
#[cfg(feature = "testing")]
pub mod testing;

#[doc(no_inline)]
pub use bytes::Bytes;
#[doc(inline)]
pub use zms_sdk_client::status;
#[doc(inline)]
pub use zms_sdk_client::{
    CloseError, ClusterName, ConnectError, Delivery, GroupName, Header, HeaderRef, Headers, HeadersIter,
    Json, Message, MessageRef, NameError, NotReady, Outcome, Producer, Receipt, ResolveError, RetryPolicy,
    SendError, Sending, ShutdownError, SubscribeError, Subscriber, Subscription, TopicName, Zms, ZmsBuilder,
};
#[cfg(feature = "signal")]
#[doc(inline)]
pub use zms_sdk_client::{RunError, ShutdownSignal};

/// Compiles the Rust examples of the manual.
#[cfg(all(doctest, feature = "testing"))]
#[cfg_attr(feature = "signal", doc = include_str!("../../README.md"))]
#[doc = include_str!("../../docs/consuming.md")]
#[doc = include_str!("../../docs/first-service.md")]
#[doc = include_str!("../../docs/getting-started.md")]
#[doc = include_str!("../../docs/pipelines.md")]
#[doc = include_str!("../../docs/producing.md")]
#[doc = include_str!("../../docs/tables.md")]
#[cfg_attr(feature = "signal", doc = include_str!("../../docs/running-a-service.md"))]
struct Documents;
