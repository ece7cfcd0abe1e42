//! Derives the settings of a new target topic from the source.

use zms_core::{metadata::name::ClusterName, migration::Check};
use zms_sdk_client::engine::{EngineError, FailureKind, NewTopic, migration::TopicConfig};

use super::{MIN_IN_SYNC, SETTINGS, TOPIC, TopicSettings, cleans_up_by, number};

/// Settings that keep their effective value even if the source inherits it. The target must accept them.
pub(super) const PRESERVED: [&str; 6] = [
    "cleanup.policy",
    "max.message.bytes",
    "message.timestamp.type",
    "min.insync.replicas",
    "retention.bytes",
    "retention.ms",
];
/// Settings that keep their effective value on a compacted topic. The last is unknown before Kafka 2.3.
pub(super) const COMPACTION: [&str; 3] =
    ["delete.retention.ms", "min.compaction.lag.ms", "max.compaction.lag.ms"];
/// Settings whose values name brokers or racks of their own cluster.
pub const CLUSTER_BOUND: [&str; 3] = [
    "confluent.placement.constraints",
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
];
/// Removed in Kafka 4.0.
pub(super) const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
/// Its successors, from Kafka 3.6.
pub(super) const TIMESTAMP_BOUNDS: [&str; 2] =
    ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"];

/// From Kafka 4.4, the limit of a single record after decompression.
pub(super) const DECOMPRESSED_LIMIT: &str = "max.decompressed.message.bytes";
/// Its default, which is the largest array that a broker can allocate.
const NO_DECOMPRESSED_LIMIT: i64 = 2_147_483_639;

/// Submits a topic with `validate_only`.
pub(super) type Validate<'a> = &'a dyn Fn(&NewTopic) -> Result<(), EngineError>;

/// Returns the source's own settings, and the preserved ones that the target's defaults would or might change.
pub(super) fn overrides(source: &TopicConfig, defaults: &TopicSettings) -> TopicSettings {
    let is_compacted = cleans_up_by(&source.settings, "compact");
    let mut settings = source.settings.clone();
    settings.retain(|name, value| {
        let is_preserved =
            PRESERVED.contains(&name.as_str()) || (is_compacted && COMPACTION.contains(&name.as_str()));
        // A minimum that reaches the replication factor would stop writes as soon as one broker is down.
        let keeps_default = name == MIN_IN_SYNC
            && is_default_as_safe(name, &source.settings, defaults)
            && number(defaults, name).is_some_and(|minimum| minimum < source.replication.into());
        source.overrides.contains(name)
            || (is_preserved && !keeps_default && defaults.get(name) != Some(value))
    });
    let limit = decompressed_limit(&source.settings);
    if decompressed_limit(defaults) < limit {
        settings.insert(DECOMPRESSED_LIMIT.to_owned(), limit.to_string());
    }
    settings
}

/// Returns the effective value of [`DECOMPRESSED_LIMIT`]. Brokers that lack the setting have no such limit.
pub(super) fn decompressed_limit(settings: &TopicSettings) -> i64 {
    number(settings, DECOMPRESSED_LIMIT).unwrap_or(NO_DECOMPRESSED_LIMIT)
}

/// Returns whether the target's default keeps and accepts at least what the source's value does.
fn is_default_as_safe(name: &str, source: &TopicSettings, defaults: &TopicSettings) -> bool {
    // A negative retention is unlimited.
    let limit = |settings| number(settings, name).map(|value| if value < 0 { i64::MAX } else { value });
    match limit(source) {
        Some(1) if name == MIN_IN_SYNC => true,
        Some(value) => limit(defaults) >= Some(value),
        None => source.get(name) == defaults.get(name),
    }
}

/// A topic that the target accepts.
#[derive(Debug)]
pub(super) struct Definition {
    pub(super) topic: NewTopic,
    /// The settings that are not copied, each as `name=value` with the reason.
    omitted: Vec<(String, String)>,
}

impl Definition {
    /// Like [`Self::negotiate`], but also tries more replicas. Services commonly require three, or an odd
    /// number.
    pub(super) fn negotiate_replicas(
        topic: &NewTopic,
        brokers: Option<i32>,
        source: &TopicSettings,
        defaults: &TopicSettings,
        validate: Validate<'_>,
    ) -> Result<Self, EngineError> {
        let wanted = topic.replication.unwrap_or(1);
        let brokers = brokers.unwrap_or(wanted);
        let with_factor = |factor| {
            Self::negotiate(
                NewTopic { replication: Some(factor), ..topic.clone() },
                source,
                defaults,
                validate,
            )
        };
        let is_rejected = |result: &Result<Self, EngineError>| {
            result.as_ref().is_err_and(|error| error.kind == FailureKind::Rejected)
        };
        let first = with_factor(wanted.min(brokers));
        if !is_rejected(&first) {
            return first;
        }
        let higher = wanted + 1..=brokers.min(wanted + 2);
        higher.map(with_factor).find(|result| !is_rejected(result)).unwrap_or(first)
    }

    /// Reduces `topic` to the settings that the target accepts. `source` holds the source's effective
    /// settings, and `defaults` those that the topic would inherit on the target.
    pub(super) fn negotiate(
        topic: NewTopic,
        source: &TopicSettings,
        defaults: &TopicSettings,
        validate: Validate<'_>,
    ) -> Result<Self, EngineError> {
        let mut definition = Self { topic, omitted: Vec::new() };
        for name in CLUSTER_BOUND {
            if let Some(value) = definition.topic.settings.remove(name) {
                definition
                    .omitted
                    .push((format!("{name}={value}"), "it names brokers of the source".to_owned()));
            }
        }
        if definition.try_add(TopicSettings::new(), validate)?.is_ok() {
            return Ok(definition);
        }
        // Brokers name one invalid setting at most, in words that vary by version, so each is tried separately.
        let is_required = |name: &str| {
            PRESERVED.contains(&name) || (cleans_up_by(source, "compact") && COMPACTION[..2].contains(&name))
        };
        let (required, optional): (TopicSettings, TopicSettings) =
            std::mem::take(&mut definition.topic.settings)
                .into_iter()
                .partition(|(name, _)| is_required(name) && !is_default_as_safe(name, source, defaults));
        definition.try_add(required, validate)??;
        for (name, value) in optional {
            let Err(rejection) = definition.try_add([(name.clone(), value.clone())].into(), validate)? else {
                continue;
            };
            let renamed = renamed(&name, source);
            let reason = if !renamed.is_empty() && definition.try_add(renamed.clone(), validate)?.is_ok() {
                format!("it is replaced by {}", list(&renamed))
            } else {
                rejection.reason
            };
            definition.omitted.push((format!("{name}={value}"), reason));
        }
        Ok(definition)
    }

    /// Adds settings if the target accepts them. The inner error is its rejection; the outer one leaves that open.
    fn try_add(
        &mut self,
        settings: TopicSettings,
        validate: Validate<'_>,
    ) -> Result<Result<(), EngineError>, EngineError> {
        let mut topic = self.topic.clone();
        topic.settings.extend(settings);
        match validate(&topic) {
            Ok(()) => {
                self.topic = topic;
                Ok(Ok(()))
            }
            Err(error) if error.kind == FailureKind::Rejected => Ok(Err(error)),
            Err(error) => Err(error),
        }
    }

    /// Predicts the configuration of the created topic.
    pub(super) fn config(&self, source: &TopicConfig, defaults: &TopicSettings) -> TopicConfig {
        TopicConfig {
            replication: self.topic.replication.unwrap_or(source.replication),
            settings: defaults.clone().into_iter().chain(self.topic.settings.clone()).collect(),
            overrides: self.topic.settings.keys().cloned().collect(),
        }
    }

    pub(super) fn summary(&self, cluster: &ClusterName) -> Check {
        let settings = if self.topic.settings.is_empty() {
            "no settings of its own".to_owned()
        } else {
            list(&self.topic.settings)
        };
        Check::pass(TOPIC, format!("{cluster} accepts the new topic, with {settings}"))
    }

    /// Warns about replicas that the source does not have, and about a minimum below the target's default.
    pub(super) fn durability_changes(
        &self,
        source: &TopicConfig,
        defaults: &TopicSettings,
        cluster: &ClusterName,
    ) -> Vec<Check> {
        let mut details = Vec::new();
        if let Some(factor) = self.topic.replication.filter(|factor| *factor > source.replication) {
            details.push(format!(
                "{cluster} refuses the replication factor {}, so the topic gets {factor}",
                source.replication
            ));
        }
        if let Some(own) = number(&self.topic.settings, MIN_IN_SYNC)
            && let Some(default) = number(defaults, MIN_IN_SYNC).filter(|default| *default > own)
        {
            details.push(format!(
                "the topic gets {MIN_IN_SYNC}={own}, which lowers the default of {default} on {cluster}"
            ));
        }
        let remedy = format!("if the topic needs another value, create it on {cluster} first");
        details.into_iter().map(|detail| Check::warn(super::REPLICATION, detail, &remedy)).collect()
    }

    /// Returns whether the target has refused the setting.
    pub(super) fn omits(&self, name: &str) -> bool {
        self.omitted.iter().any(|(setting, _)| setting.split('=').next() == Some(name))
    }

    pub(super) fn omissions(&self, cluster: &ClusterName) -> impl Iterator<Item = Check> {
        self.omitted.iter().map(move |(setting, reason)| {
            let remedy = format!("if the topic needs another value, create it on {cluster} first");
            Check::warn(SETTINGS, format!("{setting} is not copied: {reason}"), remedy)
        })
    }
}

/// Translates a setting for another Kafka version, so that the target accepts every timestamp that the source accepts.
fn renamed(name: &str, source: &TopicSettings) -> TopicSettings {
    let bounds =
        TIMESTAMP_BOUNDS.into_iter().filter_map(|bound| Some((bound, timestamp_bound(source, bound)?)));
    if name == TIMESTAMP_DIFFERENCE {
        bounds.map(|(bound, ms)| (bound.to_owned(), ms.to_string())).collect()
    } else if TIMESTAMP_BOUNDS.contains(&name) {
        let widest = bounds.map(|(_, ms)| ms).max();
        widest.map(|ms| (TIMESTAMP_DIFFERENCE.to_owned(), ms.to_string())).into_iter().collect()
    } else {
        TopicSettings::new()
    }
}

/// Returns the effective value of one of [`TIMESTAMP_BOUNDS`] on any Kafka version.
pub(super) fn timestamp_bound(settings: &TopicSettings, bound: &str) -> Option<i64> {
    let value = number(settings, bound);
    value.filter(|ms| *ms != i64::MAX).or_else(|| number(settings, TIMESTAMP_DIFFERENCE)).or(value)
}

fn list(settings: &TopicSettings) -> String {
    settings.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(", ")
}
