//! The properties of a producer client, as requested and as they take effect.

use std::{collections::BTreeMap, fmt, time::Duration};

use zms_core::metadata::property::{Scope, alias::canonical, check, parse_duration};

use super::{
    error::{ProducerConfigError, invalid},
    profile::Profile,
    validate::{NumericProperties, check_idempotence},
};

pub(crate) const ACKS: &str = "acks";
pub(crate) const LINGER: &str = "linger.ms";
pub(crate) const PARTITIONER: &str = "partitioner";

/// The properties that decide whether a send can be lost, repeated or reordered.
const GUARANTEES: [&str; 5] =
    [ACKS, "enable.idempotence", "max.in.flight.requests.per.connection", "queuing.strategy", "retries"];

/// The validated properties of a client. Topics on one cluster share a client if these are equal.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct EffectiveConfig {
    pub(crate) properties: Vec<(String, String)>,
    pub(crate) limits: ClientLimits,
}

/// The client properties that a topic's pipeline needs to know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClientLimits {
    pub(crate) linger: Duration,
    /// Whether the client skips the linger while that gathers no records.
    pub(crate) adapts_linger: bool,
    pub(crate) delivery_timeout: Duration,
    /// `message.max.bytes`.
    pub(crate) max_message: usize,
}

impl ClientLimits {
    /// Tells the reader of an error where `max_message` comes from.
    pub(crate) const MAX_MESSAGE_SOURCE: &str =
        "message.max.bytes of the producer's settings; the topic on the broker has its own limit";
}

/// A profile, and librdkafka properties that take precedence over it.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct RequestedConfig {
    pub(crate) profile: Profile,
    pub(crate) properties: BTreeMap<String, String>,
}

impl fmt::Debug for EffectiveConfig {
    /// Omits the values, which may include a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EffectiveConfig")
            .field("properties", &self.properties.iter().map(|(name, _)| name).collect::<Vec<_>>())
            .field("limits", &self.limits)
            .finish()
    }
}

impl fmt::Debug for RequestedConfig {
    /// Omits the values, which may include a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestedConfig")
            .field("profile", &self.profile)
            .field("properties", &self.properties.keys().collect::<Vec<_>>())
            .finish()
    }
}

impl RequestedConfig {
    /// Sets a librdkafka property.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<(), ProducerConfigError> {
        let name = canonical(name);
        if let Some((_, reason)) = RESERVED.iter().find(|(reserved, _)| *reserved == name) {
            return Err(ProducerConfigError::Reserved { name: name.to_owned(), reason });
        }
        self.properties.insert(name.to_owned(), value.to_owned());
        Ok(())
    }

    /// Applies a topic's overrides from the registry. Names that the registry may not set are passed to `on_unknown`.
    pub(crate) fn with_overrides(
        &self,
        overrides: &BTreeMap<String, String>,
        mut on_unknown: impl FnMut(&str),
    ) -> Result<Self, ProducerConfigError> {
        let mut config = self.clone();
        if let Some(profile) = overrides.get("profile") {
            config.replace_profile(profile.parse()?);
        }
        for (name, value) in overrides.iter().filter(|(name, _)| *name != "profile") {
            match OVERRIDES.iter().find(|(known, ..)| known == name) {
                Some((_, property, ValueKind::Text)) => config.set(property, value)?,
                Some((_, property, ValueKind::Duration)) => {
                    let duration = parse_duration(value)
                        .ok_or_else(|| invalid(name, value, "a duration such as 20ms or 5s"))?;
                    config.set(property, &duration.as_millis().to_string())?;
                }
                // librdkafka's own names.
                None if check(Scope::Producer, name).is_ok() => config.set(name, value)?,
                None => on_unknown(name),
            }
        }
        Ok(config)
    }

    /// Replaces the application's profile, and the batching and timeouts that it has chosen for that profile.
    /// The result never guarantees less, and sends each key to the same partition.
    fn replace_profile(&mut self, profile: Profile) {
        let is_tuning = |name: &str| name != PARTITIONER && check(Scope::Producer, name).is_ok();
        self.properties.retain(|name, _| !is_tuning(name));
        if profile == Profile::Custom {
            for (name, value) in
                self.profile.properties().iter().filter(|(name, _)| GUARANTEES.contains(name))
            {
                self.properties.entry((*name).to_owned()).or_insert_with(|| (*value).to_owned());
            }
        } else {
            // Every other profile has the strongest guarantees.
            self.properties.retain(|name, _| !GUARANTEES.contains(&name.as_str()));
        }
        self.profile = profile;
    }

    /// Applies this configuration on top of a cluster's properties and validates the result. `share` is the number of
    /// bytes that one topic may use in the send buffer.
    pub(crate) fn resolve(
        &self,
        cluster: &BTreeMap<String, String>,
        share: usize,
    ) -> Result<EffectiveConfig, ProducerConfigError> {
        let mut all: BTreeMap<String, String> =
            self.profile.properties().iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        all.extend(self.properties.clone());
        let numbers = NumericProperties::read(|name| all.get(name).or_else(|| cluster.get(name)))?;
        numbers.check(share)?;
        if self.profile != Profile::Custom {
            check_idempotence(&all)?;
        }
        // The send buffer is the only limit, so librdkafka's own are set out of reach.
        all.insert("queue.buffering.max.messages".to_owned(), "0".to_owned());
        all.insert("queue.buffering.max.kbytes".to_owned(), i32::MAX.to_string());
        Ok(EffectiveConfig {
            properties: all.into_iter().collect(),
            limits: ClientLimits {
                linger: Duration::from_millis(numbers.linger),
                adapts_linger: self.profile == Profile::Durable && !self.properties.contains_key(LINGER),
                delivery_timeout: Duration::from_millis(numbers.delivery_timeout),
                max_message: usize::try_from(numbers.max_message).unwrap_or(usize::MAX),
            },
        })
    }
}

enum ValueKind {
    Text,
    Duration,
}

/// The registry's names for a topic's overrides, and the properties that they set.
const OVERRIDES: &[(&str, &str, ValueKind)] = &[
    ("batchSize", "batch.size", ValueKind::Text),
    ("compression", "compression.type", ValueKind::Text),
    ("deliveryTimeout", "message.timeout.ms", ValueKind::Duration),
    ("linger", "linger.ms", ValueKind::Duration),
];

const RESERVED: &[(&str, &str)] = &[
    ("allow.auto.create.topics", "topics are created by operators, never by a send"),
    ("bootstrap.servers", "the address comes from the registry, or from the setting `kafka` (ZMS_KAFKA)"),
    ("client.id", "the SDK names its clients"),
    ("delivery.report.only.error", "every send waits for its report"),
    ("enable.gapless.guarantee", "it makes ordinary failures fatal"),
    ("plugin.library.paths", "it loads code"),
    ("queue.buffering.max.kbytes", "the send buffer is the only limit; set `buffer`"),
    ("queue.buffering.max.messages", "the send buffer is the only limit; set `buffer`"),
    ("transaction.timeout.ms", TRANSACTIONS),
    ("transactional.id", TRANSACTIONS),
];

/// There is a further reason: a migration treats a topic as consumed when its log end offset is reached, and
/// transaction markers would keep consumers from reaching it.
const TRANSACTIONS: &str =
    "transactions do not span clusters, and the fence of a migration would block their markers";
