//! Samples all topics and groups of the registry.

use std::collections::BTreeMap;

use futures_util::stream::{self, StreamExt};
use zms_sdk_client::{GroupName, TopicName};

use crate::{
    error::CommandError,
    ops::{
        backlog::target::{Kind, Target},
        monitoring::traffic::{Observation, Sampler},
        problem::Problem,
    },
};

/// Registry requests in flight at a time.
const PIPELINED: usize = 64;

#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) observations: BTreeMap<(Kind, String), Observation>,
    /// The topics of each group.
    pub(crate) group_topics: BTreeMap<String, Vec<String>>,
    /// The error of the last refresh.
    pub(crate) error: Option<String>,
}

impl Snapshot {
    /// Observes the readable entries whose names contain `filter`.
    pub(crate) async fn collect(sampler: &mut Sampler, filter: &str) -> Result<Self, CommandError> {
        let admin = sampler.admin();
        let (topics, groups) = (admin.topics().await?, admin.groups().await?);
        let group_topics = groups.iter().filter_map(|entry| {
            let topics = entry.meta.as_ref().ok()?.as_ref()?.topic_names();
            Some((entry.name.clone(), topics.iter().map(ToString::to_string).collect()))
        });
        let group_topics = group_topics.collect();
        let groups: Vec<_> = groups
            .into_iter()
            .filter(|entry| entry.name.contains(filter))
            .filter_map(|entry| {
                Some(Target::group(&admin, GroupName::new(&entry.name).ok()?, entry.meta.ok()??))
            })
            .collect();
        let mut targets: Vec<_> = stream::iter(groups).buffered(PIPELINED).concat().await;
        targets.extend(
            topics.into_iter().filter(|entry| entry.name.contains(filter)).filter_map(|entry| {
                Some(Target::topic(TopicName::new(&entry.name).ok()?, entry.meta.ok()??))
            }),
        );
        Ok(Self { observations: sampler.observe(&targets).await, group_topics, error: None })
    }

    /// Observes again. Without the registry, only the names and their clusters are kept.
    pub(crate) async fn refresh(&mut self, sampler: &mut Sampler, filter: &str) {
        match Self::collect(sampler, filter).await {
            Ok(snapshot) => *self = snapshot,
            Err(error) => {
                self.error = Some(format!("lag is unavailable: {error}"));
                let unknown = Observation::unknown(Problem::from(error));
                for observation in self.observations.values_mut() {
                    *observation = Observation { cluster: observation.cluster.take(), ..unknown.clone() };
                }
            }
        }
    }
}
