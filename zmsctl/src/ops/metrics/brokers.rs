//! Reads offsets from the clusters, with a bounded number of requests in flight.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{
    future::{join, join_all},
    stream::{self, StreamExt},
};
use tokio::{sync::Mutex, time::Instant};
use zms_sdk::{
    ClusterName, GroupName, TopicName,
    admin::{Admin, ClusterMeta},
    producer::FailureKind,
    spi::{ClusterAdmin, EngineError},
};

use super::{
    Target, Unknown,
    rate::{Offsets, Sample},
};
use crate::{
    context::{open_cluster, run_blocking},
    error::CommandError,
    ops::offsets::{GroupOffsets, broadcast_notice},
};

/// Groups queried at a time on each cluster.
const CONCURRENT_GROUPS: usize = 8;

/// Offsets, with the time at which they were read.
type Reading = Result<(Instant, Offsets), Unknown>;

/// A group's progress on its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GroupProgress {
    pub(crate) lag: i64,
    /// The sum of its committed offsets, which changes whenever the group commits.
    pub(crate) committed_sum: i64,
}

/// Queries topics and groups, with one client for each cluster.
pub(crate) struct Brokers {
    admin: Admin,
    timeout: Duration,
    clients: Mutex<HashMap<ClusterName, CachedClient>>,
    /// Clusters that samples leave out, with the reason.
    skipped: parking_lot::Mutex<HashMap<ClusterName, Unknown>>,
}

/// A client, with the entry that it was opened for.
type CachedClient = (ClusterMeta, Arc<dyn ClusterAdmin>);

impl Brokers {
    /// `timeout` applies to each request.
    pub(crate) fn new(admin: Admin, timeout: Duration) -> Self {
        Self { admin, timeout, clients: Mutex::default(), skipped: parking_lot::Mutex::default() }
    }

    /// Leaves these clusters out of samples, so that one that is known to be down does not delay the others.
    pub(crate) fn skip(&self, clusters: HashMap<ClusterName, Unknown>) {
        *self.skipped.lock() = clusters;
    }

    /// Reads a group's progress over all of its topics, on `cluster` or else on those that its entry names.
    pub(crate) async fn progress(
        &self,
        name: &GroupName,
        cluster: Option<&ClusterName>,
    ) -> Result<GroupProgress, CommandError> {
        let group = self.admin.group_entry(name).await?;
        if group.broadcast {
            return Err(CommandError::Refused(broadcast_notice(name)));
        }
        let mut total = GroupProgress { lag: 0, committed_sum: 0 };
        for view in group.per_topic() {
            let cluster = cluster.cloned().unwrap_or(view.cluster);
            let progress = self.topic_progress(name.clone(), view.topic, cluster).await?;
            total.lag += progress.lag;
            total.committed_sum += progress.committed_sum;
        }
        Ok(total)
    }

    async fn topic_progress(
        &self,
        name: GroupName,
        topic: TopicName,
        cluster: ClusterName,
    ) -> Result<GroupProgress, CommandError> {
        let client = self.client(&cluster).await?;
        let timeout = self.timeout;
        run_blocking(move || match GroupOffsets::fetch(&*client, &name, &topic, timeout) {
            Ok(offsets) => Ok(GroupProgress { lag: offsets.lag(), committed_sum: offsets.committed_sum() }),
            Err(error) => {
                let what = format!("cannot read the lag of group {name} on topic {topic}");
                Err(CommandError::Cluster { cluster, what, error })
            }
        })
        .await
    }

    /// Returns a topic's partition count or a group's lag for each target, on the cluster in its entry.
    pub(crate) async fn count(&self, targets: &[Target]) -> Vec<Result<i64, Unknown>> {
        let samples = self.sample(targets).await;
        let counts = targets.iter().zip(samples).map(|(target, (sample, failure))| {
            match sample.clusters.get(&target.cluster) {
                Some(Offsets::LogEnds(ends)) => Ok(ends.len().try_into().unwrap_or(i64::MAX)),
                Some(Offsets::Group { offsets, .. }) => Ok(offsets.lag()),
                None => Err(failure.unwrap_or_else(|| CommandError::Other("no response".to_owned()).into())),
            }
        });
        counts.collect()
    }

    /// Returns a sample for each target, in order, with the reason if it lacks one of the target's clusters.
    pub(super) async fn sample(&self, targets: &[Target]) -> Vec<(Sample, Option<Unknown>)> {
        let mut by_cluster = BTreeMap::<_, Vec<_>>::new();
        let mut samples = Vec::new();
        for (index, target) in targets.iter().enumerate() {
            for cluster in &target.clusters {
                by_cluster.entry(cluster).or_default().push(index);
            }
            samples.push((
                Sample { at: Instant::now(), topic: target.topic.clone(), clusters: BTreeMap::new() },
                None,
            ));
        }
        let readings =
            join_all(by_cluster.iter().map(|(cluster, indexes)| self.read(cluster, targets, indexes))).await;
        for (cluster, readings) in by_cluster.into_keys().zip(readings) {
            for (index, reading) in readings {
                let (sample, failure) = &mut samples[index];
                match reading {
                    Ok((at, offsets)) => {
                        sample.at = sample.at.max(at);
                        sample.clusters.insert(cluster.clone(), offsets);
                    }
                    Err(unknown) => *failure = Some(unknown),
                }
            }
        }
        samples
    }

    /// Reads the targets at `indexes` from one cluster.
    async fn read(
        &self,
        cluster: &ClusterName,
        targets: &[Target],
        indexes: &[usize],
    ) -> Vec<(usize, Reading)> {
        let client = match self.client_unless_skipped(cluster).await {
            Ok(client) => client,
            Err(unknown) => return indexes.iter().map(|index| (*index, Err(unknown.clone()))).collect(),
        };
        let reader = &Arc::new(ClusterReader {
            cluster: cluster.clone(),
            client,
            timeout: self.timeout,
            outage: OnceLock::new(),
        });
        let (mut topics, mut groups) = (BTreeMap::new(), Vec::new());
        for &index in indexes {
            let topic = targets[index].topic.clone();
            if let Some(group) = targets[index].group.clone() {
                let reader = Arc::clone(reader);
                groups.push(async move {
                    (index, run_blocking(move || reader.group(&group, &topic)).await.map_err(Unknown::from))
                });
            } else {
                topics.insert(index, topic);
            }
        }
        let groups = stream::iter(groups).buffer_unordered(CONCURRENT_GROUPS).collect::<Vec<_>>();
        let (mut readings, ends) = join(groups, reader.topics(topics.values().cloned().collect())).await;
        readings.extend(topics.into_keys().zip(ends));
        readings
    }

    pub(crate) async fn client_unless_skipped(
        &self,
        cluster: &ClusterName,
    ) -> Result<Arc<dyn ClusterAdmin>, Unknown> {
        let skipped = self.skipped.lock().get(cluster).cloned();
        match skipped {
            Some(reason) => Err(reason),
            None => self.client(cluster).await.map_err(Unknown::from),
        }
    }

    /// Returns the cluster's client, which is reopened when its entry changes.
    async fn client(&self, cluster: &ClusterName) -> Result<Arc<dyn ClusterAdmin>, CommandError> {
        let meta = self.admin.connectable_cluster(cluster).await?;
        let mut clients = self.clients.lock().await;
        if let Some((_, client)) = clients.get(cluster).filter(|(known, _)| *known == meta) {
            return Ok(Arc::clone(client));
        }
        let client = open_cluster(&self.admin, cluster, &meta)?;
        clients.insert(cluster.clone(), (meta, Arc::clone(&client)));
        Ok(client)
    }
}

/// One round of requests to a cluster.
struct ClusterReader {
    cluster: ClusterName,
    client: Arc<dyn ClusterAdmin>,
    timeout: Duration,
    /// Set by the first group that times out, so that the remaining ones do not each wait as long.
    outage: OnceLock<EngineError>,
}

impl ClusterReader {
    async fn topics(&self, topics: Vec<TopicName>) -> Vec<Reading> {
        if topics.is_empty() {
            return Vec::new();
        }
        let (client, names, timeout) = (Arc::clone(&self.client), topics.clone(), self.timeout);
        let results = match run_blocking(move || Ok(client.end_offsets(&names, timeout)))
            .await
            .map_err(Unknown::from)
        {
            Ok(results) => results,
            Err(unknown) => return topics.iter().map(|_| Err(unknown.clone())).collect(),
        };
        let now = Instant::now();
        let readings = topics.iter().zip(results).map(|(topic, ends)| {
            let ends = ends.map_err(|error| self.failure(&format!("topic {topic}"), error))?;
            Ok((now, Offsets::LogEnds(ends)))
        });
        readings.collect()
    }

    /// Reads a group's offsets and member count. Blocks.
    fn group(&self, group: &GroupName, topic: &TopicName) -> Result<(Instant, Offsets), CommandError> {
        let started = Instant::now();
        let offsets = match self.outage.get() {
            Some(error) => Err(error.clone()),
            None => GroupOffsets::fetch(&*self.client, group, topic, self.timeout),
        };
        let offsets = offsets.map_err(|error| {
            // A topic without leaders fails at once, and says nothing about other topics.
            if error.kind == FailureKind::Unreachable && started.elapsed() >= self.timeout / 2 {
                self.outage.get_or_init(|| error.clone());
            }
            self.failure(&format!("group {group}"), error)
        })?;
        let at = Instant::now();
        let members = self.client.members(group, topic, self.timeout).ok().map(|members| members.len());
        Ok((at, Offsets::Group { offsets, members }))
    }

    fn failure(&self, subject: &str, error: EngineError) -> CommandError {
        CommandError::Cluster {
            cluster: self.cluster.clone(),
            what: format!("cannot read the offsets of {subject}"),
            error,
        }
    }
}
