//! Plain data that describes a subscription: counters, health, inspection and errors.

pub(crate) mod counts;
pub(crate) mod error;
pub(crate) mod health;
pub(crate) mod inspection;
