//! Rules between properties, which librdkafka checks only when it creates a client.
//!
//! They hold for every build. Rules that depend on a service's features, files or credentials are left to its clients.

use std::collections::BTreeMap;

use super::value;

/// The bytes that librdkafka reserves for the headers of a fetch response.
pub const FETCH_OVERHEAD: u64 = 512;
const DEFAULT_MESSAGE_MAX: u64 = 1_000_000;

/// Checks the properties of a cluster, alone and combined.
///
/// # Errors
/// The first property that librdkafka would refuse, and what it expects.
pub fn check_cluster(properties: &BTreeMap<String, String>) -> Result<(), String> {
    for (name, value) in properties {
        if let Some(expected) = value::refused(name, value) {
            return Err(format!("{name} must be {expected}"));
        }
    }
    if properties.contains_key("https.ca.location") && properties.contains_key("https.ca.pem") {
        return Err("https.ca.location and https.ca.pem exclude each other".to_owned());
    }
    let number = |name, default| Number::read(properties, name, default);
    number("reconnect.backoff.max.ms", Some(10_000))
        .at_least(number("reconnect.backoff.ms", Some(100)), 0)?;
    number("receive.message.max.bytes", None)
        .at_least(number("message.max.bytes", Some(DEFAULT_MESSAGE_MAX)), FETCH_OVERHEAD)
}

/// Checks `fetch.max.bytes` against the size limits among a consumer's properties, which include its cluster's.
///
/// # Errors
/// The two properties that conflict, with their values.
pub fn check_fetch_size(properties: &BTreeMap<String, String>) -> Result<(), String> {
    let number = |name, default| Number::read(properties, name, default);
    let fetch = number("fetch.max.bytes", None);
    fetch.at_least(number("message.max.bytes", Some(DEFAULT_MESSAGE_MAX)), 0)?;
    number("receive.message.max.bytes", None).at_least(fetch, FETCH_OVERHEAD)
}

#[derive(Clone, Copy)]
struct Number {
    name: &'static str,
    /// `None` for a reference, and for an unset property that the client adjusts to the others.
    value: Option<u64>,
}

impl Number {
    fn read(properties: &BTreeMap<String, String>, name: &'static str, default: Option<u64>) -> Self {
        Self { name, value: properties.get(name).map_or(default, |text| text.trim().parse().ok()) }
    }

    fn at_least(self, other: Self, margin: u64) -> Result<(), String> {
        match (self.value, other.value) {
            (Some(value), Some(least)) if value < least.saturating_add(margin) => {
                let plus = if margin > 0 { format!(" plus {margin}") } else { String::new() };
                Err(format!("{} ({value}) must be at least {} ({least}){plus}", self.name, other.name))
            }
            _ => Ok(()),
        }
    }
}
