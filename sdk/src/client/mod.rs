//! The handle: one for a process.

mod builder;
mod configured;
mod dead_letters;
mod error;
mod error_debug;
mod handle;
mod health;
mod status;
mod subscriptions;
mod ways;

pub use builder::ZmsBuilder;
pub use error::{CloseError, ConnectError};
pub use handle::Zms;
pub use health::{StaleTopic, SubscriptionHealth, UnusableTopic, ZmsHealth};
pub use status::Status;
