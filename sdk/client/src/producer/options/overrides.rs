//! Checks the producer settings in a topic's registry entry.

use std::collections::BTreeMap;

use zms_core::metadata::property::{Scope, screen, value};

use super::{
    client_config::RequestedConfig,
    error::{ProducerConfigError, invalid},
    validate::NumericProperties,
};
use crate::engine::Engine;

/// Checks a topic's producer overrides, applied on top of its cluster's properties.
///
/// If this fails, a service with default options cannot open a client with these overrides, and running producers keep
/// the client that they have. Properties that the registry may not set are ignored, as producers ignore them. The maximum
/// message size is not compared with the send buffer, because each service has its own.
///
/// # Errors
/// [`ProducerConfigError`] names the invalid settings and their values.
pub fn check_overrides(
    overrides: &BTreeMap<String, String>,
    cluster: &BTreeMap<String, String>,
) -> Result<(), ProducerConfigError> {
    limits(overrides, cluster).map(drop)
}

/// The size limits of a topic's producers, in a service with default options.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// `message.max.bytes`: the maximum size of a message.
    pub message: u64,
    /// `batch.size`: the maximum size of a batch of several messages, in bytes.
    pub batch: u64,
    /// `compression.type`.
    pub compression: String,
}

/// Returns the [`Limits`] that result from a topic's overrides and its cluster's properties.
///
/// # Errors
/// The same as for [`check_overrides`].
pub fn limits(
    overrides: &BTreeMap<String, String>,
    cluster: &BTreeMap<String, String>,
) -> Result<Limits, ProducerConfigError> {
    let (mut properties, _) = screen(Scope::Cluster, cluster);
    let requested = RequestedConfig::default().with_overrides(overrides, |_| ())?;
    requested.properties.iter().try_for_each(|(name, value)| check_value(name, value))?;
    properties.extend(requested.resolve(&properties, usize::MAX)?.properties);
    let numbers = NumericProperties::read(|name| properties.get(name))?;
    let compression = properties.remove("compression.type").unwrap_or_else(|| "none".to_owned());
    Ok(Limits { message: numbers.max_message, batch: numbers.batch_size, compression })
}

/// Checks that each override has a valid value, and that this build of `engine` supports it.
pub(crate) fn check_supported(
    overrides: &BTreeMap<String, String>,
    engine: &dyn Engine,
    on_unknown: impl FnMut(&str),
) -> Result<(), ProducerConfigError> {
    for (name, value) in &RequestedConfig::default().with_overrides(overrides, on_unknown)?.properties {
        check_value(name, value)?;
        if let Some(feature) = engine.missing_feature(name, value) {
            let reason = format!("{name}={value} needs the cargo feature `{feature}`");
            return Err(ProducerConfigError::Unknown { reason });
        }
    }
    Ok(())
}

fn check_value(name: &str, value: &str) -> Result<(), ProducerConfigError> {
    value::refused(name, value).map_or(Ok(()), |expected| Err(invalid(name, value, expected)))
}
