//! What a producer is asked to be, and the checked settings that this comes to.

use std::{collections::BTreeMap, fmt, time::Duration};

use zms_core::metadata::property::{Scope, check, is_security, parse_duration};

use super::{
    error::{ProducerConfigError, invalid},
    profile::Profile,
    validate::{Numbers, check_idempotence},
};

/// Properties of a producer client, checked. Equal settings on one cluster share a client.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct EffectiveConfig {
    pub(crate) properties: Vec<(String, String)>,
    pub(crate) bounds: ClientLimits,
}

/// What a topic has to know of its client's properties.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClientLimits {
    pub(crate) linger: Duration,
    pub(crate) delivery_timeout: Duration,
    /// `message.max.bytes`.
    pub(crate) max_message: usize,
}

/// The settings as asked for: a profile, and properties by librdkafka's names that win over it.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct RequestedConfig {
    pub(crate) profile: Profile,
    pub(crate) properties: BTreeMap<String, String>,
}

impl fmt::Debug for EffectiveConfig {
    /// Values of properties are left out: an application may have set a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("properties", &self.properties.iter().map(|(name, _)| name).collect::<Vec<_>>())
            .field("bounds", &self.bounds)
            .finish()
    }
}

impl fmt::Debug for RequestedConfig {
    /// Values of properties are left out: an application may have set a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wish")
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

    /// This wish with a topic's overrides from the registry; names that the registry may not set are handed to `unknown`.
    ///
    /// A profile named there replaces the application's profile *and* its properties: they were chosen for another. Its
    /// security properties stay.
    pub(crate) fn with_overrides(
        &self,
        overrides: &BTreeMap<String, String>,
        mut unknown: impl FnMut(&str),
    ) -> Result<Self, ProducerConfigError> {
        let mut wish = self.clone();
        if let Some(profile) = overrides.get("profile") {
            wish.profile = profile.parse()?;
            wish.properties.retain(|name, _| is_security(name));
        }
        for (name, value) in overrides.iter().filter(|(name, _)| *name != "profile") {
            match OVERRIDES.iter().find(|(known, ..)| known == name) {
                Some((_, property, Kind::Text)) => wish.set(property, value)?,
                Some((_, property, Kind::Duration)) => {
                    let duration = parse_duration(value)
                        .ok_or_else(|| invalid(name, value, "a duration such as 20ms or 5s"))?;
                    wish.set(property, &duration.as_millis().to_string())?;
                }
                // librdkafka's own names.
                None if check(Scope::Producer, name).is_ok() => wish.set(name, value)?,
                None => unknown(name),
            }
        }
        Ok(wish)
    }

    /// Settles what this comes to over the properties of a cluster, with `share`, the bytes that one topic may have in
    /// the send buffer.
    pub(crate) fn settle(
        &self,
        cluster: &BTreeMap<String, String>,
        share: usize,
    ) -> Result<EffectiveConfig, ProducerConfigError> {
        let mut all: BTreeMap<String, String> =
            self.profile.properties().iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        all.extend(self.properties.clone());
        let numbers = Numbers::read(|name| all.get(name).or_else(|| cluster.get(name)))?;
        numbers.check(share)?;
        if self.profile != Profile::Custom {
            check_idempotence(&all)?;
        }
        // The send buffer is the only valve: librdkafka's own limits lie beyond anything that passes it.
        all.insert("queue.buffering.max.messages".to_owned(), "0".to_owned());
        all.insert("queue.buffering.max.kbytes".to_owned(), i32::MAX.to_string());
        Ok(EffectiveConfig {
            properties: all.into_iter().collect(),
            bounds: ClientLimits {
                linger: Duration::from_millis(numbers.linger),
                delivery_timeout: Duration::from_millis(numbers.delivery),
                max_message: usize::try_from(numbers.max_message).unwrap_or(usize::MAX),
            },
        })
    }
}

enum Kind {
    Text,
    Duration,
}

/// Names of a topic's overrides in the registry, and the properties that they stand for.
const OVERRIDES: &[(&str, &str, Kind)] = &[
    ("batchSize", "batch.size", Kind::Text),
    ("compression", "compression.type", Kind::Text),
    ("deliveryTimeout", "message.timeout.ms", Kind::Duration),
    ("linger", "linger.ms", Kind::Duration),
];

const RESERVED: &[(&str, &str)] = &[
    ("allow.auto.create.topics", "topics are created by operators, never by a send"),
    ("bootstrap.servers", "the registry says where the cluster is"),
    ("client.id", "the SDK names its clients"),
    ("delivery.report.only.error", "every send waits for its report"),
    ("enable.gapless.guarantee", "it makes ordinary failures fatal"),
    ("plugin.library.paths", "it loads code"),
    ("queue.buffering.max.kbytes", "the send buffer is the only limit; set `buffer`"),
    ("queue.buffering.max.messages", "the send buffer is the only limit; set `buffer`"),
    ("transaction.timeout.ms", TRANSACTIONS),
    ("transactional.id", TRANSACTIONS),
];

/// Beside what it says: a topic that is moved counts as read when its log was read to the end, and the markers of
/// transactions would make that unreadable.
const TRANSACTIONS: &str =
    "transactions do not span clusters, and closing a topic that moves would block their markers";

/// librdkafka knows some properties by two names; one of them is used here.
fn canonical(name: &str) -> &str {
    match name {
        "queue.buffering.max.ms" => "linger.ms",
        "delivery.timeout.ms" => "message.timeout.ms",
        "request.required.acks" => "acks",
        "compression.codec" => "compression.type",
        "metadata.broker.list" => "bootstrap.servers",
        "max.in.flight" => "max.in.flight.requests.per.connection",
        other => other,
    }
}
