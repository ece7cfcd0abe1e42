//! Rates the differences between the source topic and the target topic.

use std::ops::RangeInclusive;

use zms_core::{
    metadata::name::ClusterName,
    migration::{Cause, Check, Risk},
};
use zms_sdk_client::engine::{NewTopic, migration::TopicConfig};

use super::{
    MIN_IN_SYNC, REPLICATION, SETTINGS, TopicSettings, cleans_up_by,
    defaults::is_significant,
    definition::{
        CLUSTER_BOUND, COMPACTION, DECOMPRESSED_LIMIT, PRESERVED, TIMESTAMP_BOUNDS, TIMESTAMP_DIFFERENCE,
        Validate, decompressed_limit, timestamp_bound,
    },
    number,
};

/// Kafka's old and current defaults of `max.message.bytes`.
const DEFAULT_MESSAGE_LIMITS: RangeInclusive<i64> = 1_000_012..=1_048_588;
const SINCE_KAFKA_3_8: &str = "compression.gzip.level";

/// How brokers treat a `min.insync.replicas` above the replication factor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::migration) enum MinInSyncRule {
    /// Before Kafka 3.7 they reject every send with `acks=all`.
    Enforced,
    /// From Kafka 3.7 they lower it to the replication factor.
    Capped,
    Unknown,
}

impl MinInSyncRule {
    /// Infers the rule from the settings that a topic or a broker has. Those of Kafka 3.6 and 3.7 do not differ.
    pub(in crate::migration) fn of(settings: &TopicSettings) -> Self {
        if settings.contains_key(SINCE_KAFKA_3_8) {
            Self::Capped
        } else if settings.keys().any(|name| name.ends_with(TIMESTAMP_BOUNDS[0])) {
            Self::Unknown
        } else {
            Self::Enforced
        }
    }

    /// Resolves an unknown rule that matters for `topic`, with no right but that to create it.
    pub(super) fn or_probe(self, topic: &NewTopic, validate: Validate<'_>) -> Self {
        if self != Self::Unknown || topic.replication >= Some(min_in_sync(&topic.settings)) {
            return self;
        }
        let mut probe = topic.clone();
        probe.settings.insert(SINCE_KAFKA_3_8.to_owned(), "-1".to_owned());
        if validate(&probe).is_ok() { Self::Capped } else { self }
    }
}

pub(in crate::migration) fn min_in_sync(settings: &TopicSettings) -> i32 {
    number(settings, MIN_IN_SYNC).and_then(|count| i32::try_from(count).ok()).unwrap_or(1)
}

/// The effective configurations of both topics.
pub(super) struct Comparison<'a> {
    pub(super) source: &'a TopicConfig,
    pub(super) target: &'a TopicConfig,
    pub(super) cluster: &'a ClusterName,
}

impl Comparison<'_> {
    /// Checks the replication factor. `add_replicas` and `lower_minimum` are the remedies.
    pub(super) fn replication(
        &self,
        rule: MinInSyncRule,
        add_replicas: &str,
        lower_minimum: &str,
    ) -> Vec<Check> {
        let (cluster, before, factor) = (self.cluster, self.source.replication, self.target.replication);
        let mut checks = Vec::new();
        if factor < before {
            let detail =
                format!("the replication factor is {before} on the source and {factor} on {cluster}");
            let remedy = format!("{add_replicas} on {cluster}, {before} in all");
            checks.push(
                Check::block(REPLICATION, detail, remedy)
                    .because(Cause::Replication)
                    .unless_accepted(Risk::FewerReplicas),
            );
        }
        let minimum = min_in_sync(&self.target.settings);
        if factor < minimum {
            let effect = match rule {
                MinInSyncRule::Enforced => "these brokers reject every send with acks=all",
                MinInSyncRule::Capped => "these brokers acknowledge sends with fewer copies than that",
                MinInSyncRule::Unknown => "brokers before Kafka 3.7 reject every send with acks=all",
            };
            let detail = format!(
                "the replication factor of {factor} on {cluster} is below {MIN_IN_SYNC}={minimum}: {effect}"
            );
            let is_as_durable = factor >= before.min(min_in_sync(&self.source.settings));
            checks.push(if rule == MinInSyncRule::Capped && is_as_durable {
                Check::warn(REPLICATION, detail, lower_minimum).because(Cause::Replication)
            } else {
                Check::block(REPLICATION, detail, lower_minimum)
                    .because(Cause::Replication)
                    .unless_accepted(Risk::UnderMinIsr)
            });
        }
        if checks.is_empty() {
            checks.push(Check::pass(
                REPLICATION,
                format!("replication factor {factor} on {cluster}, with {MIN_IN_SYNC}={minimum}"),
            ));
        }
        checks
    }

    /// Returns one result for each setting whose effective value differs or is unknown.
    pub(super) fn settings(&self) -> Vec<Check> {
        let mut checks: Vec<Check> =
            self.source.settings.iter().filter_map(|(name, value)| self.setting(name, value)).collect();
        checks.extend(TIMESTAMP_BOUNDS.into_iter().filter_map(|bound| self.timestamp_bound(bound)));
        checks.extend(self.lower_decompressed_limit());
        if checks.is_empty() {
            checks.push(Check::pass(
                SETTINGS,
                format!("retention, cleanup policy and limits on {} match the source", self.cluster),
            ));
        }
        checks
    }

    fn setting(&self, name: &str, before: &str) -> Option<Check> {
        let cluster = self.cluster;
        let Some(after) = self.target.settings.get(name) else {
            let detail =
                format!("{name} is {before} on the source, and its default on {cluster} cannot be read");
            let remedy = format!("to compare it, grant DescribeConfigs on cluster {cluster}");
            return PRESERVED
                .contains(&name)
                .then(|| Check::unknown(SETTINGS, detail, remedy).because(Cause::Setting(name.into())));
        };
        if after == before || !self.is_compared(name) {
            return None;
        }
        let detail = format!("{name} is {before} on the source and {after} on the target");
        let minimum = min_in_sync(&self.target.settings);
        if name == MIN_IN_SYNC
            && (min_in_sync(&self.source.settings)..self.target.replication).contains(&minimum)
        {
            return Some(Check::pass(SETTINGS, format!("{detail}, which is safer")));
        }
        if name == MIN_IN_SYNC && minimum > self.target.replication {
            // `replication` reports it, with a remedy that the target accepts.
            return None;
        }
        let remedy = format!("set {name}={before} on the topic on {cluster}");
        Some(match self.risk(name) {
            Some((risk, effect)) => Check::block(SETTINGS, format!("{detail}: {effect}"), remedy)
                .because(Cause::Setting(name.into()))
                .unless_accepted(risk),
            None => Check::warn(SETTINGS, detail, format!("unless this is intended, {remedy}"))
                .because(Cause::Setting(name.into())),
        })
    }

    fn is_compared(&self, name: &str) -> bool {
        let (source, target) = (&self.source.settings, &self.target.settings);
        match name {
            "cleanup.policy" => ["compact", "delete"]
                .iter()
                .any(|policy| cleans_up_by(source, policy) != cleans_up_by(target, policy)),
            _ if CLUSTER_BOUND.contains(&name)
                || TIMESTAMP_BOUNDS.contains(&name)
                || [TIMESTAMP_DIFFERENCE, DECOMPRESSED_LIMIT].contains(&name) =>
            {
                false
            }
            _ if self.source.overrides.contains(name) || self.target.overrides.contains(name) => true,
            _ if COMPACTION.contains(&name) => cleans_up_by(target, "compact"),
            _ => is_significant(name),
        }
    }

    /// Returns the risk in a setting's difference, with its effect.
    fn risk(&self, name: &str) -> Option<(Risk, &'static str)> {
        let (source, target) = (&self.source.settings, &self.target.settings);
        if name == "cleanup.policy" {
            let adds = |policy| cleans_up_by(target, policy) && !cleans_up_by(source, policy);
            return (adds("compact") || adds("delete"))
                .then_some((Risk::CleanupPolicy, "the target removes records that the source keeps"));
        }
        // A negative retention is unlimited.
        let limit = |settings| number(settings, name).map(|value| if value < 0 { i64::MAX } else { value });
        let (before, after) = (limit(source)?, limit(target)?);
        let both = |policy| cleans_up_by(source, policy) && cleans_up_by(target, policy);
        let shorter = Some((Risk::ShorterRetention, "the target removes records sooner"));
        match name {
            _ if after >= before => None,
            "retention.ms" | "retention.bytes" if both("delete") => shorter,
            "delete.retention.ms" | "min.compaction.lag.ms" if both("compact") => shorter,
            "max.message.bytes"
                if ![before, after].iter().all(|limit| DEFAULT_MESSAGE_LIMITS.contains(limit)) =>
            {
                Some((Risk::SmallerMessageLimit, "the target rejects batches that the source accepts"))
            }
            _ => None,
        }
    }

    fn lower_decompressed_limit(&self) -> Option<Check> {
        let before = decompressed_limit(&self.source.settings);
        let after = Some(decompressed_limit(&self.target.settings)).filter(|after| *after < before)?;
        let detail = format!(
            "{DECOMPRESSED_LIMIT} is {after} on the target: it rejects compressed records that the source accepts"
        );
        let remedy = format!("set {DECOMPRESSED_LIMIT}={before} on the topic on {}", self.cluster);
        Some(
            Check::block(SETTINGS, detail, remedy)
                .because(Cause::Setting(DECOMPRESSED_LIMIT.into()))
                .unless_accepted(Risk::SmallerMessageLimit),
        )
    }

    fn timestamp_bound(&self, bound: &str) -> Option<Check> {
        let before = timestamp_bound(&self.source.settings, bound)?;
        let after = timestamp_bound(&self.target.settings, bound).filter(|after| *after < before)?;
        let name = if self.target.settings.contains_key(bound) { bound } else { TIMESTAMP_DIFFERENCE };
        let side = if bound == TIMESTAMP_BOUNDS[0] { "ahead of" } else { "behind" };
        let shown = |ms| if ms == i64::MAX { "any time".to_owned() } else { format!("{ms} ms") };
        let detail = format!(
            "a record's timestamp may be {} {side} the broker's clock on the source, and {} on the target",
            shown(before),
            shown(after)
        );
        Some(
            Check::warn(
                SETTINGS,
                detail,
                format!(
                    "if producers set such timestamps, set {name}={before} on the topic on {}",
                    self.cluster
                ),
            )
            .because(Cause::Setting(bound.into())),
        )
    }
}
