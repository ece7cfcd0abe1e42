//! The [`Zms`] handle, which connects the registry, the router, the producers and the subscriptions.

mod binding;
mod builder;
mod config_keys;
mod dead_letters;
mod error;
mod failure_routes;

mod handle;
mod health;
mod needed_topics;
mod outputs;
mod owner;
#[cfg(feature = "signal")]
mod run;
mod send;
mod status;
mod subscriptions;

pub use builder::ZmsBuilder;
pub use error::{CloseError, ConnectError};
pub use handle::Zms;
pub use health::{SilentCluster, StaleTopic, SubscriptionHealth, UnusableTopic, ZmsHealth};
#[cfg(feature = "signal")]
pub use run::{RunError, ShutdownSignal};
pub use status::Status;
