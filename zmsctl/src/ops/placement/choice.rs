//! Chooses the cluster for a new topic or for a standby.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::{Value, json};
use zms_core::{
    migration::Owner,
    placement::{Assignment, Obstacle, Unit, Usage},
};
use zms_sdk_client::{ClusterName, TopicName, engine::NewTopic};
use zms_sdk_operator::admin::Admin;

use super::{PoolLoad, measurement::Measurement, percent, settings_of};
use crate::{
    context::Context,
    error::CommandError,
    ops::{
        inventory::{Inventory, TopicCopy},
        problem::Problem,
    },
    text::sanitize,
};

/// Why some members of a pool cannot take a topic, by their index.
type Unsuited = BTreeMap<usize, String>;

/// The verdict on each cluster of a pool.
#[derive(Debug, Clone)]
pub(crate) struct Choice {
    pub(crate) pool: String,
    chosen: Option<ClusterName>,
    candidates: Vec<Candidate>,
}

#[derive(Debug, Clone)]
struct Candidate {
    cluster: ClusterName,
    /// The load with the topic, or the reason why the cluster cannot take it.
    load: Result<f64, String>,
}

impl PoolLoad {
    /// Returns a cluster that has a topic of this name, and so must not be overlooked.
    pub(crate) fn holder_of(&self, topic: &TopicName) -> Option<&ClusterName> {
        let mut measured =
            self.members.iter().filter_map(|it| Some((&it.name, it.measurement.as_ref().ok()?)));
        measured.find(|(_, it)| it.footprint.topics.contains_key(topic.as_str())).map(|(name, _)| name)
    }

    /// Returns what a new topic will use. Its traffic is not known yet.
    pub(crate) fn demand_of(&self, topic: &NewTopic) -> Unit {
        let requested = topic.replication.map(|factor| u64::from(factor.unsigned_abs()));
        let usual =
            self.members.iter().filter_map(|it| Some(it.measurement.as_ref().ok()?.usual_replication()));
        let replicas = u64::from(topic.partitions.unsigned_abs()) * requested.or(usual.max()).unwrap_or(1);
        Unit {
            usage: Usage { replicas, ..Usage::default() },
            replication: requested.unwrap_or(1),
            ..Unit::default()
        }
    }

    /// Returns what the standbys of registered topics would use after a failover.
    pub(crate) fn demand_of_standbys(&self, topics: &[TopicName]) -> Unit {
        let mut demand = Unit::default();
        let units = self.units.iter().zip(&self.model.units);
        for (_, unit) in units.filter(|(unit, _)| unit.topics.iter().any(|topic| topics.contains(topic))) {
            demand.usage = demand.usage + unit.usage;
            demand.replication = demand.replication.max(unit.replication);
            demand.excluded.push(unit.cluster);
        }
        demand
    }

    /// Chooses the cluster that would have the lowest load with a new topic, of those whose brokers accept
    /// it.
    pub(crate) async fn choose_for(&mut self, topic: &NewTopic, demand: &Unit) -> Choice {
        let mut unsuited = Unsuited::new();
        while let Some(best) = Assignment::new(&self.model).best_cluster(&without(demand, &unsuited)) {
            let Ok(measurement) = &self.members[best].measurement else { break };
            let Ok(Some(rejection)) = measurement.brokers.validate(topic).await else {
                return self.choose(demand, &unsuited);
            };
            unsuited.insert(best, format!("its brokers reject the topic: {rejection}"));
        }
        // If all reject it, the request is at fault, and its creation reports that.
        self.choose(demand, &Unsuited::new())
    }

    /// Chooses one standby for registered topics, of the clusters on which no other team has one of their
    /// names.
    pub(crate) async fn choose_for_standbys(
        &mut self,
        context: &Context,
        topics: &[TopicName],
        demand: &Unit,
    ) -> Result<Choice, Problem> {
        let inventory = Inventory::new(context).await?;
        let mut unsuited = Unsuited::new();
        for (index, member) in
            self.members.iter().enumerate().filter(|(index, _)| !demand.excluded.contains(index))
        {
            let Ok(Measurement { brokers, footprint, .. }) = &member.measurement else { continue };
            for name in topics.iter().filter(|name| footprint.topics.contains_key(name.as_str())) {
                let cluster = inventory.cluster_at(Arc::clone(brokers));
                if let Some(copy) = TopicCopy::read(&inventory.topic(name).await?, &cluster).await?
                    && inventory.owner(&copy).await? == Owner::Other
                {
                    unsuited.insert(index, format!("nothing shows that its topic {name} is ours"));
                }
            }
        }
        Ok(self.choose(demand, &unsuited))
    }

    /// Chooses the cluster that would have the lowest load with `demand`. Later choices count it there.
    fn choose(&mut self, demand: &Unit, unsuited: &Unsuited) -> Choice {
        let demand = &without(demand, unsuited);
        let assignment = Assignment::new(&self.model);
        let candidates = self.members.iter().enumerate().map(|(index, member)| {
            let load = assignment.load_with(demand, index).map_err(|obstacle| match obstacle {
                Obstacle::Closed => member.closure().unwrap_or_default(),
                Obstacle::Excluded => {
                    unsuited.get(&index).map_or("the topic is on it", String::as_str).to_owned()
                }
                obstacle => obstacle.to_string(),
            });
            Candidate { cluster: member.name.clone(), load }
        });
        let (candidates, best) = (candidates.collect(), assignment.best_cluster(demand));
        if let Some(best) = best {
            let cluster = &mut self.model.clusters[best];
            cluster.fixed = cluster.fixed + demand.usage;
        }
        Choice {
            pool: self.name.clone(),
            chosen: best.map(|best| self.members[best].name.clone()),
            candidates,
        }
    }
}

/// Chooses one standby for registered topics, from the pool of their clusters.
pub(crate) async fn choose_standby(
    context: &Context,
    admin: &Admin,
    topics: &[TopicName],
) -> Result<Choice, CommandError> {
    let mut pools = Vec::new();
    for topic in topics {
        let cluster = admin.topic(topic).await?.cluster;
        pools.push(settings_of(&admin.cluster(&cluster).await?)?.pool.ok_or_else(|| {
            CommandError::Refused(format!(
                "topic {topic} is on cluster {cluster}, which is in no pool; name its standby"
            ))
        })?);
    }
    pools.dedup();
    let [pool] = &pools[..] else {
        return Err(CommandError::Refused(
            "the topics are in different pools; use one command for each".to_owned(),
        ));
    };
    let mut load = PoolLoad::read(context, admin, pool, None).await?;
    let demand = load.demand_of_standbys(topics);
    // The size of a topic is known only from its own cluster.
    if let Some(problem) = demand.excluded.iter().find_map(|home| load.members[*home].problem()) {
        return Err(problem.clone().into());
    }
    Ok(load.choose_for_standbys(context, topics, &demand).await?)
}

fn without(demand: &Unit, unsuited: &Unsuited) -> Unit {
    let mut demand = demand.clone();
    demand.excluded.extend(unsuited.keys());
    demand
}

impl Choice {
    /// Fails with the reason of each cluster if none was chosen.
    pub(crate) fn cluster(&self) -> Result<&ClusterName, CommandError> {
        self.chosen.as_ref().ok_or_else(|| {
            CommandError::Refused(format!(
                "no cluster of pool {} can take the topic: {}",
                self.pool,
                self.lines().join("; ")
            ))
        })
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        self.candidates.iter().map(|it| sanitize(&format!("{}: {}", it.cluster, self.reason(it)))).collect()
    }

    pub(crate) fn value(&self) -> Value {
        let value = |candidate: &Candidate| {
            json!({
                "cluster": candidate.cluster.as_str(),
                "chosen": self.is_chosen(candidate),
                "load": candidate.load.as_ref().ok().copied().map(percent),
                "reason": self.reason(candidate),
            })
        };
        self.candidates.iter().map(value).collect()
    }

    fn is_chosen(&self, candidate: &Candidate) -> bool {
        self.chosen.as_ref() == Some(&candidate.cluster)
    }

    fn reason(&self, candidate: &Candidate) -> String {
        match &candidate.load {
            Ok(load) if self.is_chosen(candidate) => {
                format!("chosen, with the lowest load afterwards, {}%", percent(*load))
            }
            Ok(load) => format!("its load would be {}%", percent(*load)),
            Err(reason) => format!("excluded: {reason}"),
        }
    }
}
