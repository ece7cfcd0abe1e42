//! Reads the nodes of a topic or group and builds its route, from the registry or from the snapshot.
//!
//! The migration protocol depends on the read order: first the migration record and its children, then the topic or
//! group node, then the cluster that it names. During a migration, clients wait for each round trip, so the record's
//! children are read together, and the clusters that the record names are read together with the topic or group node.

use std::sync::Arc;

use futures_util::future::join_all;
use zms_core::{
    metadata::{
        ChangeId, ClusterMeta, ClusterSpec, GroupMeta, MetaError, TopicMeta,
        name::{ClusterName, GroupName, TopicName},
        path,
        property::Dropped,
    },
    migration::{
        ActiveMigration, CutoverOffsets, GroupPosition, GroupRecord, History, Record, Versioned,
        failover::standby_of,
    },
    routing::{
        history::{Loss, TopicHistory},
        resolve::{ClusterDescription, ClusterFault, Target, group_target, resolve_cluster, topic_target},
        route::{GroupRoute, Source, TopicRoute, Traffic},
    },
    text::escaped,
};

use super::{
    fault::{Rejection, RouteFault},
    group_topics::{TopicShare, describe_change},
    route::Route,
    router::Router,
    snapshot::Nodes,
    standby::Standby,
    target::RouteTarget,
};
use crate::{
    engine::trial::TrialScope,
    registry::port::{BoxFuture, Node, RegistryError},
    settings::ReadError,
};

/// A source of nodes: the registry or the snapshot.
pub(super) trait NodeSource: Sync {
    /// Reads a node and restores any settings that the ZMS console has erased. Returns `None` if it does not exist.
    fn node<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, ReadError>>;
}

#[derive(Debug)]
pub(super) enum ReadOutcome {
    Route(Route),
    Refused(Rejection),
    /// The group was bound to another topic during the read.
    Changing,
}

/// The outcome of a read, and the nodes that it was based on.
#[derive(Debug)]
pub(super) struct ReadResult {
    pub(super) outcome: ReadOutcome,
    pub(super) nodes: Nodes,
}

/// The inputs of a read.
#[derive(Clone, Copy)]
pub(super) struct ReadContext<'a> {
    pub(super) source: &'a dyn NodeSource,
    pub(super) router: &'a Router,
    pub(super) origin: Source,
    /// The registry session of the read. `None` for the snapshot.
    pub(super) session: Option<u64>,
}

/// Reads the route of `target`. `bound` is the last known topic of a group; a wrong value only costs extra reads.
pub(super) async fn read(
    target: &RouteTarget,
    bound: Option<TopicName>,
    context: ReadContext<'_>,
) -> Result<ReadResult, RegistryError> {
    let mut reader = RouteReader { context, nodes: Nodes::new(), specs: Vec::new(), prefetched: Vec::new() };
    let read = match target {
        RouteTarget::Topic { topic, .. } => reader.topic(topic, MigrationDetail::Record).await,
        RouteTarget::Reader { topic, .. } => reader.topic(topic, MigrationDetail::CutoverOffsets).await,
        RouteTarget::Group { group, share, .. } => reader.group(group, share.as_ref(), bound).await,
    };
    let outcome = match read {
        Ok(Some(route)) => ReadOutcome::Route(route),
        Ok(None) => ReadOutcome::Changing,
        Err(ReadAbort::Refused(rejection)) => ReadOutcome::Refused(rejection),
        Err(ReadAbort::Failed(error)) => return Err(error),
    };
    Ok(ReadResult { outcome, nodes: reader.nodes })
}

/// Reads the cluster that a topic would fail over to, and returns it with the paths that were read.
pub(super) async fn read_standby(
    topic: &TopicName,
    context: ReadContext<'_>,
) -> Result<(Option<Standby>, Vec<String>), RegistryError> {
    let mut reader = RouteReader { context, nodes: Nodes::new(), specs: Vec::new(), prefetched: Vec::new() };
    let standby = match reader.standby(topic).await {
        Err(ReadAbort::Failed(error)) => return Err(error),
        // A topic whose nodes are invalid does not fail over.
        standby => standby.ok().flatten(),
    };
    Ok((standby, reader.nodes.keys().map(ToString::to_string).collect()))
}

/// The migration nodes to read with a topic. Cutover offsets are large, and only consumers need them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MigrationDetail {
    Record,
    CutoverOffsets,
}

struct RouteReader<'a> {
    context: ReadContext<'a>,
    nodes: Nodes,
    /// The clusters read so far. Each is read once, so that the route is consistent.
    specs: Vec<Arc<ClusterSpec>>,
    /// Nodes that were read and are not parsed yet, by path.
    prefetched: Vec<(String, Result<Option<Node>, ReadError>)>,
}

/// The reason why a read ended early.
enum ReadAbort {
    Refused(Rejection),
    Failed(RegistryError),
}

impl RouteReader<'_> {
    async fn topic(
        &mut self,
        topic: &TopicName,
        detail: MigrationDetail,
    ) -> Result<Option<Route>, ReadAbort> {
        let mut migration = self.migration(topic).await?;
        if let Some(migration) = migration.as_mut().filter(|_| detail == MigrationDetail::CutoverOffsets) {
            self.add_cutover_offsets(topic, migration).await?;
        }
        let path = &path::topic(topic);
        self.prefetch_with_clusters(path, migration.as_ref()).await;
        let meta = self.parsed(path, TopicMeta::parse).await?.ok_or_else(missing)?.value;
        let target =
            topic_target(record_of(migration.as_ref()), &meta, &self.context.router.config.addresses);
        let Target { cluster, traffic } = target;
        let cluster = self.cluster(&cluster).await?;
        let migration = self.with_clusters(migration).await?;
        Ok(Some(Route::Topic(Arc::new(TopicRoute {
            topic: topic.clone(),
            cluster,
            traffic,
            producer: meta.producer,
            statistics: meta.statistics,
            moving: migration,
            session: self.context.session,
            changed: self.latest_change(),
            source: self.context.origin,
        }))))
    }

    /// The topic's migration record must be read before the group node, but only the group node names the topic. If the
    /// topic is unknown, the group node is therefore read twice.
    async fn group(
        &mut self,
        group: &GroupName,
        share: Option<&TopicShare>,
        bound: Option<TopicName>,
    ) -> Result<Option<Route>, ReadAbort> {
        let path = &path::group(group);
        let bound = match share.map(|share| share.topic.clone()).or(bound) {
            Some(topic) => topic,
            None => self.parsed(path, GroupMeta::parse_entry).await?.ok_or_else(missing)?.value.topic,
        };
        let mut migration = self.migration_for_group(&bound, group).await?;
        self.prefetch_with_clusters(path, migration.as_ref()).await;
        let mut meta = self.group_entry(path, &bound).await?;
        if meta.value.topic != bound {
            if share.is_some() {
                let reason = describe_change(&meta.value.topic_names());
                let fault = RouteFault::TopicRemoved { path: path.clone(), reason };
                return Err(ReadAbort::Refused(Rejection { fault, changed: None }));
            }
            self.nodes.clear();
            self.prefetched.clear();
            let now_bound = meta.value.topic;
            migration = self.migration_for_group(&now_bound, group).await?;
            meta = self.group_entry(path, &now_bound).await?;
            if meta.value.topic != now_bound {
                return Ok(None);
            }
        }
        let target =
            group_target(record_of(migration.as_ref()), &meta.value, &self.context.router.config.addresses);
        let Target { cluster, traffic } = target;
        let cluster = self.cluster(&cluster).await?;
        let migration = migration.map(|migration| ActiveMigration { node: Some(meta.clone()), ..migration });
        let migration = self.with_clusters(migration).await?;
        let meta = meta.value;
        Ok(Some(Route::Group(Arc::new(GroupRoute {
            group: group.clone(),
            topic: meta.topic,
            cluster,
            consume_from: meta.consume_from,
            broadcast: meta.broadcast,
            suspended: meta.suspend || traffic != Traffic::Open,
            consumer: meta.consumer,
            moving: migration,
            session: self.context.session,
            changed: self.latest_change(),
            source: self.context.origin,
        }))))
    }

    async fn standby(&mut self, topic: &TopicName) -> Result<Option<Standby>, ReadAbort> {
        let entry = self.parsed(&path::topic(topic), TopicMeta::parse).await?;
        let Some(entry) = entry.filter(|entry| entry.value.standby.is_some()) else { return Ok(None) };
        let migration = self.migration(topic).await?;
        let record = record_of(migration.as_ref());
        // The topic cannot fail over before that ends, and the cluster that it has left may be down.
        let has_cut_over = record.is_some_and(|it| it.is_running() && !it.phase.is_before_the_flip());
        let Some(name) = standby_of(&entry.value, record).filter(|_| !has_cut_over) else { return Ok(None) };
        let spec = match self.cluster(name).await {
            Err(ReadAbort::Refused(rejection)) => Err(rejection.fault.to_string()),
            spec => Ok(spec?),
        };
        let scope = TrialScope::behind(record.and_then(|record| record.write_fence(name)).as_ref());
        Ok(Some(Standby { name: name.clone(), spec, scope }))
    }

    /// Reads a group's entry as it applies to `topic`, or else to the group's first topic.
    async fn group_entry(
        &mut self,
        path: &str,
        topic: &TopicName,
    ) -> Result<Versioned<GroupMeta>, ReadAbort> {
        let Versioned { value, version } =
            self.parsed(path, GroupMeta::parse_entry).await?.ok_or_else(missing)?;
        let view = value.for_topic(topic).or_else(|| value.for_topic(&value.topic));
        Ok(Versioned::new(view.unwrap_or(value), version))
    }

    /// Reads only the migration record of a topic.
    async fn migration(&mut self, topic: &TopicName) -> Result<Option<ActiveMigration>, ReadAbort> {
        let record = self.parsed(&path::migration(topic), Record::parse_for_client).await?;
        Ok(record.map(ActiveMigration::new))
    }

    /// Reads the migration record, the cutover offsets, the history, and the group's record and position.
    async fn migration_for_group(
        &mut self,
        topic: &TopicName,
        group: &GroupName,
    ) -> Result<Option<ActiveMigration>, ReadAbort> {
        let Some(mut migration) = self.migration(topic).await? else { return Ok(None) };
        let (group_record, position) =
            (path::migration_group(topic, group), path::migration_position(topic, group));
        self.prefetch(vec![
            path::migration_offsets(topic),
            path::migration_history(topic),
            group_record.clone(),
            position.clone(),
        ])
        .await;
        self.add_cutover_offsets(topic, &mut migration).await?;
        migration.part = self.optional_node(&group_record, GroupRecord::parse).await?;
        migration.position = self.optional_node(&position, GroupPosition::parse).await?.map(|it| it.value);
        Ok(Some(migration))
    }

    async fn add_cutover_offsets(
        &mut self,
        topic: &TopicName,
        migration: &mut ActiveMigration,
    ) -> Result<(), ReadAbort> {
        let offsets = self.optional_node(&path::migration_offsets(topic), CutoverOffsets::parse).await?;
        let history = self.optional_node(&path::migration_history(topic), History::parse).await?;
        (migration.marks, migration.history) = (offsets.map(|it| it.value), history.map(|it| it.value));
        Ok(())
    }

    /// Adds the clusters that a running migration involves, and those that the topic has left, which a
    /// consumer may have to read first. Producers have no history. An unusable cluster is skipped, so that
    /// the others remain usable.
    async fn with_clusters(
        &mut self,
        migration: Option<ActiveMigration>,
    ) -> Result<Option<Arc<ActiveMigration>>, ReadAbort> {
        let Some(mut migration) = migration else { return Ok(None) };
        let record = &migration.record.value;
        let mut clusters = Vec::new();
        if record.is_running() {
            clusters.extend([&record.from, &record.to, &record.tail].into_iter().flatten().cloned());
        }
        let needed = clusters.len();
        if migration.history.is_some() {
            let stays = TopicHistory::new(&migration, 0).stays.into_iter();
            clusters.extend(stays.filter(|stay| stay.loss != Some(Loss::Deleted)).map(|stay| stay.cluster));
        }
        for (index, cluster) in clusters.into_iter().enumerate() {
            if migration.spec(&cluster).is_some() || migration.removed.contains(&cluster) {
                continue;
            }
            match self.cluster(&cluster).await {
                Err(ReadAbort::Refused(Rejection { fault: RouteFault::UnknownCluster { .. }, .. }))
                    if index >= needed =>
                {
                    migration.removed.push(cluster);
                }
                spec => migration.specs.extend(self.skip_rejected(&path::cluster(&cluster), spec.map(Some))?),
            }
        }
        Ok(Some(Arc::new(migration)))
    }

    /// Reads a node, and returns `None` if it is missing, empty or invalid.
    async fn optional_node<T>(
        &mut self,
        path: &str,
        parse: impl FnOnce(&str, &[u8]) -> Result<Option<T>, MetaError>,
    ) -> Result<Option<Versioned<T>>, ReadAbort> {
        let read = self.parsed(path, parse).await;
        self.skip_rejected(path, read)
    }

    /// Logs and ignores an unusable node that the migration refers to, but that the route does not need.
    fn skip_rejected<T>(
        &self,
        path: &str,
        read: Result<Option<T>, ReadAbort>,
    ) -> Result<Option<T>, ReadAbort> {
        let Err(ReadAbort::Refused(Rejection { fault, changed })) = read else { return read };
        if self.should_warn(path, changed.unwrap_or_default()) {
            tracing::warn!(path, reason = %escaped(&fault),
                "ignoring an unusable node that the migration refers to");
        }
        Ok(None)
    }

    /// Problems in the snapshot were logged when its nodes were read from the registry.
    fn should_warn(&self, path: &str, changed: ChangeId) -> bool {
        self.context.origin == Source::Registry && self.context.router.is_first_report(path, changed)
    }

    async fn cluster(&mut self, cluster: &ClusterName) -> Result<Arc<ClusterSpec>, ReadAbort> {
        if let Some(spec) = self.specs.iter().find(|spec| spec.name == *cluster) {
            return Ok(Arc::clone(spec));
        }
        let path = path::cluster(cluster);
        let Some(meta) = self.parsed(&path, ClusterMeta::parse).await? else {
            let fault = RouteFault::UnknownCluster { cluster: cluster.to_string() };
            return Err(ReadAbort::Refused(Rejection { fault, changed: None }));
        };
        let router = self.context.router;
        let changed = self.nodes[path.as_str()].as_ref().map_or_default(|node| node.changed);
        let ClusterDescription { mut spec, dropped } =
            resolve_cluster(cluster, &meta.value, changed, &router.config.broker_kinds)
                .map_err(|fault| cluster_fault(&path, changed, fault))?;
        if !dropped.is_empty() && self.should_warn(&path, changed) {
            for Dropped { name, reason } in dropped {
                tracing::warn!(path, name, reason, "ignoring a property in the registry");
            }
        }
        spec.secrets = router.secrets.mark(&spec).await;
        let spec = router.clusters.intern(spec);
        self.specs.push(Arc::clone(&spec));
        Ok(spec)
    }

    /// Prefetches a topic or group node together with the source and the target, if a migration is running.
    async fn prefetch_with_clusters(&mut self, entry: &str, migration: Option<&ActiveMigration>) {
        let Some(record) = record_of(migration).filter(|record| record.is_running()) else { return };
        let clusters = [&record.from, &record.to].into_iter().flatten().map(path::cluster);
        let mut paths: Vec<_> = [entry.to_owned()].into_iter().chain(clusters).collect();
        paths.dedup();
        self.prefetch(paths).await;
    }

    /// Reads nodes concurrently, for the next calls of [`parsed`](Self::parsed).
    async fn prefetch(&mut self, paths: Vec<String>) {
        let nodes = Box::pin(join_all(paths.iter().map(|path| self.context.source.node(path)))).await;
        self.prefetched = paths.into_iter().zip(nodes).collect();
    }

    /// Reads and parses a node. Returns `None` if it is missing or has no data yet.
    async fn parsed<T>(
        &mut self,
        path: &str,
        parse: impl FnOnce(&str, &[u8]) -> Result<Option<T>, MetaError>,
    ) -> Result<Option<Versioned<T>>, ReadAbort> {
        let node = match self.prefetched.iter().position(|(prefetched, _)| prefetched == path) {
            Some(index) => self.prefetched.swap_remove(index).1,
            None => self.context.source.node(path).await,
        };
        let (parsed, node) = match node {
            Ok(node) => (node.as_ref().map_or(Ok(None), |node| parse(path, &node.data)), node),
            Err(ReadError::Unreadable(error)) => (Err(error), None),
            Err(ReadError::Registry(error)) => return Err(ReadAbort::Failed(error)),
        };
        let (changed, version) = node.as_ref().map(|node| (node.changed, node.version)).unzip();
        self.nodes.insert(self.context.router.shared(path), node);
        let parsed = parsed.map_err(|error| {
            let fault = RouteFault::Unreadable { path: path.to_owned(), reason: error.to_string() };
            ReadAbort::Refused(Rejection { fault, changed })
        })?;
        Ok(parsed.zip(version).map(|(value, version)| Versioned::new(value, version)))
    }

    fn latest_change(&self) -> ChangeId {
        self.nodes.values().flatten().map(|node| node.changed).max().unwrap_or_default()
    }
}

fn record_of(migration: Option<&ActiveMigration>) -> Option<&Record> {
    migration.map(|migration| &migration.record.value)
}

fn missing() -> ReadAbort {
    ReadAbort::Refused(Rejection { fault: RouteFault::Missing, changed: None })
}

fn cluster_fault(path: &str, changed: ChangeId, fault: ClusterFault) -> ReadAbort {
    let fault = match fault {
        ClusterFault::UnsupportedBroker { cluster, kind } => {
            RouteFault::Unsupported { cluster: cluster.to_string(), kind: kind.to_string() }
        }
        fault => RouteFault::Unreadable { path: path.to_owned(), reason: fault.to_string() },
    };
    ReadAbort::Refused(Rejection { fault, changed: Some(changed) })
}
