//! A topic on one cluster.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use zms_sdk_client::engine::{LogRange, inspect::Committer};

use super::{Cluster, Topic};
use crate::{
    context::Context,
    error::CommandError,
    ops::{backlog::failures::log_reader::ClusterLog, brokers::endpoint::Endpoint, problem::Problem},
    time::now_ms,
};

pub(crate) struct TopicCopy {
    pub(crate) topic: Arc<Topic>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) logs: Vec<LogRange>,
    replication: i32,
}

impl TopicCopy {
    /// Returns `None` if the topic does not exist on the cluster.
    pub(crate) async fn read(topic: &Arc<Topic>, cluster: &Arc<Cluster>) -> Result<Option<Self>, Problem> {
        let Some(info) = cluster.brokers.topic(&topic.name).await? else { return Ok(None) };
        let name = topic.name.clone();
        let logs = cluster
            .brokers
            .request("cannot read the topic's offsets", move |it| it.admin.log_ranges(&name, it.timeout));
        Ok(Some(Self {
            topic: Arc::clone(topic),
            cluster: Arc::clone(cluster),
            logs: logs.await?,
            replication: info.replication,
        }))
    }

    /// Counts offsets, of which compaction and transactions leave some without a record.
    pub(crate) fn records(&self) -> u64 {
        self.logs.iter().map(|log| log.high.abs_diff(log.low)).sum()
    }

    pub(crate) fn replicas(&self) -> u64 {
        self.logs.len() as u64 * u64::from(self.replication.unsigned_abs())
    }

    pub(crate) fn ends(&self) -> Vec<i64> {
        self.logs.iter().map(|log| log.high).collect()
    }

    /// Returns the groups that have members on the copy, whether they are registered or not.
    pub(crate) async fn consumers(&self) -> Result<Vec<&str>, Problem> {
        let groups = self.cluster.groups().await?.iter();
        let connected = groups.filter(|(_, group)| !group.members_on(self.topic.name.as_str()).is_empty());
        Ok(connected.map(|(name, _)| name.as_str()).collect())
    }

    /// Returns the offsets of each group whose last commit on the copy came from this SDK.
    pub(crate) async fn sdk_offsets(&self) -> Result<BTreeMap<&str, BTreeMap<usize, i64>>, Problem> {
        let topic = self.topic.name.as_str();
        let groups =
            self.cluster.groups().await?.iter().filter(|(_, it)| it.has_commit_by(topic, Committer::Sdk));
        Ok(groups.map(|(name, group)| (name.as_str(), group.positions(topic))).collect())
    }

    /// Returns the offset in each partition from which on the records are at most `age` old.
    pub(crate) async fn offsets_since(&self, age: Duration) -> Result<Vec<i64>, Problem> {
        let since = i64::try_from(u128::from(now_ms()).saturating_sub(age.as_millis())).unwrap_or_default();
        let name = self.topic.name.clone();
        let found = self.cluster.brokers.request("cannot look up offsets by time", move |it| {
            it.admin.offsets_for_times(&name, since, it.timeout)
        });
        let found = found.await?;
        let offset_in = |partition| found.iter().find(|(id, _)| *id == partition).and_then(|(_, at)| *at);
        let offset =
            |(partition, log): (i32, &LogRange)| offset_in(partition).unwrap_or(log.high).min(log.high);
        Ok((0..).zip(&self.logs).map(offset).collect())
    }

    /// Counts the offsets of `ranges`, or returns 0 if they hold only transaction markers. A range that
    /// cannot be fetched counts.
    pub(super) async fn count(&self, mut ranges: Vec<(i32, Range<i64>)>) -> u64 {
        ranges.retain(|(_, range)| !range.is_empty());
        let count = ranges.iter().map(|(_, range)| range.end.abs_diff(range.start)).sum();
        let name = self.topic.name.clone();
        let has_messages = self.cluster.brokers.request("cannot read the topic", move |it| {
            Ok(ranges
                .into_iter()
                .any(|range| it.admin.has_messages(&name, range, it.timeout).unwrap_or(true)))
        });
        if count > 0 && has_messages.await.unwrap_or(true) { count } else { 0 }
    }

    /// Prepares the reading of the records in `ranges`.
    pub(crate) async fn log(
        &self,
        context: &Context,
        ranges: &[LogRange],
    ) -> Result<ClusterLog, CommandError> {
        let endpoint = Endpoint::read(&context.admin().await?, self.cluster.name()).await?;
        Ok(ClusterLog {
            topic: self.topic.name.clone(),
            admin: endpoint.admin()?,
            cluster: endpoint.spec,
            ranges: ranges.to_vec(),
        })
    }
}
