//! Reads a linked topic on its brokers, and judges its settings.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use zms_core::{
    consumer::retry_topic::{self, DUE_HEADER, SettingFault},
    migration::ConfigFence,
};
use zms_sdk::{
    ClusterName, GroupName, TopicName,
    admin::Admin,
    spi::{
        AssignmentListener, ConsumerControl, ConsumerSpec, Engine, Engines, LogRange, Membership, Start,
        TopicConfig,
    },
};

use super::Role;
use crate::{
    commands::registry::{
        brokers::{Brokers, Connections},
        problem::Problem,
    },
    context::{Context, engines, run_blocking},
    error::CommandError,
};

/// Room for the headers that the SDK adds to a retry or a dead letter.
pub(crate) const HEADER_ALLOWANCE: u64 = 4096;

const POLL_TIMEOUT: Duration = Duration::from_millis(100);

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

/// What the newest records say about a topic that has the name of a retry topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    Empty,
    Retries,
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

    /// Reads the last record of each partition of an existing topic, until one is a retry.
    pub(crate) async fn content(&self, topic: &TopicName, cluster: &ClusterName) -> Result<Content, Problem> {
        let logs = (0..).zip(self.logs(topic, cluster).await?).filter(|(_, log)| log.low < log.high);
        let last = LastOffsets(logs.map(|(partition, log)| (partition, log.high - 1)).collect());
        if last.0.is_empty() {
            return Ok(Content::Empty);
        }
        let spec = ConsumerSpec {
            cluster: Arc::new(self.context.cluster_spec(&self.admin, cluster).await?),
            client_id: "zmsctl".to_owned(),
            // A client needs a group id, even if it neither joins nor commits.
            group: GroupName::new(topic.as_str()).map_err(CommandError::from)?,
            topic: topic.clone(),
            membership: Membership::Alone,
            properties: Vec::new(),
        };
        let engines = engines(&self.admin);
        let timeout = self.context.timeout();
        Ok(run_blocking(move || last.read(&engines, &spec, timeout)).await?)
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
        let limit = self.size_limit()?;
        let largest = sources.iter().max_by_key(|source| source.size_limit())?;
        let needed = largest.size_limit().filter(|needed| *needed > limit)?;
        let remedy = if self.has_own_settings {
            format!(
                "`zmsctl topic alter {} --config {}={}`",
                self.topic,
                ConfigFence::LIMIT,
                needed + HEADER_ALLOWANCE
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

/// The offset of the last record of each partition that has one.
#[derive(Clone)]
struct LastOffsets(Vec<(i32, i64)>);

impl LastOffsets {
    /// Blocks.
    fn read(
        mut self,
        engines: &Engines,
        spec: &ConsumerSpec,
        timeout: Duration,
    ) -> Result<Content, CommandError> {
        let what = format!("cannot read topic {}", spec.topic);
        let cluster = &spec.cluster.name;
        let failed = |error| CommandError::Cluster { cluster: cluster.clone(), what: what.clone(), error };
        let client = engines.open_consumer(spec, Arc::new(self.clone()));
        let mut client = client.map_err(|error| CommandError::Refused(error.to_string()))?;
        client.assign(&self.0.iter().map(|(partition, _)| *partition).collect::<Vec<_>>()).map_err(failed)?;
        let deadline = Instant::now() + timeout;
        let mut last_error = None;
        while !self.0.is_empty() {
            if Instant::now() >= deadline {
                let late = || CommandError::Unavailable(format!("cluster {cluster}: {what} in time"));
                return Err(last_error.map_or_else(late, failed));
            }
            let mut batches = Vec::new();
            // The client retries by itself.
            last_error = client.poll(POLL_TIMEOUT, self.0.len(), &mut batches).err().or(last_error);
            for batch in &batches {
                if batch.iter().any(|record| record.headers.iter().any(|header| header.name == DUE_HEADER)) {
                    return Ok(Content::Retries);
                }
                self.0.retain(|(partition, _)| *partition != batch.partition());
            }
            // A transaction marker advances the position without a record.
            self.0.retain(|(partition, last)| client.fetch_position(*partition).is_none_or(|at| at <= *last));
        }
        Ok(Content::Other)
    }
}

impl AssignmentListener for LastOffsets {
    fn assigned(&self, _: &dyn ConsumerControl, _: &[i32]) -> Vec<(i32, Start)> {
        self.0.iter().map(|(partition, offset)| (*partition, Start::At(*offset))).collect()
    }

    fn revoked(&self, _: &dyn ConsumerControl, _: &[i32], _: bool) {}
}
