//! In-memory clusters that support the requests of a migration.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use zms_core::{
    metadata::{
        ClusterSpec,
        name::{ClusterName, GroupName, TopicName},
    },
    migration::{
        Acl, BrokerAction, BrokerQuery, BrokerResponse, Commit, GroupMembers, PartitionEnds, TopicAccess,
        TopicFacts, WriteState,
    },
};

use crate::engine::{
    EngineError, FailureKind, OpenError,
    migration::{MigrationClient, MigrationEngine},
};

/// All clusters of a test. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct Brokers {
    topics: Arc<Mutex<BTreeMap<(ClusterName, TopicName), Topic>>>,
    opened: Arc<AtomicUsize>,
}

/// A topic on a cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct Topic {
    /// The log end offset of each partition.
    pub(super) ends: Vec<i64>,
    pub(super) is_closed: bool,
    pub(super) is_down: bool,
    pub(super) commits: BTreeMap<GroupName, Vec<Option<Commit>>>,
    pub(super) acls: Vec<Acl>,
    /// Group members without a registration.
    pub(super) members: BTreeSet<(GroupName, String)>,
}

impl Brokers {
    pub(super) fn add(&self, cluster: &ClusterName, topic: &TopicName, ends: &[i64]) {
        let added = Topic { ends: ends.to_vec(), ..Topic::default() };
        self.lock().insert((cluster.clone(), topic.clone()), added);
    }

    /// Returns a copy of the topic, if it exists.
    pub(super) fn topic(&self, cluster: &ClusterName, topic: &TopicName) -> Option<Topic> {
        self.lock().get(&(cluster.clone(), topic.clone())).cloned()
    }

    pub(super) fn change(&self, cluster: &ClusterName, topic: &TopicName, change: impl FnOnce(&mut Topic)) {
        change(self.lock().get_mut(&(cluster.clone(), topic.clone())).expect("the topic is there"));
    }

    /// Returns the number of clients opened so far.
    pub(super) fn opened(&self) -> usize {
        self.opened.load(Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(ClusterName, TopicName), Topic>> {
        self.topics.lock()
    }
}

impl MigrationEngine for Brokers {
    fn open_for_moves(&self, cluster: &ClusterSpec) -> Result<Arc<dyn MigrationClient>, OpenError> {
        self.opened.fetch_add(1, Relaxed);
        Ok(Arc::new(Cluster { name: cluster.name.clone(), brokers: self.clone() }))
    }
}

#[derive(Debug)]
struct Cluster {
    name: ClusterName,
    brokers: Brokers,
}

impl MigrationClient for Cluster {
    fn answer(
        &self,
        topic: &TopicName,
        query: &BrokerQuery,
        _limit: Duration,
    ) -> Result<BrokerResponse, EngineError> {
        let found = self.brokers.topic(&self.name, topic);
        if found.as_ref().is_some_and(|topic| topic.is_down) {
            return Err(EngineError { kind: FailureKind::Unreachable, reason: "no response".to_owned() });
        }
        match query {
            BrokerQuery::Identity { .. } => {
                return Ok(BrokerResponse::Identity(format!("kafka-{}", self.name)));
            }
            BrokerQuery::Topic { .. } => return Ok(BrokerResponse::Topic(found.as_ref().map(metadata))),
            BrokerQuery::Access { .. } => {
                return Ok(BrokerResponse::Access(TopicAccess::Acls(
                    found.map_or_else(Vec::new, |found| found.acls),
                )));
            }
            _ => {}
        }
        let reason = format!("{topic} is not on {}", self.name);
        let found = found.ok_or(EngineError { kind: FailureKind::UnknownTopic, reason })?;
        Ok(match query {
            BrokerQuery::Ends { .. } => {
                BrokerResponse::Ends(found.ends.iter().map(|end| ends(*end)).collect())
            }
            BrokerQuery::Writes { .. } if found.is_closed => BrokerResponse::Writes(WriteState::Closed),
            BrokerQuery::Writes { .. } => BrokerResponse::Writes(WriteState::Open { previous: None }),
            BrokerQuery::Committed { group, .. } => {
                let none = vec![None; found.ends.len()];
                BrokerResponse::Committed(found.commits.get(group).cloned().unwrap_or(none))
            }
            BrokerQuery::Members { group, .. } => {
                let members = found.members.iter().filter(|(of, _)| of == group);
                let names: Vec<String> = members.map(|(_, name)| name.clone()).collect();
                BrokerResponse::Members(GroupMembers { count: names.len(), names })
            }
            // Every offset holds a message.
            BrokerQuery::Remainder { from, to, .. } => BrokerResponse::Remainder(from < to),
            BrokerQuery::Identity { .. } | BrokerQuery::Topic { .. } | BrokerQuery::Access { .. } => {
                unreachable!("answered above")
            }
        })
    }

    fn carry_out(
        &self,
        topic: &TopicName,
        action: &BrokerAction,
        _limit: Duration,
    ) -> Result<(), EngineError> {
        match action {
            BrokerAction::CreateTopic { partitions, .. } => {
                self.brokers.add(&self.name, topic, &vec![0; *partitions]);
            }
            BrokerAction::Close { .. } => self.brokers.change(&self.name, topic, |it| it.is_closed = true),
            BrokerAction::Open { .. } => self.brokers.change(&self.name, topic, |it| it.is_closed = false),
            BrokerAction::CommitAsMember { group, offsets, tag, aborted, .. } => {
                let is_void = |known: &Commit| {
                    known.tag.as_ref().is_some_and(|tag| aborted.iter().any(|id| id == tag.as_str()))
                };
                self.brokers.change(&self.name, topic, |it| {
                    let commits = it.commits.entry(group.clone()).or_default();
                    commits.resize(offsets.len(), None);
                    for (known, offset) in commits.iter_mut().zip(offsets) {
                        if known.as_ref().is_none_or(|known| known.offset < *offset || is_void(known)) {
                            *known = Some(Commit { offset: *offset, tag: tag.clone() });
                        }
                    }
                });
            }
        }
        Ok(())
    }
}

fn metadata(topic: &Topic) -> TopicFacts {
    TopicFacts { partitions: topic.ends.len(), leaderless: Vec::new(), settings: BTreeMap::new() }
}

fn ends(end: i64) -> PartitionEnds {
    PartitionEnds { start: 0, high: end, stable: end }
}
