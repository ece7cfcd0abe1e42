//! What the registry says of a topic's producers, checked and read without one.

use std::collections::BTreeMap;

use zms_core::metadata::property::{Scope, screen, value};

use super::{
    client_config::RequestedConfig,
    error::{ProducerConfigError, invalid},
    validate::Numbers,
};

/// Checks what a topic's registry entry sets for its producers, over the properties of its cluster: what it refuses, no
/// service with default options can open a producer with, while running ones keep the client that they have. Names that
/// the registry may not set are passed over, as producers do.
///
/// How large messages may be beside a service's send buffer is not looked at: each service has its own.
///
/// # Errors
/// [`ProducerConfigError`] names the settings that cannot work, with their values.
pub fn check_overrides(
    overrides: &BTreeMap<String, String>,
    cluster: &BTreeMap<String, String>,
) -> Result<(), ProducerConfigError> {
    let (cluster, _) = screen(Scope::Cluster, cluster);
    let wish = RequestedConfig::default().with_overrides(overrides, |_| ())?;
    for (name, value) in &wish.properties {
        if let Some(expected) = value::refused(name, value) {
            return Err(invalid(name, value, expected));
        }
    }
    wish.settle(&cluster, usize::MAX).map(|_| ())
}

/// How large what a topic's producers send may be, by its registry entry and that of its cluster, in a service with
/// default options.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// `message.max.bytes`: the largest message.
    pub message: u64,
    /// `batch.size`: the largest batch of several messages, in bytes.
    pub batch: u64,
    /// `compression.type`.
    pub compression: String,
}

/// The [`Limits`] that a topic's registry entry comes to, over the properties of its cluster.
///
/// # Errors
/// [`ProducerConfigError`] as [`check_overrides`].
pub fn limits(
    overrides: &BTreeMap<String, String>,
    cluster: &BTreeMap<String, String>,
) -> Result<Limits, ProducerConfigError> {
    check_overrides(overrides, cluster)?;
    let (cluster, _) = screen(Scope::Cluster, cluster);
    let settings =
        RequestedConfig::default().with_overrides(overrides, |_| ())?.settle(&cluster, usize::MAX)?;
    let properties: BTreeMap<String, String> = cluster.into_iter().chain(settings.properties).collect();
    let Numbers { batch, max_message: message, .. } = Numbers::read(|name| properties.get(name))?;
    let compression = properties.get("compression.type").map_or_else(|| "none".to_owned(), Clone::clone);
    Ok(Limits { message, batch, compression })
}
