//! Combines the registry and the measurements into the planner's model.

use std::collections::{BTreeMap, BTreeSet};

use zms_core::{
    migration::{PastOutcome, Record},
    placement::{Pool, Unit, Usage},
};
use zms_sdk::{ClusterName, TopicName, admin::TopicMeta};

use super::{Member, PoolLoad, UnitTopics};
use crate::{commands::registry::snapshot::Snapshot, unread::clusters_of};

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

pub(super) fn build(pool: &str, members: Vec<Member>, snapshot: &Snapshot) -> PoolLoad {
    let mut load = PoolLoad {
        name: pool.to_owned(),
        model: Pool { clusters: members.iter().map(Member::limits).collect(), units: Vec::new() },
        members,
        units: Vec::new(),
        running: BTreeMap::new(),
        former_copies: BTreeSet::new(),
    };
    let topics = registered_topics(snapshot);
    for linked in linked_topics(snapshot, &topics) {
        load.add_units(&linked, snapshot);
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

/// Partitions the topics into the sets that groups link.
fn linked_topics<'a>(snapshot: &Snapshot, topics: &'a BTreeMap<&str, Topic<'a>>) -> Vec<Vec<&'a Topic<'a>>> {
    let mut neighbours = BTreeMap::<TopicName, Vec<TopicName>>::new();
    for (_, group) in snapshot.groups.readable() {
        for pair in group.topic_names().windows(2) {
            neighbours.entry(pair[0].clone()).or_default().push(pair[1].clone());
            neighbours.entry(pair[1].clone()).or_default().push(pair[0].clone());
        }
    }
    let (mut seen, mut sets) = (BTreeSet::new(), Vec::new());
    for topic in topics.values() {
        let (mut set, mut pending) = (Vec::new(), vec![&topic.name]);
        while let Some(name) = pending.pop() {
            if seen.insert(name) {
                set.extend(topics.get(name.as_str()));
                pending.extend(neighbours.get(name).into_iter().flatten());
            }
        }
        sets.extend((!set.is_empty()).then_some(set));
    }
    sets
}

impl PoolLoad {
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
                let moved =
                    topic.record.iter().flat_map(|it| &it.past).filter(|it| it.outcome == PastOutcome::Moved);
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
