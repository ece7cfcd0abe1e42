//! Observes topics and groups without their clients' statistics: instances, lag and the rate of their offsets.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use zms_core::metadata::path;
use zms_sdk_client::{ClusterName, TopicName, registry::port::SharedRegistry};
use zms_sdk_operator::admin::{Admin, AdminError, LiveClient};

use crate::{
    error::CommandError,
    ops::{
        backlog::{
            lag::Lag,
            offset_reader::{OffsetReader, Readings},
            rate::{OffsetRate, Offsets, RateMeter, Sample},
            target::{Kind, Target},
        },
        problem::Problem,
    },
};

/// Registry requests in flight at a time.
const PIPELINED: usize = 64;

/// A topic or group as the registry and the brokers show it.
#[derive(Debug, Clone)]
pub(crate) struct Observation {
    pub(crate) cluster: Option<ClusterName>,
    pub(crate) instances: Option<usize>,
    /// The instances that consume without committing to the group.
    pub(crate) broadcasters: usize,
    /// A broadcast group has no lag.
    pub(crate) is_broadcast: bool,
    pub(crate) lag: Option<Lag>,
    pub(crate) rate: Result<OffsetRate, Problem>,
}

impl Observation {
    pub(crate) fn unknown(reason: Problem) -> Self {
        Self {
            cluster: None,
            instances: None,
            broadcasters: 0,
            is_broadcast: false,
            lag: None,
            rate: Err(reason),
        }
    }

    /// Combines two topics of one group. Each of its instances consumes both.
    fn combine(self, other: Self) -> Self {
        use OffsetRate::{Pending, PerSecond};
        let rate = match (self.rate, other.rate) {
            (Err(unknown), _) | (_, Err(unknown)) => Err(unknown),
            (Ok(PerSecond(one)), Ok(PerSecond(other))) => Ok(PerSecond(one + other)),
            (Ok(Pending(one)), Ok(Pending(other))) => Ok(Pending(one.max(other))),
            (Ok(Pending(due)), _) | (_, Ok(Pending(due))) => Ok(Pending(due)),
        };
        Self {
            cluster: self.cluster,
            instances: self.instances.zip(other.instances).map(|(one, other)| one.max(other)),
            broadcasters: self.broadcasters.max(other.broadcasters),
            is_broadcast: self.is_broadcast,
            lag: self.lag.zip(other.lag).map(|(one, other)| one + other),
            rate,
        }
    }
}

pub(crate) struct Sampler {
    registry: SharedRegistry,
    brokers: Arc<OffsetReader>,
    window: Option<Duration>,
    meters: BTreeMap<((Kind, String), TopicName), RateMeter>,
}

impl Sampler {
    pub(crate) fn new(
        registry: SharedRegistry,
        brokers: Arc<OffsetReader>,
        window: Option<Duration>,
    ) -> Self {
        Self { registry, brokers, window, meters: BTreeMap::new() }
    }

    pub(crate) fn admin(&self) -> Admin {
        Admin::new(Arc::clone(&self.registry))
    }

    /// Samples `targets`, and forgets the earlier samples of all others.
    pub(crate) async fn observe(&mut self, targets: &[Target]) -> BTreeMap<(Kind, String), Observation> {
        let mut samples = self.brokers.sample(targets).await.into_iter();
        let mut meters = std::mem::take(&mut self.meters);
        let mut observations = BTreeMap::new();
        for targets in targets.chunks(PIPELINED) {
            let samples: Vec<_> = samples.by_ref().take(targets.len()).collect();
            let counts = targets.iter().zip(&samples).map(|(target, it)| self.count(target, &it.sample));
            let counts = join_all(counts).await;
            for ((target, readings), count) in targets.iter().zip(samples).zip(counts) {
                let Readings { sample, failure, lag } = readings;
                let lag =
                    lag.ok().filter(|_| target.group.is_some() && !target.is_broadcast).map(|it| it.total());
                let key = (target.key(), target.topic.clone());
                let mut meter = meters.remove(&key).unwrap_or_default();
                let rate = if let Some(failure) = failure.or(count.as_ref().err().cloned()) {
                    meter.interrupt();
                    Err(failure)
                } else {
                    rate(&mut meter, target, sample, self.window)
                };
                self.meters.insert(key, meter);
                let observation = Observation {
                    cluster: Some(target.cluster.clone()),
                    instances: count.as_ref().ok().map(|count| count.instances),
                    broadcasters: count.map_or(0, |count| count.broadcasters),
                    is_broadcast: target.is_broadcast,
                    lag,
                    rate,
                };
                let observation = match observations.remove(&target.key()) {
                    Some(other_topics) => Observation::combine(other_topics, observation),
                    None => observation,
                };
                observations.insert(target.key(), observation);
            }
        }
        observations
    }

    /// Prefers the brokers' members to registrations: a plain consumer has none, and a dead Java consumer keeps its own.
    async fn count(&self, target: &Target, sample: &Sample) -> Result<Count, Problem> {
        let members = members(target, sample);
        let Some(group) = &target.group else {
            let nodes = self.registry.children(&path::topic(&target.topic)).await.map_err(AdminError::from);
            let nodes = nodes.map_err(CommandError::from)?.unwrap_or_default();
            return Ok(Count { instances: nodes.len(), broadcasters: 0 });
        };
        let mut clients = self.admin().members(group).await.map_err(CommandError::from)?;
        clients.retain(|client| client.is_for_topic(&target.topic));
        // Java consumers, which register without data, join even a broadcast group.
        let broadcasts = |client: &&LiveClient| {
            client.data.as_ref().is_some_and(|data| target.is_broadcast || data["broadcast"] == true)
        };
        let broadcasters = clients.iter().filter(broadcasts).count();
        Ok(Count { instances: members.map_or(clients.len(), |members| members + broadcasters), broadcasters })
    }
}

struct Count {
    instances: usize,
    broadcasters: usize,
}

fn members(target: &Target, sample: &Sample) -> Option<usize> {
    target.clusters.iter().try_fold(0, |total: usize, cluster| {
        let Offsets::Group { members: Some(members), .. } = sample.clusters.get(cluster)? else {
            return None;
        };
        Some(if target.is_draining { total.max(*members) } else { total + members })
    })
}

/// Members that have never committed may store their offsets elsewhere, so their rate is unknown rather than zero.
fn rate(
    meter: &mut RateMeter,
    target: &Target,
    sample: Sample,
    window: Option<Duration>,
) -> Result<OffsetRate, Problem> {
    let lacks_commits = sample.clusters.values().all(|offsets| {
        matches!(offsets, Offsets::Group { offsets, members: Some(1..) } if offsets.committed.is_empty() && offsets.logs.iter().any(|log| log.low < log.high))
    });
    match (meter.record(sample, window), &target.group) {
        (OffsetRate::PerSecond(_), Some(group)) if lacks_commits => Err(CommandError::Unavailable(format!(
            "the members of group {group} have not committed any offset"
        ))
        .into()),
        (rate, _) => Ok(rate),
    }
}
