//! Producer configuration: profiles, librdkafka properties, a topic's overrides, and their validation.

mod builder;
mod client_config;
mod error;
mod keys;
mod overrides;
mod profile;
mod validate;

#[cfg(test)]
pub(super) use self::client_config::RequestedConfig;
pub(crate) use self::keys::KEYS;
pub use self::{
    builder::{ProducerConfig, ProducerOptions},
    error::ProducerConfigError,
    overrides::{Limits, check_overrides, limits},
    profile::Profile,
};
pub(super) use self::{
    client_config::{ACKS, ClientLimits, EffectiveConfig, LINGER, PARTITIONER},
    overrides::check_supported,
    validate::check_max_message,
};
