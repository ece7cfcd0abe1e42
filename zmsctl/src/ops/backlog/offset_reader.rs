//! Reads offsets from the clusters, with a bounded number of requests in flight.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, OnceLock, atomic::AtomicUsize},
    time::Duration,
};

use futures_util::{
    future::{join, join_all},
    stream::{self, StreamExt},
};
use tokio::{sync::Mutex, time::Instant};
use zms_sdk_client::{
    ClusterName, GroupName, TopicName,
    engine::{ClusterAdmin, EngineError},
    producer::FailureKind,
};
use zms_sdk_operator::admin::{Admin, ClusterMeta, GroupMeta};

use super::{
    rate::{Offsets, Sample},
    target::Target,
};
use crate::{
    context::run_blocking,
    error::CommandError,
    ops::{
        backlog::{
            lag::{FormerParts, Gaps, Lag, Part, Start, TopicLag},
            offsets::{GroupOffsets, broadcast_notice},
        },
        brokers::endpoint::Endpoint,
        problem::Problem,
    },
};

/// Groups queried at a time on each cluster.
const CONCURRENT_GROUPS: usize = 8;

/// Offsets, with the time at which they were read, and a group's lag there.
type Reading = Result<(Instant, Offsets, Option<Part>), Problem>;

/// A group's progress on all of its topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GroupProgress {
    pub(crate) lag: Lag,
    /// The sum of its committed offsets, which changes whenever the group commits.
    pub(crate) committed_sum: i64,
}

/// The readings of one target.
pub(crate) struct Readings {
    pub(crate) sample: Sample,
    /// The reason why the sample lacks one of the target's clusters.
    pub(crate) failure: Option<Problem>,
    /// It fails if the cluster in the entry cannot be read.
    pub(crate) lag: Result<TopicLag, Problem>,
}

/// Queries topics and groups, with one client for each cluster.
pub(crate) struct OffsetReader {
    admin: Admin,
    timeout: Duration,
    clients: Mutex<HashMap<ClusterName, CachedClient>>,
    /// Clusters that samples leave out, with the reason.
    skipped: parking_lot::Mutex<HashMap<ClusterName, Problem>>,
    gaps: Arc<Gaps>,
}

/// A client, with the entry that it was opened for.
type CachedClient = (ClusterMeta, Arc<dyn ClusterAdmin>);

impl OffsetReader {
    /// `timeout` applies to each request.
    pub(crate) fn new(admin: Admin, timeout: Duration) -> Self {
        Self {
            admin,
            timeout,
            clients: Mutex::default(),
            skipped: parking_lot::Mutex::default(),
            gaps: Arc::default(),
        }
    }

    /// Leaves these clusters out of samples, so that one that is known to be down does not delay the others.
    pub(crate) fn skip(&self, clusters: HashMap<ClusterName, Problem>) {
        *self.skipped.lock() = clusters;
    }

    /// Reads a group's lag on each of its topics, on `cluster` or else on all clusters.
    pub(crate) async fn group_lags(
        &self,
        (name, group): (&GroupName, &GroupMeta),
        cluster: Option<&ClusterName>,
    ) -> Result<Vec<TopicLag>, CommandError> {
        let mut targets = Target::group(&self.admin, name.clone(), group.clone()).await;
        if let Some(cluster) = cluster {
            targets = targets.into_iter().map(|target| target.only_on(cluster)).collect();
        }
        Ok(self.lags(&targets).await.into_iter().collect::<Result<_, _>>()?)
    }

    /// Returns the former clusters that a group reads before the one in its entry for one topic.
    pub(crate) async fn unfinished_clusters(
        &self,
        (name, group): (&GroupName, &GroupMeta),
    ) -> Result<BTreeSet<ClusterName>, Problem> {
        let mut clusters = BTreeSet::new();
        let mut targets = Target::group(&self.admin, name.clone(), group.clone()).await;
        targets.retain(|target| target.scope.history.is_some() || target.scope.failure.is_some());
        for (target, lag) in targets.iter().zip(self.lags(&targets).await) {
            let lag = lag?;
            if let Some(failure) = lag.failures.into_iter().next() {
                return Err(failure);
            }
            let former = lag.parts.into_iter().map(|part| part.cluster);
            clusters.extend(former.filter(|cluster| !target.scope.starts.contains_key(cluster)));
        }
        Ok(clusters)
    }

    /// Adds up the result of [`group_lags`](Self::group_lags).
    pub(crate) async fn progress(
        &self,
        name: &GroupName,
        cluster: Option<&ClusterName>,
    ) -> Result<GroupProgress, CommandError> {
        let group = self.admin.group(name).await?;
        if group.broadcast {
            return Err(CommandError::Refused(broadcast_notice(name)));
        }
        let lags = self.group_lags((name, &group), cluster).await?;
        Ok(GroupProgress {
            lag: lags.iter().fold(Lag::default(), |sum, lag| sum + lag.total()),
            committed_sum: lags.iter().map(TopicLag::committed_sum).sum(),
        })
    }

    /// Returns the lag of each target, which must be a group's.
    pub(crate) async fn lags(&self, targets: &[Target]) -> Vec<Result<TopicLag, Problem>> {
        self.sample(targets).await.into_iter().map(|readings| readings.lag).collect()
    }

    /// Returns the partition count of each target, which must be a topic's, on the cluster in its entry.
    pub(crate) async fn partition_counts(&self, targets: &[Target]) -> Vec<Result<usize, Problem>> {
        let counts =
            targets.iter().zip(self.sample(targets).await).map(|(target, readings)| {
                match readings.sample.clusters.get(&target.cluster) {
                    Some(Offsets::LogEnds(ends)) => Ok(ends.len()),
                    _ => Err(readings
                        .failure
                        .unwrap_or_else(|| CommandError::Other("no response".to_owned()).into())),
                }
            });
        counts.collect()
    }

    /// Reads each target, and returns the results in their order.
    pub(crate) async fn sample(&self, targets: &[Target]) -> Vec<Readings> {
        self.gaps.expire();
        let mut by_cluster = BTreeMap::<_, Vec<_>>::new();
        let mut all = Vec::new();
        for (index, target) in targets.iter().enumerate() {
            for cluster in target.clusters.iter().chain(target.scope.starts.keys()).collect::<BTreeSet<_>>() {
                by_cluster.entry(cluster).or_default().push(index);
            }
            all.push(Readings {
                sample: Sample { at: Instant::now(), topic: target.topic.clone(), clusters: BTreeMap::new() },
                failure: None,
                lag: Ok(TopicLag {
                    parts: Vec::new(),
                    failures: Vec::from_iter(target.scope.failure.clone()),
                }),
            });
        }
        let readings =
            join_all(by_cluster.iter().map(|(cluster, indexes)| self.read(cluster, targets, indexes))).await;
        for (cluster, readings) in by_cluster.into_keys().zip(readings) {
            for (index, reading) in readings {
                all[index].add(&targets[index], cluster, reading);
            }
        }
        self.add_former_clusters(targets, &mut all).await;
        all
    }

    /// Goes back through each group's former clusters for as long as the group may have records there.
    async fn add_former_clusters(&self, targets: &[Target], all: &mut [Readings]) {
        let mut open: BTreeMap<_, _> =
            (0..targets.len()).map(|index| (index, FormerParts::default())).collect();
        while !open.is_empty() {
            let mut by_cluster = BTreeMap::<_, Vec<_>>::new();
            open.retain(|&index, former| {
                let lag = all[index].lag.as_mut().ok().filter(|lag| lag.failures.is_empty());
                let needed = lag.zip(targets[index].scope.history.as_ref());
                let needed = needed.and_then(|(lag, history)| former.add_to(lag, history));
                needed.map(|cluster| by_cluster.entry(cluster).or_default().push(index)).is_some()
            });
            let reads = by_cluster.iter().map(|(cluster, indexes)| self.read(cluster, targets, indexes));
            for (index, reading) in join_all(reads).await.into_iter().flatten() {
                match (reading, &mut all[index].lag) {
                    (Ok((_, _, part)), _) => open.entry(index).or_default().0.extend(part),
                    (Err(unknown), Ok(lag)) => lag.failures.push(unknown),
                    (Err(_), Err(_)) => {}
                }
            }
        }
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
            gaps: Arc::clone(&self.gaps),
            reads: AtomicUsize::new(0),
        });
        let (mut topics, mut groups) = (BTreeMap::new(), Vec::new());
        for &index in indexes {
            let topic = targets[index].topic.clone();
            if let Some(group) = targets[index].group.clone() {
                let reader = Arc::clone(reader);
                let scope = &targets[index].scope;
                let is_former = scope.history.as_ref().is_some_and(|history| history.includes(cluster));
                let start = scope.starts.get(cluster).cloned().or_else(|| is_former.then(Start::default));
                groups.push(async move {
                    (
                        index,
                        run_blocking(move || reader.group(&group, &topic, start))
                            .await
                            .map_err(Problem::from),
                    )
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
    ) -> Result<Arc<dyn ClusterAdmin>, Problem> {
        let skipped = self.skipped.lock().get(cluster).cloned();
        match skipped {
            Some(reason) => Err(reason),
            None => self.client(cluster).await.map_err(Problem::from),
        }
    }

    /// Returns the cluster's client, which is reopened when its entry changes.
    async fn client(&self, cluster: &ClusterName) -> Result<Arc<dyn ClusterAdmin>, CommandError> {
        let meta = self.admin.connectable_cluster(cluster).await?;
        let mut clients = self.clients.lock().await;
        if let Some((_, client)) = clients.get(cluster).filter(|(known, _)| *known == meta) {
            return Ok(Arc::clone(client));
        }
        let client = Endpoint::of(&self.admin, cluster, &meta)?.admin()?;
        clients.insert(cluster.clone(), (meta, Arc::clone(&client)));
        Ok(client)
    }
}

impl Readings {
    fn add(&mut self, target: &Target, cluster: &ClusterName, reading: Reading) {
        let is_sampled = target.clusters.contains(cluster);
        match reading {
            Ok((at, offsets, part)) => {
                if is_sampled {
                    self.sample.at = self.sample.at.max(at);
                    self.sample.clusters.insert(cluster.clone(), offsets);
                }
                if let Ok(lag) = &mut self.lag {
                    lag.parts.extend(part.filter(|_| target.scope.starts.contains_key(cluster)));
                    // Scripts take the first rows for those of the group's own cluster.
                    lag.parts.sort_by_key(|part| part.cluster != target.cluster);
                }
            }
            Err(unknown) => {
                if is_sampled {
                    self.failure = Some(unknown.clone());
                }
                match &mut self.lag {
                    lag if *cluster == target.cluster => *lag = Err(unknown),
                    Ok(lag) if target.scope.starts.contains_key(cluster) => lag.failures.push(unknown),
                    _ => {}
                }
            }
        }
    }
}

/// One round of requests to a cluster.
struct ClusterReader {
    cluster: ClusterName,
    client: Arc<dyn ClusterAdmin>,
    timeout: Duration,
    /// Set by the first group that times out, so that the remaining ones do not each wait as long.
    outage: OnceLock<EngineError>,
    gaps: Arc<Gaps>,
    /// The number of reads for gaps.
    reads: AtomicUsize,
}

impl ClusterReader {
    async fn topics(&self, topics: Vec<TopicName>) -> Vec<Reading> {
        if topics.is_empty() {
            return Vec::new();
        }
        let (client, names, timeout) = (Arc::clone(&self.client), topics.clone(), self.timeout);
        let results = match run_blocking(move || Ok(client.end_offsets(&names, timeout)))
            .await
            .map_err(Problem::from)
        {
            Ok(results) => results,
            Err(unknown) => return topics.iter().map(|_| Err(unknown.clone())).collect(),
        };
        let now = Instant::now();
        let readings = topics.iter().zip(results).map(|(topic, ends)| {
            let ends = ends.map_err(|error| self.failure(&format!("topic {topic}"), error))?;
            Ok((now, Offsets::LogEnds(ends), None))
        });
        readings.collect()
    }

    /// Reads a group's offsets and members, and its lag if it has a `start` here. Blocks.
    fn group(
        &self,
        group: &GroupName,
        topic: &TopicName,
        start: Option<Start>,
    ) -> Result<(Instant, Offsets, Option<Part>), CommandError> {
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
            self.failure(&format!("group {group} on topic {topic}"), error)
        })?;
        let at = Instant::now();
        let members = self.client.members(group, topic, self.timeout).map_err(|error| error.to_string());
        let count = members.as_ref().ok().map(Vec::len);
        let part = start.map(|start| {
            let mut part = Part::new((self.cluster.clone(), topic.clone()), start, offsets.clone(), members);
            self.gaps.examine(&*self.client, &mut part, &self.reads, self.timeout);
            part
        });
        Ok((at, Offsets::Group { offsets, members: count }, part))
    }

    fn failure(&self, subject: &str, error: EngineError) -> CommandError {
        CommandError::Cluster {
            cluster: self.cluster.clone(),
            what: format!("cannot read the offsets of {subject}"),
            error,
        }
    }
}
