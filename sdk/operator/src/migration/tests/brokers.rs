//! In-memory clusters that support the requests of a migration.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use parking_lot::Mutex;
use zms_core::{
    metadata::ClusterSpec,
    migration::{
        Acl, BrokerAction, BrokerResponse, Commit, FenceQuery, FenceSupport, GroupMembers, PartitionEnds,
        TopicAccess, TopicFacts, WriteFence, WriteState,
    },
};
use zms_sdk_client::{
    engine::{
        ClusterAdmin, EngineError, NewTopic, OpenError,
        inspect::Inspector,
        migration::{BrokerVersion, HistoryCopier, MigrationClient, MigrationEngine, TopicConfig},
        placeholder_member::StandbyMember,
        survey::{Survey, WatchedTopics},
        topic_admin::TopicAdmin,
    },
    registry::port::SharedRegistry,
};

use super::{
    admin::no_response,
    failing::{FailingCopier, Fault},
    *,
};

/// All clusters of a test. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct Brokers {
    pub(super) topics: Arc<Mutex<BTreeMap<(ClusterName, TopicName), Topic>>>,
    pub(super) opened: Arc<AtomicUsize>,
    pub(super) fault: Option<Fault>,
    pub(super) reports_members: bool,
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
        self.topics.lock().insert((cluster.clone(), topic.clone()), added);
    }

    pub(super) fn topic(&self, cluster: &ClusterName, topic: &TopicName) -> Option<Topic> {
        self.topics.lock().get(&(cluster.clone(), topic.clone())).cloned()
    }

    pub(super) fn change<T>(
        &self,
        cluster: &ClusterName,
        topic: &TopicName,
        change: impl FnOnce(&mut Topic) -> T,
    ) -> T {
        change(self.topics.lock().get_mut(&(cluster.clone(), topic.clone())).expect("the topic exists"))
    }

    pub(super) fn opened(&self) -> usize {
        self.opened.load(Relaxed)
    }
}

impl MigrationEngine for Brokers {
    fn open_for_moves(&self, cluster: &ClusterSpec) -> Result<Arc<dyn MigrationClient>, OpenError> {
        self.opened.fetch_add(1, Relaxed);
        Ok(Arc::new(Cluster { name: cluster.name.clone(), brokers: self.clone() }))
    }

    fn history_copier(
        &self,
        _: &TopicName,
        _: &ClusterSpec,
        _: &ClusterSpec,
    ) -> Result<Option<Box<dyn HistoryCopier>>, OpenError> {
        Ok(Some(Box::new(FailingCopier)))
    }

    fn with_registry(&self, _: &SharedRegistry) -> Option<Arc<dyn MigrationEngine>> {
        None
    }
}

#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) name: ClusterName,
    pub(super) brokers: Brokers,
}

impl MigrationClient for Cluster {
    fn admin(&self) -> Option<&dyn ClusterAdmin> {
        self.brokers.reports_members.then_some(self)
    }

    fn broker_count(&self, _: Duration) -> Result<Option<usize>, EngineError> {
        let is_down =
            self.brokers.topics.lock().iter().any(|((on, _), topic)| *on == self.name && topic.is_down);
        if is_down { no_response() } else { Ok(Some(1)) }
    }

    fn answer(
        &self,
        topic: &TopicName,
        query: &BrokerQuery,
        _: Duration,
    ) -> Result<BrokerResponse, EngineError> {
        self.brokers.inject_fault(Request::Query(query))?;
        let found = self.brokers.topic(&self.name, topic);
        if found.as_ref().is_some_and(|topic| topic.is_down) {
            return no_response();
        }
        let found = match (query, found) {
            (BrokerQuery::Identity { .. }, _) => {
                return Ok(BrokerResponse::Identity(format!("kafka-{}", self.name)));
            }
            (BrokerQuery::Topic { .. }, None) => return Ok(BrokerResponse::Topic(None)),
            (BrokerQuery::Access { .. }, found) => found.unwrap_or_default(),
            (_, found) => {
                let reason = format!("{topic} is not on {}", self.name);
                found.ok_or(EngineError { kind: FailureKind::UnknownTopic, reason })?
            }
        };
        Ok(match query {
            BrokerQuery::Topic { .. } => BrokerResponse::Topic(Some(TopicFacts {
                partitions: found.ends.len(),
                ..TopicFacts::default()
            })),
            BrokerQuery::Access { .. } => BrokerResponse::Access(TopicAccess::Acls(found.acls)),
            BrokerQuery::Ends { .. } => {
                let ends = found.ends.iter().map(|&end| PartitionEnds { start: 0, high: end, stable: end });
                BrokerResponse::Ends(ends.collect())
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
            BrokerQuery::Identity { .. } => unreachable!("answered above"),
        })
    }

    fn carry_out(&self, topic: &TopicName, action: &BrokerAction, _: Duration) -> Result<(), EngineError> {
        self.brokers.inject_fault(Request::Action(action))?;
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

    fn inspector(&self) -> Option<&dyn Inspector> {
        None
    }

    fn topic_admin(&self) -> Option<&dyn TopicAdmin> {
        None
    }

    fn serve_dry_run(&self) {}

    fn join_standby(
        &self,
        _: &TopicName,
        _: &GroupName,
        _: Duration,
    ) -> Result<Option<Box<dyn StandbyMember>>, EngineError> {
        Ok(None)
    }

    fn topic_config(&self, _: &TopicName, _: Duration) -> Result<Option<TopicConfig>, EngineError> {
        Ok(None)
    }

    fn survey(&self, _: &WatchedTopics, timeout: Duration) -> Result<Option<Survey>, EngineError> {
        Ok(self.ping(timeout)?.map(|()| Survey::default()))
    }

    fn ping(&self, timeout: Duration) -> Result<Option<()>, EngineError> {
        Ok(self.broker_count(timeout)?.map(drop))
    }

    fn create_topic(&self, _: &NewTopic, _: bool, _: Duration) -> Result<Option<()>, EngineError> {
        Ok(None)
    }

    fn add_partitions(
        &self,
        _: &TopicName,
        _: usize,
        _: bool,
        _: Duration,
    ) -> Result<Option<()>, EngineError> {
        Ok(None)
    }

    fn broker_version(&self, _: &TopicName, _: Duration) -> Result<Option<BrokerVersion>, EngineError> {
        Ok(None)
    }

    fn fence_support(
        &self,
        _: &TopicName,
        _: &FenceQuery,
        _: Duration,
    ) -> Result<Option<FenceSupport>, EngineError> {
        Ok(None)
    }

    fn fence_state(
        &self,
        _: &TopicName,
        _: &WriteFence,
        _: Duration,
    ) -> Result<Option<WriteState>, EngineError> {
        Ok(None)
    }

    fn set_fence(&self, _: &TopicName, _: &WriteFence, _: Duration) -> Result<Option<()>, EngineError> {
        Ok(None)
    }

    fn remove_fence(&self, _: &TopicName, _: &WriteFence, _: Duration) -> Result<Option<()>, EngineError> {
        Ok(None)
    }

    fn validate_fence_removal(
        &self,
        _: &TopicName,
        _: &WriteFence,
        _: Duration,
    ) -> Result<Option<()>, EngineError> {
        Ok(None)
    }
}
