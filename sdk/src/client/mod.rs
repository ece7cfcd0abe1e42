//! The [`Zms`] handle, which connects the registry, the router, the producers and the subscriptions.

mod builder;
mod config_keys;
mod dead_letters;
mod error;

mod handle;
mod health;
mod send;
mod status;
mod subscriptions;

pub use builder::ZmsBuilder;
pub use error::{CloseError, ConnectError};
pub use handle::Zms;
pub use health::{StaleTopic, SubscriptionHealth, UnusableTopic, ZmsHealth};
pub use status::Status;
