//! One complete reading of a topic or group, in the order that a planned move rests on: the migration record and what
//! stands below it first, then the entry's node, then its clusters'. The same for the registry and for the snapshot.

use std::sync::Arc;

use zms_core::{
    metadata::{
        BrokerKind, ChangeId, ClusterMeta, ClusterSpec, GroupMeta, MetaError, TopicMeta,
        name::{ClusterName, GroupName, TopicName},
        path,
        property::Dropped,
    },
    migration::{ActiveMigration, CutoverOffsets, GroupRecord, History, Record, Versioned},
    routing::{
        resolve::{ClusterFault, Target, group_target, resolve_cluster, topic_target},
        route::{GroupRoute, Source, TopicRoute, Traffic},
    },
};

use super::{
    interner::Interner,
    refusal::{Complaint, Refusal},
    route::Route,
    secrets::Secrets,
    snapshot::Nodes,
    target::RouteTarget,
};
use crate::{
    registry::port::{BoxFuture, Node, RegistryError},
    settings::ReadError,
};

/// Where nodes are read: the registry, with watches, or the snapshot.
pub(super) trait NodeSource: Sync {
    /// Reads a node, with any settings that the console has erased; `None` when there is none.
    fn node<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, ReadError>>;

    /// The path, to be kept: the same text as all others keep.
    fn shared(&self, path: &str) -> Arc<str>;

    /// A cluster's node has properties that are not followed.
    fn dropped(&self, path: &str, changed: ChangeId, dropped: &[Dropped]);

    /// A node that a move rests on cannot be used; the route can do without it.
    fn passed_over(&self, path: &str, changed: Option<ChangeId>, reason: &Refusal);
}

/// What a reading came to.
#[derive(Debug)]
pub(super) enum Outcome {
    Route(Route),
    Refused(Complaint),
    /// A group's binding changed while it was read.
    Changing,
}

/// A reading: its outcome, and what it rests on.
#[derive(Debug)]
pub(super) struct View {
    pub(super) outcome: Outcome,
    /// All nodes read; `None` for one that does not exist.
    pub(super) nodes: Nodes,
    /// The migration record says that a move is running.
    pub(super) moving: bool,
}

/// Who reads, and from where.
#[derive(Clone, Copy)]
pub(super) struct Viewer<'a> {
    pub(super) source: &'a dyn NodeSource,
    /// Own addresses, for gray release.
    pub(super) addresses: &'a [String],
    /// The kinds of broker that have an engine.
    pub(super) broker_kinds: &'a [BrokerKind],
    /// Where clusters' credentials are watched.
    pub(super) secrets: &'a Secrets,
    /// Descriptions of clusters, one for all that say the same.
    pub(super) clusters: &'a Interner<ClusterSpec>,
    /// What the route will say of where it was learnt.
    pub(super) origin: Source,
    /// The registry session that it is read in; `None` for the snapshot.
    pub(super) session: Option<u64>,
}

/// Reads `subject`. `bound` is the topic that a group was bound to when last read; a wrong guess costs reads, no more.
pub(super) async fn read(
    subject: &RouteTarget,
    bound: Option<TopicName>,
    viewer: Viewer<'_>,
) -> Result<View, RegistryError> {
    let mut reading = Reading { viewer, nodes: Nodes::new(), specs: Vec::new(), moving: false };
    let read = match subject {
        RouteTarget::Topic { topic, .. } => reading.topic(topic, &subject.path(), Reads::Record).await,
        RouteTarget::Reader { topic, .. } => reading.topic(topic, &subject.path(), Reads::Marks).await,
        RouteTarget::Group { group, .. } => reading.group(group, &subject.path(), bound).await,
    };
    let outcome = match read {
        Ok(Some(route)) => Outcome::Route(route),
        Ok(None) => Outcome::Changing,
        Err(Stop::Refused(complaint)) => Outcome::Refused(complaint),
        Err(Stop::Failed(error)) => return Err(error),
    };
    Ok(View { outcome, nodes: reading.nodes, moving: reading.moving })
}

/// How much of a move is read beside the topic: what only those need who handle it is large.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reads {
    Record,
    Marks,
}

struct Reading<'a> {
    viewer: Viewer<'a>,
    nodes: Nodes,
    /// Clusters read so far: each once, so that all that is said of it is one state.
    specs: Vec<Arc<ClusterSpec>>,
    moving: bool,
}

/// Why a reading ends early.
enum Stop {
    Refused(Complaint),
    Failed(RegistryError),
}

impl From<RegistryError> for Stop {
    fn from(error: RegistryError) -> Self {
        Self::Failed(error)
    }
}

impl Reading<'_> {
    async fn topic(&mut self, topic: &TopicName, path: &str, reads: Reads) -> Result<Option<Route>, Stop> {
        let mut moving = self.moving(topic).await?;
        if let Some(moving) = moving.as_mut().filter(|_| reads == Reads::Marks) {
            self.marks(topic, moving).await?;
        }
        let meta = self.parsed(path, TopicMeta::parse).await?.ok_or_else(missing)?;
        let target = topic_target(record_of(moving.as_ref()), &meta, self.viewer.addresses);
        let Target { cluster, traffic } = target;
        let cluster = self.cluster(cluster).await?;
        let mut moving = self.with_clusters(moving).await?;
        if reads == Reads::Marks {
            moving = self.with_past_clusters(moving).await?;
        }
        Ok(Some(Route::Topic(Arc::new(TopicRoute {
            topic: topic.clone(),
            cluster,
            traffic,
            producer: meta.producer,
            statistics: meta.statistics,
            moving,
            session: self.viewer.session,
            changed: self.latest_change(),
            source: self.viewer.origin,
        }))))
    }

    /// The record belongs to the topic, and which that is the group's node says: read it to learn that, then again in
    /// its place behind the record.
    async fn group(
        &mut self,
        group: &GroupName,
        path: &str,
        bound: Option<TopicName>,
    ) -> Result<Option<Route>, Stop> {
        let bound = match bound {
            Some(topic) => topic,
            None => self.parsed(path, GroupMeta::parse).await?.ok_or_else(missing)?.topic,
        };
        let mut moving = self.moving_with_part(&bound, group).await?;
        let mut meta = self.versioned(path, GroupMeta::parse).await?.ok_or_else(missing)?;
        if meta.value.topic != bound {
            self.nodes.clear();
            let now_bound = meta.value.topic;
            moving = self.moving_with_part(&now_bound, group).await?;
            meta = self.versioned(path, GroupMeta::parse).await?.ok_or_else(missing)?;
            if meta.value.topic != now_bound {
                return Ok(None);
            }
        }
        let target = group_target(record_of(moving.as_ref()), &meta.value, self.viewer.addresses);
        let Target { cluster, traffic } = target;
        let cluster = self.cluster(cluster).await?;
        let moving = moving.map(|moving| ActiveMigration { node: Some(meta.clone()), ..moving });
        let moving = self.with_clusters(moving).await?;
        let meta = meta.value;
        Ok(Some(Route::Group(Arc::new(GroupRoute {
            group: group.clone(),
            topic: meta.topic,
            cluster,
            consume_from: meta.consume_from,
            broadcast: meta.broadcast,
            suspended: meta.suspend || traffic != Traffic::Open,
            consumer: meta.consumer,
            moving,
            session: self.viewer.session,
            changed: self.latest_change(),
            source: self.viewer.origin,
        }))))
    }

    /// The record of a topic's move, by itself.
    async fn moving(&mut self, topic: &TopicName) -> Result<Option<ActiveMigration>, Stop> {
        let record = self.versioned(&path::migration(topic), Record::parse).await?;
        self.moving = record.as_ref().is_some_and(|record| record.value.is_running());
        let bare = |record| ActiveMigration {
            record,
            marks: None,
            history: None,
            part: None,
            node: None,
            specs: Vec::new(),
        };
        Ok(record.map(bare))
    }

    /// The same with what it says to a group.
    async fn moving_with_part(
        &mut self,
        topic: &TopicName,
        group: &GroupName,
    ) -> Result<Option<ActiveMigration>, Stop> {
        let Some(mut moving) = self.moving(topic).await? else { return Ok(None) };
        self.marks(topic, &mut moving).await?;
        moving.part = self.lenient(&path::migration_group(topic, group), GroupRecord::parse).await?;
        Ok(Some(moving))
    }

    async fn marks(&mut self, topic: &TopicName, moving: &mut ActiveMigration) -> Result<(), Stop> {
        let marks = self.lenient(&path::migration_offsets(topic), CutoverOffsets::parse).await?;
        let history = self.lenient(&path::migration_history(topic), History::parse).await?;
        (moving.marks, moving.history) = (marks.map(|it| it.value), history.map(|it| it.value));
        Ok(())
    }

    /// The same with the clusters that a running move is about.
    async fn with_clusters(
        &mut self,
        moving: Option<ActiveMigration>,
    ) -> Result<Option<Arc<ActiveMigration>>, Stop> {
        let Some(mut moving) = moving else { return Ok(None) };
        if moving.record.value.is_running() {
            let Record { from, to, tail, .. } = moving.record.value.clone();
            for cluster in [from, to, tail].into_iter().flatten() {
                if moving.spec(&cluster).is_none() {
                    moving.specs.extend(self.side(&cluster).await?);
                }
            }
        }
        Ok(Some(Arc::new(moving)))
    }

    /// The same with the clusters that the topic has left: whoever comes late may have to read one of them first.
    async fn with_past_clusters(
        &mut self,
        moving: Option<Arc<ActiveMigration>>,
    ) -> Result<Option<Arc<ActiveMigration>>, Stop> {
        let Some(mut moving) = moving else { return Ok(None) };
        let past = moving.history.iter().flat_map(|history| &history.moves);
        for cluster in past.map(|past| past.from.clone()).collect::<Vec<_>>() {
            if moving.spec(&cluster).is_none() {
                let side = self.side(&cluster).await?;
                Arc::make_mut(&mut moving).specs.extend(side);
            }
        }
        Ok(Some(moving))
    }

    /// A cluster that a move is about. One that no client can be opened for keeps nobody from going on with the others.
    async fn side(&mut self, cluster: &ClusterName) -> Result<Option<Arc<ClusterSpec>>, Stop> {
        match self.cluster(cluster.clone()).await {
            Ok(spec) => Ok(Some(spec)),
            Err(stop) => self.without(&path::cluster(cluster), stop),
        }
    }

    /// `None` for a node that is missing, empty, or not understood.
    async fn lenient<T>(
        &mut self,
        path: &str,
        parse: impl FnOnce(&str, &[u8]) -> Result<Option<T>, MetaError>,
    ) -> Result<Option<Versioned<T>>, Stop> {
        match self.versioned(path, parse).await {
            Err(stop) => self.without(path, stop),
            read => read,
        }
    }

    fn without<T>(&self, path: &str, stop: Stop) -> Result<Option<T>, Stop> {
        match stop {
            Stop::Refused(complaint) => {
                self.viewer.source.passed_over(path, complaint.changed, &complaint.refusal);
                Ok(None)
            }
            failed @ Stop::Failed(_) => Err(failed),
        }
    }

    async fn cluster(&mut self, cluster: ClusterName) -> Result<Arc<ClusterSpec>, Stop> {
        if let Some(spec) = self.specs.iter().find(|spec| spec.name == cluster) {
            return Ok(Arc::clone(spec));
        }
        let path = path::cluster(&cluster);
        let Some(meta) = self.parsed(&path, ClusterMeta::parse).await? else {
            let refusal = Refusal::UnknownCluster { cluster: cluster.to_string() };
            return Err(Stop::Refused(Complaint { refusal, changed: None }));
        };
        let changed = self.changed(&path).unwrap_or_default();
        let described = resolve_cluster(&cluster, &meta, changed, self.viewer.broker_kinds)
            .map_err(|fault| cluster_fault(&path, changed, fault))?;
        if !described.dropped.is_empty() {
            self.viewer.source.dropped(&path, changed, &described.dropped);
        }
        let mut spec = described.spec;
        spec.secrets = self.viewer.secrets.mark(&spec).await;
        let spec = self.viewer.clusters.one(spec);
        self.specs.push(Arc::clone(&spec));
        Ok(spec)
    }

    /// As [`parsed`](Self::parsed), with the node's version.
    async fn versioned<T>(
        &mut self,
        path: &str,
        parse: impl FnOnce(&str, &[u8]) -> Result<Option<T>, MetaError>,
    ) -> Result<Option<Versioned<T>>, Stop> {
        let parsed = self.parsed(path, parse).await?;
        let version = self.nodes.get(path).and_then(Option::as_ref).map(|node| node.version);
        Ok(parsed.zip(version).map(|(value, version)| Versioned::new(value, version)))
    }

    /// `None` for a node that is missing or has no data yet.
    async fn parsed<T>(
        &mut self,
        path: &str,
        parse: impl FnOnce(&str, &[u8]) -> Result<Option<T>, MetaError>,
    ) -> Result<Option<T>, Stop> {
        let (parsed, node) = match self.viewer.source.node(path).await {
            Ok(node) => (node.as_ref().map_or(Ok(None), |node| parse(path, &node.data)), node),
            Err(ReadError::Unreadable(error)) => (Err(error), None),
            Err(ReadError::Registry(error)) => return Err(error.into()),
        };
        let changed = node.as_ref().map(|node| node.changed);
        self.nodes.insert(self.viewer.source.shared(path), node);
        parsed.map_err(|error| {
            let refusal = Refusal::Unreadable { path: path.to_owned(), reason: error.to_string() };
            Stop::Refused(Complaint { refusal, changed })
        })
    }

    fn changed(&self, path: &str) -> Option<ChangeId> {
        Some(self.nodes.get(path)?.as_ref()?.changed)
    }

    fn latest_change(&self) -> ChangeId {
        self.nodes.values().flatten().map(|node| node.changed).max().unwrap_or_default()
    }
}

fn record_of(moving: Option<&ActiveMigration>) -> Option<&Record> {
    moving.map(|moving| &moving.record.value)
}

fn missing() -> Stop {
    Stop::Refused(Complaint { refusal: Refusal::Missing, changed: None })
}

fn cluster_fault(path: &str, changed: ChangeId, fault: ClusterFault) -> Stop {
    let refusal = match fault {
        ClusterFault::UnsupportedBroker { cluster, kind } => {
            Refusal::Unsupported { cluster: cluster.to_string(), kind: kind.to_string() }
        }
        fault => Refusal::Unreadable { path: path.to_owned(), reason: fault.to_string() },
    };
    Stop::Refused(Complaint { refusal, changed: Some(changed) })
}
