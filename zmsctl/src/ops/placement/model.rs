//! Combines the registry and the measurements into the planner's model.

use std::collections::{BTreeMap, BTreeSet};

use zms_core::{
    migration::{PastOutcome, Record},
    placement::{Pool, Unit, Usage},
};
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::admin::TopicMeta;

use super::{
    Member, PoolLoad, UnitTopics,
    families::{dependencies, families},
};
use crate::ops::{
    backlog::stranded::clusters_of,
    registry::{group_links::LinkedGroup, snapshot::Snapshot},
};

/// The registry's records of one topic.
struct Topic<'a> {
    name: TopicName,
    entry: &'a TopicMeta,
    record: Option<&'a Record>,
    /// The cluster that it is on once its migration has ended.
    home: &'a ClusterName,
    standbys: Vec<ClusterName>,
    groups: u64,
}

pub(super) fn build(
    pool: &str,
    members: Vec<Member>,
    snapshot: &Snapshot,
    groups: &[LinkedGroup],
    of_plain_groups: Vec<Vec<TopicName>>,
) -> PoolLoad {
    let mut load = PoolLoad {
        name: pool.to_owned(),
        model: Pool { clusters: members.iter().map(Member::limits).collect(), units: Vec::new() },
        members,
        units: Vec::new(),
        running: BTreeMap::new(),
        former_copies: BTreeSet::new(),
    };
    let topics = registered_topics(snapshot);
    let consumed = snapshot.groups.readable().map(|(_, group)| group.topic_names()).chain(of_plain_groups);
    for family in families(topics.values().map(|topic| &topic.name), consumed, &dependencies(groups)) {
        let find = |names: &[TopicName]| names.iter().filter_map(|name| topics.get(name.as_str())).collect();
        load.add_family(find(&family.linked), find(&family.failure_topics), snapshot);
    }
    for index in 0..load.members.len() {
        load.add_other_topics(index, &topics, snapshot);
    }
    load
}

fn registered_topics(snapshot: &Snapshot) -> BTreeMap<&str, Topic<'_>> {
    let mut topics = BTreeMap::new();
    for (key, entry) in snapshot.topics.readable() {
        let Ok(name) = key.parse() else { continue };
        let record = snapshot.record(key);
        let running = record.filter(|record| record.is_running());
        let home = running.and_then(|record| record.kept().or(record.to.as_ref())).unwrap_or(&entry.cluster);
        let standbys = entry.standby.clone().into_iter().chain(snapshot.standby_of(key, entry)).collect();
        topics.insert(key, Topic { name, entry, record, home, standbys, groups: 0 });
    }
    for name in snapshot.groups.readable().flat_map(|(_, group)| group.topic_names()) {
        if let Some(topic) = topics.get_mut(name.as_str()) {
            topic.groups += 1;
        }
    }
    topics
}

impl PoolLoad {
    /// A retry or dead-letter topic on another cluster is a unit of its own, so that it does not restrict the
    /// `linked` topics. If it moves, it joins them where it can.
    fn add_family<'a>(
        &mut self,
        mut linked: Vec<&'a Topic<'a>>,
        failure_topics: Vec<&'a Topic<'a>>,
        snapshot: &Snapshot,
    ) {
        let homes: BTreeSet<_> = linked.iter().map(|topic| topic.home).collect();
        let (beside, apart): (Vec<_>, Vec<_>) =
            failure_topics.into_iter().partition(|it| homes.contains(it.home));
        linked.extend(beside);
        self.add_units(&linked, snapshot);
        let homes: Vec<_> = homes.into_iter().filter_map(|home| self.index_of(home)).collect();
        for topic in apart {
            let index = self.model.units.len();
            self.add_units(&[topic], snapshot);
            if let Some(unit) = self.model.units.get_mut(index)
                && homes.iter().any(|home| !unit.excluded.contains(home))
            {
                unit.excluded.extend((0..self.members.len()).filter(|cluster| !homes.contains(cluster)));
            }
        }
    }

    /// Adds one unit for each cluster that has some of the `linked` topics. Usually one cluster has them all.
    fn add_units(&mut self, linked: &[&Topic<'_>], snapshot: &Snapshot) {
        let homes: BTreeSet<_> = linked.iter().map(|topic| topic.home).collect();
        for home in &homes {
            let Some(cluster) = self.index_of(home) else { continue };
            let mut unit = Unit { cluster, ..Unit::default() };
            let mut names = UnitTopics { topics: Vec::new(), migrated_at_ms: None };
            for topic in linked.iter().filter(|topic| topic.home == *home) {
                let (usage, replication) = self.usage_of(topic, snapshot);
                unit.usage = unit.usage + usage;
                unit.replication = unit.replication.max(replication);
                unit.is_pinned |= topic.record.is_some_and(Record::is_running);
                unit.excluded.extend(topic.standbys.iter().filter_map(|standby| self.index_of(standby)));
                let moved = topic
                    .record
                    .iter()
                    .flat_map(|it| &it.topic.past)
                    .filter(|it| it.outcome == PastOutcome::Moved);
                names.migrated_at_ms = moved.map(|past| past.ended_at_ms).max().max(names.migrated_at_ms);
                names.topics.push(topic.name.clone());
            }
            // Topics that are apart from the others of their group can only join those.
            if homes.len() > 1 {
                let others = (0..self.members.len()).filter(|at| !homes.contains(&self.members[*at].name));
                unit.excluded.extend(others);
            }
            self.model.units.push(unit);
            self.units.push(names);
        }
        for topic in linked {
            let running = topic
                .record
                .filter(|it| it.is_running() && !it.mode.is_grow() && it.failed_over_to().is_none());
            let route = running.and_then(|record| record.from.clone().zip(record.to.clone()));
            if let Some((from, to)) =
                route.filter(|(from, to)| to == topic.home && self.index_of(from).is_some())
            {
                self.running.insert(topic.name.clone(), (from, to));
            }
        }
    }

    /// Returns a topic's usage and replication factor. After a migration its source still has the traffic of
    /// the last day, and a history copy may have it too, so each period counts the highest of the copies.
    fn usage_of(&self, topic: &Topic<'_>, snapshot: &Snapshot) -> (Usage, u64) {
        let (mut usage, mut replication) = (Usage::default(), 0);
        for member in
            self.members.iter().filter(|it| it.name == *topic.home || topic.has_left(&it.name, snapshot))
        {
            let measurement = member.measurement.as_ref().ok();
            let Some((copy, factor)) = measurement.and_then(|it| it.usage(topic.name.as_str(), topic.groups))
            else {
                continue;
            };
            if member.name == *topic.home || replication == 0 {
                (usage.replicas, replication) = (copy.replicas, factor);
            }
            usage.traffic = std::array::from_fn(|window| usage.traffic[window].max(copy.traffic[window]));
        }
        (usage, replication)
    }

    /// Accounts for the topics of a cluster that are in no unit.
    fn add_other_topics(&mut self, index: usize, topics: &BTreeMap<&str, Topic<'_>>, snapshot: &Snapshot) {
        let (Member { name: cluster, measurement, .. }, limits) =
            (&self.members[index], &mut self.model.clusters[index]);
        let Ok(measurement) = measurement else { return };
        for name in measurement.footprint.topics.keys() {
            let topic = topics.get(name.as_str());
            // The groups of an unregistered topic are unknown, so it counts as having one.
            let Some((usage, _)) = measurement.usage(name, topic.map_or(1, |topic| topic.groups)) else {
                continue;
            };
            match topic {
                Some(topic) if topic.home == cluster => {}
                Some(topic) if topic.has_left(cluster, snapshot) && topic.standbys.contains(cluster) => {
                    limits.fixed.replicas += usage.replicas;
                }
                Some(topic) if topic.has_left(cluster, snapshot) => {
                    limits.former_replicas += usage.replicas;
                    if !topic.record.is_some_and(Record::is_running) {
                        self.former_copies.insert((cluster.clone(), topic.name.clone()));
                    }
                }
                _ => limits.fixed = limits.fixed + usage,
            }
        }
    }
}

impl Topic<'_> {
    /// Returns whether a migration has taken the topic from `cluster`, or is doing so.
    fn has_left(&self, cluster: &ClusterName, snapshot: &Snapshot) -> bool {
        match self.record.filter(|record| record.is_running()) {
            _ if cluster == self.home => false,
            Some(record) if record.from.iter().chain(&record.to).any(|it| it == cluster) => true,
            _ => {
                !clusters_of(&self.entry.cluster, self.entry.gate.as_ref()).contains(cluster)
                    && !self.record.is_some_and(|record| record.has_retired(cluster))
                    && snapshot
                        .migrations
                        .get(&self.name)
                        .ok()
                        .flatten()
                        .is_some_and(|it| it.has_left(cluster))
            }
        }
    }
}
