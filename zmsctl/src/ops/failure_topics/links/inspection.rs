//! Reads a linked topic on its brokers, and judges its settings.

use std::sync::Arc;

use zms_core::{
    consumer::retry_topic::{self, DUE_HEADER, SettingFault},
    migration::{ConfigFence, is_fence_config},
    zmsctl,
};
use zms_sdk_client::{
    ClusterName, GroupName, TopicName,
    engine::{LogRange, migration::TopicConfig},
};
use zms_sdk_operator::admin::Admin;

use super::Role;
use crate::{
    context::{Context, run_blocking},
    error::CommandError,
    ops::{
        backlog::failures::{
            letter,
            log_reader::{ClusterLog, LogReader},
        },
        brokers::{Brokers, Connections, endpoint::Endpoint},
        problem::Problem,
    },
};

/// Room for the headers that the SDK adds to a retry or a dead letter.
pub(super) const HEADER_ALLOWANCE: u64 = 4096;

/// The registry and the brokers, with one connection to each cluster.
pub(crate) struct Inspection<'a> {
    pub(super) context: &'a Context,
    pub(super) admin: Admin,
    connections: Connections,
}

/// A topic that exists on a cluster.
#[derive(Debug, Clone)]
pub(crate) struct Description {
    pub(super) topic: TopicName,
    pub(super) cluster: ClusterName,
    partitions: usize,
    pub(super) config: TopicConfig,
    /// `false` if the brokers' settings apply to all topics, as on RocketMQ.
    has_own_settings: bool,
}

/// A setting that does not suit a linked topic.
pub(crate) struct Fault {
    /// Continues a sentence that begins with the topic.
    pub(crate) found: String,
    pub(crate) remedy: String,
    pub(crate) loses_messages: bool,
}

/// The kind of a topic's newest records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    Empty,
    /// Retries or dead letters, whichever the topic's role asks for.
    Failures,
    Other,
}

impl<'a> Inspection<'a> {
    /// `admin` may be that of a dry run.
    pub(crate) fn new(context: &'a Context, admin: &Admin) -> Self {
        Self { context, admin: admin.clone(), connections: Connections::through(admin.clone()) }
    }

    pub(super) async fn brokers(&self, cluster: &ClusterName) -> Result<Arc<Brokers>, Problem> {
        self.connections.to(self.context, cluster).await
    }

    /// Returns `None` if the topic does not exist there, and fails if its settings cannot be read.
    pub(crate) async fn describe(
        &self,
        topic: &TopicName,
        cluster: &ClusterName,
    ) -> Result<Option<Description>, Problem> {
        let brokers = self.brokers(cluster).await?;
        let Some(info) = brokers.topic(topic).await? else { return Ok(None) };
        let name = topic.clone();
        let config = brokers.request("cannot read the topic's configs", move |it| {
            it.migration.topic_config(&name, it.timeout)
        });
        // Without the permission, Kafka returns an empty config rather than an error.
        let config = config.await?.filter(|config| !config.settings.is_empty()).ok_or_else(|| {
            Problem::refused(format!(
                "cannot read the configs of topic {topic} on cluster {cluster}; grant DescribeConfigs on it"
            ))
        })?;
        Ok(Some(Description {
            topic: topic.clone(),
            cluster: cluster.clone(),
            partitions: usize::try_from(info.partitions).unwrap_or_default(),
            config,
            has_own_settings: self.has_topic_settings(cluster).await?,
        }))
    }

    pub(super) async fn has_topic_settings(&self, cluster: &ClusterName) -> Result<bool, Problem> {
        self.brokers(cluster)
            .await?
            .request("cannot connect", |it| Ok(it.admin.capabilities().topic_settings))
            .await
    }

    pub(super) async fn logs(
        &self,
        topic: &TopicName,
        cluster: &ClusterName,
    ) -> Result<Vec<LogRange>, Problem> {
        let topic = topic.clone();
        let brokers = self.brokers(cluster).await?;
        brokers
            .request("cannot read the topic's offsets", move |it| it.admin.log_ranges(&topic, it.timeout))
            .await
    }

    /// Reads the last record of each partition of an existing topic, until one suits `role`.
    pub(crate) async fn content(
        &self,
        role: Role,
        topic: &TopicName,
        cluster: &ClusterName,
    ) -> Result<Content, Problem> {
        let last = |log: &LogRange| LogRange { low: log.low.max(log.high - 1), high: log.high };
        let endpoint = Endpoint::read(&self.admin, cluster).await?;
        let log = ClusterLog {
            topic: topic.clone(),
            ranges: self.logs(topic, cluster).await?.iter().map(last).collect(),
            admin: endpoint.admin()?,
            cluster: endpoint.spec,
        };
        if log.is_empty() {
            return Ok(Content::Empty);
        }
        let group = GroupName::new(topic.as_str()).map_err(CommandError::from)?;
        let registry = self.admin.registry().clone();
        let timeout = self.context.timeout();
        let read = run_blocking(move || {
            let mut reader = LogReader::open(log, &group, &registry)?;
            let mut has_failure = false;
            while !has_failure && !reader.remaining().is_empty() {
                reader.advance(&reader.unfinished(), timeout, |record| {
                    has_failure |= record.headers.iter().any(|header| match role {
                        Role::Retries => header.name == DUE_HEADER,
                        Role::DeadLetters => header.name.starts_with(letter::PREFIX),
                    });
                })?;
            }
            Ok(if has_failure { Content::Failures } else { Content::Other })
        });
        Ok(read.await?)
    }
}

impl Description {
    pub(super) fn number(&self, setting: &str) -> Option<i64> {
        self.config.settings.get(setting)?.trim().parse().ok()
    }

    pub(super) fn size_limit(&self) -> Option<u64> {
        self.number(ConfigFence::LIMIT)?.try_into().ok()
    }

    /// `sources` are the topics that the group consumes.
    pub(crate) fn faults(&self, role: Role, sources: &[Description]) -> Vec<Fault> {
        let faults = retry_topic::setting_faults(self.partitions, &self.config.settings).into_iter();
        let faults = faults.filter_map(|fault| {
            let found = match (role, fault) {
                (Role::Retries, _) => fault.to_string(),
                (Role::DeadLetters, SettingFault::Compacted) => {
                    "is compacted, so the brokers delete a dead letter when another one has the same key"
                        .to_owned()
                }
                (Role::DeadLetters, _) => return None,
            };
            Some(Fault { found, remedy: self.remedy(fault), loses_messages: fault.loses_retries() })
        });
        faults.chain(self.size_fault(sources)).collect()
    }

    fn remedy(&self, fault: SettingFault) -> String {
        let Self { topic, cluster, .. } = self;
        match fault {
            SettingFault::ShortRetention(_) if !self.has_own_settings => {
                format!("raise fileReservedTime on the brokers of cluster {cluster}")
            }
            SettingFault::Compacted if !self.has_own_settings => {
                format!("set cleanup.policy=DELETE for {topic} with RocketMQ's own tools")
            }
            _ => format!("`{}`", fault.remedy(topic)),
        }
    }

    fn size_fault(&self, sources: &[Description]) -> Option<Fault> {
        let limit = self.size_limit().filter(|_| !is_fence_config(&self.config.settings))?;
        let largest = sources.iter().max_by_key(|source| source.size_limit())?;
        let needed = largest.size_limit().filter(|needed| *needed > limit)?;
        let remedy = if self.has_own_settings {
            format!(
                "`{}`",
                zmsctl!(
                    "topic alter {} --config {}={}",
                    self.topic,
                    ConfigFence::LIMIT,
                    needed + HEADER_ALLOWANCE
                )
            )
        } else {
            format!("raise maxMessageSize on the brokers of cluster {}", self.cluster)
        };
        let found = format!(
            "accepts {limit} bytes, so it refuses the largest messages of {}, which accepts {needed}",
            largest.topic
        );
        Some(Fault { found, remedy, loses_messages: false })
    }
}
