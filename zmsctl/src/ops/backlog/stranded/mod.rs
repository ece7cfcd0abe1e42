//! Finds records that a group has not read on a cluster that its route does not name.

pub(crate) mod migrated;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{Display, Write as _},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, future::join_all, stream};
use zms_core::{consumer::start_offset::unread_offsets, zmsctl};
use zms_sdk_client::{
    ClusterName, GroupName,
    engine::{ClusterAdmin, EngineError, LogRange},
    producer::FailureKind,
};
use zms_sdk_operator::admin::{ClusterMeta, GrayRelease, GroupMeta, TopicMeta};

use self::migrated::{MigratedEnds, read_migrated_ends};
use crate::{
    context::{Context, run_blocking},
    error::CommandError,
    ops::{
        backlog::{history::comes_first, offsets::GroupOffsets},
        brokers::endpoint::Endpoint,
    },
    text::{first_few, plural},
};

/// All requests to one cluster share this many request timeouts.
const TIMEOUTS_PER_CLUSTER: u32 = 4;
const CONCURRENT_REGISTRY_READS: usize = 32;

/// A group, and a cluster to search for its unread records.
#[derive(Clone)]
pub(crate) struct Query {
    pub(crate) cluster: ClusterName,
    pub(crate) group: GroupName,
    pub(crate) meta: GroupMeta,
    pub(crate) topic_cluster: ClusterName,
}

/// The result of [`search`].
#[derive(Default)]
pub(crate) struct Report {
    pub(crate) unread: Vec<Unread>,
    pub(crate) unknown: BTreeMap<ClusterName, Unknown>,
}

/// The clusters that a route names.
pub(crate) fn clusters_of(cluster: &ClusterName, gate: Option<&GrayRelease>) -> BTreeSet<ClusterName> {
    std::iter::once(cluster).chain(gate.map(|gate| &gate.cluster)).cloned().collect()
}

/// A topic after a change, with the clusters that it no longer names.
pub(crate) struct TopicChange {
    pub(crate) meta: TopicMeta,
    pub(crate) left: BTreeSet<ClusterName>,
}

/// Queries the clusters in parallel, with `timeout` for each request. Skips topics with a running migration.
pub(crate) async fn search(context: &Context, queries: Vec<Query>, timeout: Duration) -> Report {
    let topics: BTreeSet<_> = queries.iter().map(|query| query.meta.topic.clone()).collect();
    let histories: BTreeMap<_, _> = stream::iter(topics)
        .map(|topic| async move { (topic.clone(), read_migrated_ends(context, &topic).await) })
        .buffer_unordered(CONCURRENT_REGISTRY_READS)
        .collect()
        .await;
    let mut report = Report::default();
    let mut by_cluster: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for query in queries {
        match &histories[&query.meta.topic] {
            Ok(None) => {}
            Ok(Some(ends)) => {
                let ends = ends.get(&query.cluster).cloned().unwrap_or(MigratedEnds::None);
                match ends.for_group(context, &query.group, &query.meta).await {
                    Ok(ends) => by_cluster.entry(query.cluster.clone()).or_default().push((query, ends)),
                    Err(failure) => report.add_unknown(&query, &failure),
                }
            }
            Err(failure) => report.add_unknown(&query, failure),
        }
    }
    let searches = by_cluster
        .iter()
        .map(|(cluster, queries)| search_cluster(context, cluster, queries.clone(), timeout));
    for (queries, results) in by_cluster.values().zip(join_all(searches).await) {
        for (index, (query, _)) in queries.iter().enumerate() {
            match results.as_ref().map(|results| &results[index]) {
                Ok(Ok(unread)) => report.unread.extend(unread.clone()),
                Ok(Err(error)) => report.add_unknown(query, error),
                Err(failure) => report.add_unknown(query, failure),
            }
        }
    }
    join_all(report.unread.iter_mut().map(|unread| unread.check_history(context, timeout))).await;
    report
}

impl Query {
    /// One query for each of `clusters` that the group does not read.
    pub(crate) fn for_clusters(
        group: &GroupName,
        meta: &GroupMeta,
        topic: &TopicMeta,
        clusters: &BTreeSet<ClusterName>,
    ) -> Vec<Self> {
        let query = |cluster| Self {
            cluster,
            group: group.clone(),
            meta: meta.clone(),
            topic_cluster: topic.cluster.clone(),
        };
        (clusters - &clusters_of(&meta.cluster, meta.gate.as_ref())).into_iter().map(query).collect()
    }
}

impl Report {
    fn add_unknown(&mut self, query: &Query, error: &dyn Display) {
        let first = || Unknown { groups: BTreeSet::new(), first_error: error.to_string() };
        self.unknown.entry(query.cluster.clone()).or_insert_with(first).groups.insert(query.group.clone());
    }
}

/// The groups that could not be checked on one cluster.
pub(crate) struct Unknown {
    groups: BTreeSet<GroupName>,
    first_error: String,
}

impl Unknown {
    pub(crate) fn summary(&self) -> String {
        let names: Vec<_> = self.groups.iter().map(GroupName::as_str).collect();
        let groups = plural(names.len() as u64, "group");
        format!("unread records are unknown for {groups} ({}): {}", first_few(&names), self.first_error)
    }
}

/// A group's backlog on a cluster that its route does not name.
#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Unread {
    pub(crate) query: Query,
    pub(crate) records: u64,
    has_members: bool,
    has_offsets: bool,
    /// The group's SDK consumers read these records before those on its own cluster.
    comes_first: bool,
    /// A write fence on this cluster rejects reads too.
    needs_reopening: bool,
    /// The partitions without a committed offset, by the offset at which the group has to start.
    start_offsets: BTreeMap<i64, Vec<i32>>,
}

impl Unread {
    /// Reads the group's backlog in an existing topic, up to the offsets `below` if there are any. Blocks.
    pub(crate) fn read(
        client: &dyn ClusterAdmin,
        query: Query,
        migrated: &MigratedEnds,
        below: &[i64],
        timeout: impl Fn() -> Result<Duration, EngineError>,
    ) -> Result<Option<Self>, EngineError> {
        let Query { group, meta, .. } = &query;
        let offsets = GroupOffsets::fetch(client, group, &meta.topic, timeout()?)?;
        let mut start_offsets: BTreeMap<i64, Vec<i32>> = BTreeMap::new();
        let mut records = 0;
        let mut has_records = false;
        for (index, (partition, log)) in (0..).zip(&offsets.logs).enumerate() {
            let committed = offsets.committed.get(&partition).copied();
            let start = committed.or(migrated.start(index, log.high, !offsets.committed.is_empty()));
            let start = unread_offsets(start, log.low..log.high).start;
            if committed.is_none() {
                start_offsets.entry(start).or_default().push(partition);
            }
            let end = below.get(index).map_or(log.high, |end| log.high.min(*end)).max(start);
            records += end.abs_diff(start);
            if !has_records && start < end {
                // The range may hold only transaction markers. If it cannot be fetched, its offsets count.
                has_records =
                    client.has_messages(&meta.topic, (partition, start..end), timeout()?).unwrap_or(true);
            }
        }
        if !has_records {
            return Ok(None);
        }
        Ok(Some(Self {
            records,
            has_members: !client.members(group, &meta.topic, timeout()?)?.is_empty(),
            has_offsets: !offsets.committed.is_empty(),
            comes_first: false,
            needs_reopening: !client.capabilities().readable_when_fenced,
            start_offsets,
            query,
        }))
    }

    /// Finds out whether the group will read the records by itself. If that is unknown, it is not assumed.
    pub(crate) async fn check_history(&mut self, context: &Context, timeout: Duration) {
        let Query { cluster, group, meta, .. } = &self.query;
        let Ok(admin) = context.admin().await else { return };
        self.comes_first = comes_first(admin, (group, meta), cluster, timeout).await;
    }

    /// Returns the partitions that the group has to read from the start of their `logs`, and has no offset
    /// in.
    pub(crate) fn untouched_partitions(&self, logs: &[LogRange]) -> Vec<i32> {
        let is_untouched = |(partition, log): &(i32, &LogRange)| {
            self.start_offsets.get(&log.low).is_some_and(|partitions| partitions.contains(partition))
        };
        (0..).zip(logs).filter(is_untouched).map(|(partition, _)| partition).collect()
    }

    /// Whether the records are known to stay unread unless the operator acts.
    pub(crate) fn is_stranded(&self) -> bool {
        !self.has_members && !self.query.meta.broadcast && !self.comes_first
    }

    pub(crate) fn summary(&self) -> String {
        let Query { cluster, meta, .. } = &self.query;
        let verb = if meta.broadcast { "may have up to" } else { "has" };
        format!(
            "{verb} {} of topic {} on cluster {cluster}",
            plural(self.records, "unread record"),
            meta.topic
        )
    }

    pub(crate) fn meaning(&self) -> &'static str {
        if self.query.meta.broadcast {
            "the number is unknown because each instance of a broadcast group keeps its own offsets"
        } else if self.comes_first {
            "its SDK consumers read them before any newer record; ZMS's Java consumers would not"
        } else if self.has_members {
            "members are still connected there; records that remain when they leave are not handled"
        } else if self.has_offsets {
            "the group does not point to that cluster and has no members there"
        } else {
            "the group does not point to that cluster; it has no offsets there, so records older than the group count too"
        }
    }

    pub(crate) fn action(&self) -> String {
        let Query { cluster, meta, .. } = &self.query;
        if !self.needs_reopening {
            return self.reading_steps();
        }
        let reopen = format!("`{}`", zmsctl!("topic reopen {} --cluster {}", meta.topic, cluster));
        format!("{reopen} lifts a migration's seal; then {}", self.reading_steps())
    }

    fn reading_steps(&self) -> String {
        let Query { cluster, group, meta, topic_cluster } = &self.query;
        let lag = format!("`{}`", zmsctl!("group lag {} --cluster {}", group, cluster));
        let visit = format!("`{}`", zmsctl!("group set {} --cluster {} --force", group, cluster));
        let back = format!("`{}`", zmsctl!("group set {} --cluster {}", group, topic_cluster));
        if cluster == topic_cluster {
            return format!("{back} returns the group to its topic's cluster");
        }
        if meta.broadcast {
            return format!("if instances missed them, run {visit} while all are running, then {back}");
        }
        if self.comes_first && !self.has_members {
            let skip = zmsctl!("group reset-offsets {} --cluster {} --to latest", group, cluster);
            return format!(
                "start its consumers, and check that {lag} reaches 0. To skip them instead: `{skip}`"
            );
        }
        if self.has_members {
            return format!("check that {lag} reaches 0");
        }
        // Without committed offsets, a member that starts there would follow `consumeFrom`.
        let reset =
            |to: &dyn Display| zmsctl!("group reset-offsets {} --cluster {} --to {}", group, cluster, to);
        let mut resets = String::new();
        for (offset, partitions) in &self.start_offsets {
            let is_all = !self.has_offsets && self.start_offsets.len() == 1;
            let _ = write!(
                resets,
                "`{}`, ",
                reset(offset).each("--partition {}", partitions.iter().filter(|_| !is_all))
            );
        }
        format!(
            "run {resets}{visit}, let the service run until {lag} shows 0, then run {back}. To skip them \
             instead: `{}`",
            reset(&"latest")
        )
    }
}

/// Returns one result for each query.
async fn search_cluster(
    context: &Context,
    cluster: &ClusterName,
    queries: Vec<(Query, MigratedEnds)>,
    timeout: Duration,
) -> Result<Vec<Result<Option<Unread>, EngineError>>, CommandError> {
    let admin = context.admin().await?;
    let (meta, clusters) = (admin.connectable_cluster(cluster).await?, admin.clusters().await?);
    let client = Endpoint::of(&admin, cluster, &meta)?.admin()?;
    let probe = Probe { client, timeout, deadline: Instant::now() + timeout * TIMEOUTS_PER_CLUSTER };
    run_blocking(move || {
        let id = probe.client.cluster_id(timeout).map_err(|error| CommandError::Other(error.to_string()))?;
        if meta.kafka_id.as_ref().is_some_and(|expected| *expected != id) {
            return Err(CommandError::Other(format!("its address leads to another Kafka cluster, {id}")));
        }
        // A group may read this Kafka cluster under another name.
        let is_same =
            |other: &ClusterMeta| other.kafka_id.as_ref() == Some(&id) || other.bootstrap == meta.bootstrap;
        let aliases =
            clusters.iter().filter(|entry| matches!(&entry.meta, Ok(Some(other)) if is_same(other)));
        let aliases: BTreeSet<_> = aliases.map(|entry| entry.name.as_str()).collect();
        let search = |(query, ends): (Query, _)| {
            if aliases.contains(query.meta.cluster.as_str()) { Ok(None) } else { probe.unread(query, &ends) }
        };
        Ok(queries.into_iter().map(search).collect())
    })
    .await
}

/// Sends blocking requests to one cluster until a deadline.
struct Probe {
    client: Arc<dyn ClusterAdmin>,
    timeout: Duration,
    deadline: Instant,
}

impl Probe {
    fn unread(&self, query: Query, migrated: &MigratedEnds) -> Result<Option<Unread>, EngineError> {
        if self.client.topic(&query.meta.topic, self.timeout()?)?.is_none() {
            return Ok(None);
        }
        Unread::read(&*self.client, query, migrated, &[], || self.timeout())
    }

    fn timeout(&self) -> Result<Duration, EngineError> {
        let remaining = self.deadline.checked_duration_since(Instant::now());
        remaining.map(|remaining| remaining.min(self.timeout)).ok_or_else(|| EngineError {
            kind: FailureKind::Unreachable,
            reason: format!("the check timed out after {:?}", self.timeout * TIMEOUTS_PER_CLUSTER),
        })
    }
}
