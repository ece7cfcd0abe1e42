//! Looks for topics on every registered cluster, with one batch of requests for each cluster.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use zms_core::metadata::ClusterSpec;
use zms_sdk_client::{
    ClusterName, TopicName,
    engine::{ClusterAdmin, EngineError, LogRange},
    producer::FailureKind,
};
use zms_sdk_operator::admin::ClusterMeta;

use super::{hosts::Hosts, log_reader::ClusterLog};
use crate::{
    context::{Context, run_blocking},
    error::CommandError,
    ops::{backlog::offset_reader::OffsetReader, brokers::endpoint::Endpoint, problem::Problem},
};

/// The clusters on which some topics exist.
pub(crate) struct Survey {
    clusters: BTreeMap<ClusterName, Result<Searched, Problem>>,
}

/// A cluster that has answered.
struct Searched {
    meta: ClusterMeta,
    spec: Arc<ClusterSpec>,
    client: Arc<dyn ClusterAdmin>,
    /// Whether each topic has ever had a record. It lacks the topics that do not exist.
    is_used: HashMap<TopicName, Result<bool, EngineError>>,
}

/// A topic on one cluster.
pub(crate) struct TopicCopy {
    pub(super) topic: TopicName,
    pub(super) spec: Arc<ClusterSpec>,
    pub(super) client: Arc<dyn ClusterAdmin>,
    meta: ClusterMeta,
    /// It has had a record, which may have been deleted since.
    pub(super) is_used: bool,
}

impl Survey {
    /// Leaves out the clusters for which `timeout` returns `None`.
    pub(crate) async fn take(
        context: &Context,
        brokers: &OffsetReader,
        topics: &[TopicName],
        timeout: impl Fn(&ClusterName) -> Option<Duration>,
    ) -> Result<Self, CommandError> {
        let entries = context.admin().await?.clusters().await?;
        let entries = entries.into_iter().filter(|entry| !matches!(entry.meta, Ok(None)));
        let searches = entries.filter_map(|entry| {
            let name = ClusterName::new(entry.name).ok()?;
            let timeout = timeout(&name)?;
            Some(async move {
                let searched = search(context, brokers, &name, topics.to_vec(), timeout).await;
                (name, searched.map_err(Problem::from))
            })
        });
        Ok(Self { clusters: join_all(searches).await.into_iter().collect() })
    }

    /// Returns the copy of `topic` on each cluster that has one, or the reason why that is unknown.
    pub(crate) fn copies(&self, topic: &TopicName) -> Vec<(ClusterName, Result<TopicCopy, Problem>)> {
        let copies = self.clusters.iter().filter_map(|(name, searched)| {
            let copy = match searched {
                Ok(searched) => searched.copy(topic)?.map_err(Problem::from),
                Err(failure) => Err(failure.clone()),
            };
            Some((name.clone(), copy))
        });
        copies.collect()
    }

    /// Returns `true` if `topic` exists, every cluster has answered, and none has ever had a record of it.
    pub(super) fn is_unused(&self, topic: &TopicName) -> bool {
        let copies = self.copies(topic);
        !copies.is_empty() && copies.iter().all(|(_, copy)| copy.as_ref().is_ok_and(|copy| !copy.is_used))
    }

    /// Fails if a registered topic exists nowhere, because brokers also hide a topic that may not be read.
    pub(super) fn require(&self, topic: &TopicName, hosts: &Hosts) -> Result<(), CommandError> {
        let copies = self.copies(topic);
        let is_absent = |cluster| copies.iter().all(|(name, copy)| name != cluster && copy.is_err());
        match &hosts.current {
            Some(cluster) if is_absent(cluster) => Err(CommandError::Missing(format!(
                "topic {topic} does not exist on cluster {cluster}, or may not be described"
            ))),
            _ => Ok(()),
        }
    }

    /// Describes the former clusters of `topic` that the survey has left out.
    pub(crate) fn unregistered(&self, topic: &TopicName, hosts: &Hosts) -> Vec<(ClusterName, String)> {
        let removed = hosts.all.iter().filter(|name| !self.clusters.contains_key(*name));
        let warning = |name| {
            format!(
                "topic {topic} has been on cluster {name}, which is no longer registered; letters that were \
                 not copied from there are missing"
            )
        };
        removed.map(|name| (name.clone(), warning(name))).collect()
    }
}

impl Searched {
    fn copy(&self, topic: &TopicName) -> Option<Result<TopicCopy, CommandError>> {
        Some(match self.is_used.get(topic)? {
            Ok(is_used) => Ok(TopicCopy {
                topic: topic.clone(),
                spec: Arc::clone(&self.spec),
                client: Arc::clone(&self.client),
                meta: self.meta.clone(),
                is_used: *is_used,
            }),
            Err(error) => Err(not_searched(&self.spec.name, topic, error.clone())),
        })
    }
}

impl TopicCopy {
    /// Reads the present offsets of the copy.
    pub(crate) async fn log(&self, timeout: Duration) -> Result<ClusterLog, CommandError> {
        let mut log = self.with_ranges(Vec::new());
        run_blocking(move || {
            let ranges = log.admin.log_ranges(&log.topic, timeout);
            log.ranges = ranges.map_err(|error| not_searched(&log.cluster.name, &log.topic, error))?;
            Ok(log)
        })
        .await
    }

    pub(super) fn with_ranges(&self, ranges: Vec<LogRange>) -> ClusterLog {
        ClusterLog {
            topic: self.topic.clone(),
            cluster: Arc::clone(&self.spec),
            admin: Arc::clone(&self.client),
            ranges,
        }
    }

    /// Returns `true` if the entries of both clusters name the same brokers.
    pub(super) fn is_alias_of(&self, other: &Self) -> bool {
        self.meta.bootstrap == other.meta.bootstrap
            || (self.meta.kafka_id.is_some() && self.meta.kafka_id == other.meta.kafka_id)
    }
}

async fn search(
    context: &Context,
    brokers: &OffsetReader,
    name: &ClusterName,
    topics: Vec<TopicName>,
    timeout: Duration,
) -> Result<Searched, CommandError> {
    let admin = context.admin().await?;
    let meta = admin.connectable_cluster(name).await?;
    let spec = Endpoint::read(&admin, name).await?.spec;
    let client = brokers.client_unless_skipped(name).await?;
    run_blocking(move || {
        // An engine without batches would wait for a dead cluster once for each topic.
        let ends = match topics.first().map(|first| client.topic(first, timeout)) {
            Some(Err(error)) if error.kind == FailureKind::Unreachable => vec![Err(error); topics.len()],
            _ => client.end_offsets(&topics, timeout),
        };
        let is_used = topics.into_iter().zip(ends).filter_map(|(topic, ends)| match ends {
            Err(error) if error.kind == FailureKind::UnknownTopic => None,
            ends => Some((topic, ends.map(|ends| ends.iter().any(|end| *end > 0)))),
        });
        Ok(Searched { meta, spec, client, is_used: is_used.collect() })
    })
    .await
}

fn not_searched(cluster: &ClusterName, topic: &TopicName, error: EngineError) -> CommandError {
    CommandError::Cluster { cluster: cluster.clone(), what: format!("cannot look for topic {topic}"), error }
}
