//! The topic on the target cluster: its creation, and its comparison with the source.

mod compare;
mod defaults;
mod definition;
mod recheck;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use tokio::time::{Instant, sleep};
use zms_core::{
    metadata::{
        Format,
        name::{ClusterName, TopicName},
    },
    migration::{
        Blocker, BrokerAction, BrokerQuery, BrokerResponse, Check, CheckStatus, ConfigFence, Mode,
        ObservedState, Record, Step, is_fence_config,
    },
    text::escaped,
    zmsctl,
};
use zms_sdk_client::engine::{EngineError, FailureKind, NewTopic, migration::TopicConfig};

use self::{compare::Comparison, defaults::TopicDefaults, definition::Definition};
pub(super) use self::{
    compare::{MinInSyncRule, min_in_sync},
    recheck::recheck,
};
pub use self::{
    defaults::{classified_settings, topic_defaults},
    definition::CLUSTER_BOUND,
};
use super::{clusters::Clusters, error::MigrationError, options::MigrationOptions, text::doctor};

pub(super) const TOPIC: &str = "target-topic";
const REPLICATION: &str = "target-replication";
pub(super) const SETTINGS: &str = "target-settings";
const MIN_IN_SYNC: &str = "min.insync.replicas";
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Topic settings by name.
type TopicSettings = BTreeMap<String, String>;

/// The target of a migration that has not cut over.
pub(super) struct TargetTopic<'a> {
    pub(super) clusters: &'a Clusters,
    pub(super) topic: &'a TopicName,
    pub(super) source: &'a ClusterName,
    pub(super) target: &'a ClusterName,
    pub(super) state: &'a ObservedState,
}

/// A topic that the target's controller has validated, and how it compares with the source.
struct Creation {
    topic: NewTopic,
    checks: Vec<Check>,
}

/// Carries out `step` if it creates the target topic. Returns `false` if the step is left to the caller.
pub(super) async fn create_for(
    step: &Step,
    clusters: &Clusters,
    topic: &TopicName,
    state: &ObservedState,
    options: Option<&MigrationOptions>,
) -> Result<bool, MigrationError> {
    let Step::Broker { action: BrokerAction::CreateTopic { cluster: target, partitions, .. }, .. } = step
    else {
        return Ok(false);
    };
    let (Some(entry), Some(options)) = (&state.topic, options) else { return Ok(false) };
    TargetTopic { clusters, topic, source: &entry.value.cluster, target, state }
        .create(*partitions, options)
        .await
}

impl TargetTopic<'_> {
    /// Checks the topic that [`create`](Self::create) would create.
    pub(super) async fn check_creation(&self, partitions: usize) -> Vec<Check> {
        match self.plan(partitions).await {
            Ok(creation) => creation.map_or_default(|creation| creation.checks),
            Err(block) => vec![block],
        }
    }

    /// Compares an existing target with the source. In forced mode it checks only the target.
    pub(super) async fn check_existing(&self, is_forced: bool) -> Result<Vec<Check>, Check> {
        let Some(target) = self.config(self.target).await? else { return Ok(Vec::new()) };
        let source = if is_forced { None } else { self.config(self.source).await? };
        let rule = MinInSyncRule::of(&target.settings);
        let comparison =
            Comparison { source: source.as_ref().unwrap_or(&target), target: &target, cluster: self.target };
        let lower = format!("set {MIN_IN_SYNC}={} on the topic on {}", target.replication, self.target);
        let mut checks = comparison.replication(rule, "add replicas to the topic", &lower);
        if is_forced {
            let detail =
                "forced mode does not read the source, so settings and replication factor were not compared";
            checks.push(Check::unknown(
                SETTINGS,
                detail,
                format!("review the topic's settings on {}", self.target),
            ));
        } else {
            checks.extend(self.compare_settings(&comparison).await);
        }
        Ok(checks)
    }

    async fn compare_settings(&self, comparison: &Comparison<'_>) -> Vec<Check> {
        let mut checks = comparison.settings();
        if !self.clusters.capabilities(self.target).await.topic_settings {
            for remedy in checks.iter_mut().filter_map(|check| check.remedy.as_mut()) {
                *remedy = format!(
                    "unless this is intended, change the brokers of {}; a topic has no settings there",
                    self.target
                )
                .into();
            }
        }
        checks
    }

    /// Creates the topic like the source and waits for its leaders. Returns `false` if the engine does not describe topics.
    pub(super) async fn create(
        &self,
        partitions: usize,
        options: &MigrationOptions,
    ) -> Result<bool, MigrationError> {
        let refused = |block| MigrationError::Refused(vec![Blocker::Check(Box::new(block))]);
        let Some(Creation { topic, checks }) = self.plan(partitions).await.map_err(refused)? else {
            return Ok(false);
        };
        // A broker may have stopped since the preflight checks.
        let mut blocks = checks.into_iter().filter(|check| check.status == CheckStatus::Block);
        if let Some(block) = blocks.find(|block| !block.risk.is_some_and(|risk| options.accepts(risk))) {
            return Err(refused(block));
        }
        let created = self.clusters.query(self.target, move |client, _| {
            let create = || client.create_topic(&topic, false, BrokerAction::LIMIT);
            // A request that timed out may still have created the topic.
            create()
                .or_else(|error| if error.kind == FailureKind::Unreachable { create() } else { Err(error) })
        });
        if created.await.map_err(|error| refused(self.not_creatable(partitions, &error)))?.is_none() {
            return Ok(false);
        }
        let deadline = Instant::now() + BrokerAction::LIMIT;
        while !self.is_known_to_leaders().await && Instant::now() < deadline {
            sleep(LEADER_POLL_INTERVAL).await;
        }
        Ok(true)
    }

    async fn is_known_to_leaders(&self) -> bool {
        let answer = self.clusters.answer(self.topic, BrokerQuery::writes(self.target)).await;
        matches!(answer, BrokerResponse::Writes(_))
    }

    async fn plan(&self, partitions: usize) -> Result<Option<Creation>, Check> {
        let Some(source) = self.config(self.source).await? else { return Ok(None) };
        let defaults = self.defaults(self.target).await;
        let has_settings = self.clusters.capabilities(self.target).await.topic_settings;
        let wanted = NewTopic {
            topic: self.topic.clone(),
            partitions: i32::try_from(partitions).unwrap_or(i32::MAX),
            replication: Some(source.replication),
            settings: if has_settings {
                definition::overrides(&source, &defaults.settings)
            } else {
                TopicSettings::new()
            },
        };
        let (effective, rule) = (source.settings.clone(), defaults.rule);
        let inherited = defaults.settings.clone();
        let negotiated = self.clusters.query(self.target, move |client, timeout| {
            let brokers = client.broker_count(timeout)?.and_then(|count| i32::try_from(count).ok());
            let validate = |topic: &NewTopic| client.create_topic(topic, true, timeout).map(drop);
            let definition =
                Definition::negotiate_replicas(&wanted, brokers, &effective, &inherited, &validate)?;
            let rule = rule.or_probe(&definition.topic, &validate);
            Ok((definition, rule))
        });
        let (definition, rule) = negotiated.await.map_err(|error| self.not_creatable(partitions, &error))?;
        let target = definition.config(&source, &defaults.settings);
        let mut lowered = definition.topic.clone();
        lowered.settings.insert(MIN_IN_SYNC.to_owned(), target.replication.to_string());
        let lower = if definition.omits(MIN_IN_SYNC) {
            format!("{} refuses a lower minimum, so create the topic there with more replicas", self.target)
        } else {
            format!("create the topic with a lower minimum: {}", self.create_command(&lowered))
        };
        let comparison = Comparison { source: &source, target: &target, cluster: self.target };
        let mut checks = vec![definition.summary(self.target)];
        checks.extend(comparison.replication(rule, "start more brokers", &lower));
        checks.extend(definition.omissions(self.target));
        checks.extend(definition.durability_changes(&source, &defaults.settings, self.target));
        checks.extend(match defaults.error {
            None => self.compare_settings(&comparison).await,
            Some(error) => vec![Check::unknown(
                SETTINGS,
                format!("the defaults of {} cannot be read, so retention and limits are set on the topic, and its other inherited settings may differ: {error}", self.target),
                format!("to compare them, grant DescribeConfigs on cluster {}", self.target),
            )],
        });
        Ok(Some(Creation { topic: definition.topic, checks }))
    }

    /// Reads the topic's configuration as it is without a write fence.
    async fn config(&self, cluster: &ClusterName) -> Result<Option<TopicConfig>, Check> {
        let topic = self.topic.clone();
        let config =
            self.clusters.query(cluster, move |client, timeout| client.topic_config(&topic, timeout));
        let mut config = config.await.map_err(|error| {
            let remedy = match error.kind {
                FailureKind::Denied => format!("grant DescribeConfigs on topic {} on {cluster}", self.topic),
                _ => doctor(cluster),
            };
            Check::block(
                SETTINGS,
                format!("the topic's settings on {cluster} cannot be read: {error}"),
                remedy,
            )
        })?;
        if let Some(config) = config.as_mut().filter(|config| is_fence_config(&config.settings)) {
            let record = self.state.migration();
            remove_fence(config, record, cluster, &self.defaults(cluster).await.settings);
        }
        Ok(config)
    }

    async fn defaults(&self, cluster: &ClusterName) -> TopicDefaults {
        let brokers = self.clusters.query(cluster, |client, timeout| {
            client.admin().map_or_else(|| Ok(Vec::new()), |admin| admin.broker_settings(timeout))
        });
        TopicDefaults::new(&brokers.await)
    }

    fn not_creatable(&self, partitions: usize, error: &EngineError) -> Check {
        let Self { topic, target, .. } = self;
        let remedy = match error.kind {
            FailureKind::Denied => {
                format!("grant Create on topic {topic} on {target}, or have the topic created there")
            }
            FailureKind::Unreachable => doctor(target),
            _ => format!(
                "create it first, adding the --replication and --config that {target} permits: {}",
                zmsctl!("topic create {} --cluster {} --partitions {}", topic, target, partitions)
            ),
        };
        Check::block(TOPIC, format!("the topic cannot be created on {target}: {error}"), remedy)
    }

    fn create_command(&self, topic: &NewTopic) -> String {
        let settings = topic.settings.iter().map(|(name, value)| format!("{name}={value}"));
        zmsctl!("topic create {} --cluster {} --partitions {}", topic.topic, self.target, topic.partitions)
            .each("--replication {}", topic.replication)
            .each("--config {}", settings)
            .into()
    }
}

/// Replaces the settings of a fence with those that reopening restores. A setting whose value is unknown is removed.
fn remove_fence(
    config: &mut TopicConfig,
    record: Option<&Record>,
    cluster: &ClusterName,
    defaults: &TopicSettings,
) {
    let saved = record.and_then(|record| record.write_fence(cluster)?.config);
    let (limit, compression) = match saved {
        Some(saved) => (saved.previous_limit, saved.previous_compression),
        None => (record.and_then(|record| record.topic.previous_limits.get(cluster)?.clone()), None),
    };
    let is_limit_only =
        ConfigFence::matches(config.settings.get(ConfigFence::LIMIT).map(String::as_str), None);
    let compression = (!is_limit_only).then_some((ConfigFence::COMPRESSION, compression));
    for (name, own) in [(ConfigFence::LIMIT, limit)].into_iter().chain(compression) {
        if own.is_none() {
            config.overrides.remove(name);
        }
        config.settings.remove(name);
        config
            .settings
            .extend(own.or_else(|| defaults.get(name).cloned()).map(|value| (name.to_owned(), value)));
    }
}

fn number(settings: &TopicSettings, name: &str) -> Option<i64> {
    settings.get(name)?.trim().parse().ok()
}

fn cleans_up_by(settings: &TopicSettings, policy: &str) -> bool {
    settings.get("cleanup.policy").is_some_and(|list| list.split(',').any(|item| item.trim() == policy))
}

/// Creates the broadcast groups that Java consumers may use, on brokers that need that. Other groups are
/// created together with their start offsets.
pub(super) async fn create_broadcast_groups(
    clusters: &Clusters,
    topic: &TopicName,
    state: &ObservedState,
    options: &MigrationOptions,
) -> Result<(), MigrationError> {
    let target = &options.to;
    let groups =
        state.groups.iter().filter(|(_, it)| it.value.broadcast && it.value.format() == Format::Properties);
    for (group, _) in groups {
        let names = (group.clone(), topic.clone());
        let created = clusters.query(target, move |client, timeout| {
            client.admin().map_or(Ok(()), |admin| admin.create_group(&names.0, &names.1, timeout))
        });
        let Err(error) = created.await else { continue };
        let detail = format!("broadcast group {group} cannot be created on {target}: {error}");
        if options.mode != Mode::Forced {
            let block = Check::block(TOPIC, detail, doctor(target));
            return Err(MigrationError::Refused(vec![Blocker::Check(Box::new(block))]));
        }
        tracing::warn!(%topic, "{}; its Java consumers receive nothing until it exists", escaped(&detail));
    }
    Ok(())
}
