//! Lists the registry's topics and groups, and observes them repeatedly.

use std::collections::BTreeMap;

use futures_util::stream::{self, StreamExt};
use zms_sdk::{GroupName, TopicName};

use crate::{
    error::CommandError,
    metrics::{Kind, Observation, Sampler, Target, Unknown},
};

/// Registry requests in flight at a time.
const PIPELINED: usize = 64;

#[derive(Debug, Clone, Default)]
pub(super) struct Estate {
    pub(super) observations: BTreeMap<(Kind, String), Observation>,
    /// Why nothing newer is known.
    pub(super) trouble: Option<String>,
}

impl Estate {
    /// Observes the readable entries whose names contain `filter`.
    pub(super) async fn look(sampler: &mut Sampler, filter: &str) -> Result<Self, CommandError> {
        let admin = sampler.admin();
        let (topics, groups) = (admin.topics().await?, admin.groups().await?);
        let groups: Vec<_> = groups
            .into_iter()
            .filter(|entry| entry.name.contains(filter))
            .filter_map(|entry| {
                Some(Target::group(&admin, GroupName::new(&entry.name).ok()?, entry.meta.ok()??))
            })
            .collect();
        let mut targets: Vec<_> = stream::iter(groups).buffered(PIPELINED).collect().await;
        targets.extend(
            topics.into_iter().filter(|entry| entry.name.contains(filter)).filter_map(|entry| {
                Some(Target::topic(TopicName::new(&entry.name).ok()?, entry.meta.ok()??))
            }),
        );
        Ok(Self { observations: sampler.observe(&targets).await, trouble: None })
    }

    /// Observes again. Without the registry, only the names and their clusters are kept.
    pub(super) async fn look_again(&mut self, sampler: &mut Sampler, filter: &str) {
        match Self::look(sampler, filter).await {
            Ok(seen) => *self = seen,
            Err(error) => {
                self.trouble = Some(format!("lag is not known: {error}"));
                let unknown = Observation::unknown(Unknown::from(error));
                for observation in self.observations.values_mut() {
                    *observation = Observation { cluster: observation.cluster.take(), ..unknown.clone() };
                }
            }
        }
    }
}
