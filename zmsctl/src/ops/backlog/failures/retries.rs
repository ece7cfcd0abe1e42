//! Counts the records of a retry topic that its reader has not committed, and finds the most overdue one.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use zms_core::{
    consumer::{retry_topic::DUE_HEADER, start_offset::unread_offsets},
    metadata::path,
    migration::CutoverOffsets,
};
use zms_sdk_client::{
    ClusterName, GroupName, TopicName,
    engine::{LogRange, Record},
};
use zms_sdk_operator::admin::{AdminError, GroupMeta, Link};

use super::{
    figure::Figure,
    hosts::Hosts,
    index::{Index, READ_LIMIT},
    survey::{Survey, TopicCopy},
};
use crate::{
    context::{Context, run_blocking},
    error::CommandError,
    ops::{
        backlog::{
            offsets::GroupOffsets,
            stranded::{
                clusters_of,
                migrated::{MigratedEnds, read_migrated_ends},
            },
        },
        problem::Problem,
    },
    time::now_ms,
};

/// The due times of this many waiting retries are read in each partition, oldest first.
const RECORDS_PER_PARTITION: i64 = 1000;

/// The waiting retries of one group.
#[derive(Debug, Clone, Default)]
pub(crate) struct Retries {
    /// `None` if the group has no retry topic, or if that is unknown.
    pub(crate) topic: Option<TopicName>,
    pub(crate) waiting: Figure,
    /// The time since the most overdue retry was due, in milliseconds. It is 0 if none is due.
    pub(crate) overdue_ms: Figure,
    /// The clusters on which waiting retries were found.
    pub(crate) clusters: BTreeSet<ClusterName>,
    /// The group or the reader of its retry topic is suspended, so no retry is expected to run.
    pub(crate) is_suspended: bool,
}

impl Retries {
    pub(super) fn unknown(failure: Problem) -> Self {
        let figure = Figure::unknown(failure);
        Self { waiting: figure.clone(), overdue_ms: figure, ..Self::default() }
    }

    fn add(&mut self, other: Self) {
        self.waiting.add(other.waiting);
        self.overdue_ms.raise(other.overdue_ms);
        self.clusters.extend(other.clusters);
    }
}

/// One retry topic, with the due times that earlier counts have read.
#[derive(Default)]
pub(super) struct RetryTopic {
    indexes: HashMap<ClusterName, Index<Due>>,
}

enum Due {
    /// The time in the record's header.
    Stored(u64),
    /// The timestamp of a record that the SDK has not written, and that a member handles at once.
    Foreign(Option<u64>),
}

/// The group that reads a retry topic.
struct Reader {
    name: GroupName,
    /// `None` if it is not registered.
    entry: Option<GroupMeta>,
}

impl RetryTopic {
    /// Also returns a warning for each cluster that was left out.
    pub(super) async fn count(
        &mut self,
        context: &Context,
        survey: &Survey,
        link: &Link,
    ) -> (Retries, Vec<String>) {
        let mut warnings = Vec::new();
        let earlier = std::mem::take(self);
        let counted = if survey.is_unused(&link.topic) {
            Ok(Some(Retries::default()))
        } else {
            self.count_copies(context, survey, link, earlier, &mut warnings).await
        };
        let counted = counted.unwrap_or_else(|failure| Some(Retries::unknown(failure.into())));
        let retries = counted.map(|retries| Retries { topic: Some(link.topic.clone()), ..retries });
        (retries.unwrap_or_default(), warnings)
    }

    /// Returns `None` if the topic is an application's own, which only has the name of a retry topic.
    async fn count_copies(
        &mut self,
        context: &Context,
        survey: &Survey,
        link: &Link,
        mut earlier: Self,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Retries>, CommandError> {
        let topic = &link.topic;
        let mut hosts = Hosts::read(context, topic).await?;
        survey.require(topic, &hosts)?;
        let reader = Reader::read(context, topic).await?;
        hosts.active.extend(reader.entry.iter().flat_map(|it| clusters_of(&it.cluster, it.gate.as_ref())));
        // Until the cutover, the target has only copied records, or those of an earlier stay.
        let early = hosts.migration.as_ref().filter(|record| record.phase.is_before_the_flip());
        let unused_target = early.and_then(|it| it.to.as_ref().filter(|_| it.to != it.from));

        let mut copies = survey.copies(topic);
        copies.retain(|(cluster, _)| Some(cluster) != unused_target);
        // Of two names for one cluster, the one that is in use counts.
        copies.sort_by_key(|(cluster, _)| !hosts.active.contains(cluster));
        let is_suspended = reader.entry.as_ref().is_some_and(|entry| entry.suspend);
        let mut total = Retries { is_suspended, ..Retries::default() };
        let mut counted: Vec<TopicCopy> = Vec::new();
        let mut has_foreign_records = false;
        for (cluster, copy) in copies {
            let is_active = hosts.active.contains(&cluster);
            let copy = match copy {
                Ok(copy) if !copy.is_used || counted.iter().any(|it| it.is_alias_of(&copy)) => continue,
                Ok(copy) => copy,
                Err(failure) if is_active => {
                    total.add(Retries::unknown(failure));
                    continue;
                }
                Err(failure) => {
                    warnings
                        .push(format!("{}; any retries that were left there are missing", failure.message));
                    continue;
                }
            };
            let mut index = earlier.indexes.remove(&cluster).unwrap_or_default();
            let found = count_copy(context, &copy, &hosts, &reader, &mut index).await;
            let is_foreign = index.values().next().is_some()
                && index.values().all(|due| matches!(due, Due::Foreign(_)))
                && (!link.is_confirmed || !is_active);
            if is_foreign {
                has_foreign_records |= is_active;
            } else {
                total.add(found.unwrap_or_else(|failure| Retries::unknown(failure.into())));
            }
            self.indexes.insert(cluster, index);
            counted.push(copy);
        }
        Ok((!has_foreign_records || !total.waiting.is_zero()).then_some(total))
    }
}

impl Reader {
    async fn read(context: &Context, topic: &TopicName) -> Result<Self, CommandError> {
        let name = GroupName::new(topic.as_str())?;
        let entry = match context.admin().await?.group(&name).await {
            Err(AdminError::Missing { .. }) => None,
            entry => entry?.for_topic(topic),
        };
        Ok(Self { name, entry })
    }
}

async fn count_copy(
    context: &Context,
    copy: &TopicCopy,
    hosts: &Hosts,
    reader: &Reader,
    index: &mut Index<Due>,
) -> Result<Retries, CommandError> {
    // A retry that becomes due after its offset was read may have been handled in time.
    let now_ms = now_ms();
    let waiting = waiting_offsets(context, copy, hosts, reader).await?;
    let first = |it: &LogRange| LogRange { low: it.low, high: it.high.min(it.low + RECORDS_PER_PARTITION) };
    let window = copy.with_ranges(waiting.iter().map(first).collect());
    let mut overdue_ms = Figure::truncated_if(window.ranges != waiting);
    overdue_ms.raise(index.update(context, window, &reader.name, READ_LIMIT, |it| Some(Due::of(it))).await);
    let earliest_ms = index.values().filter_map(Due::time_ms).min();
    overdue_ms.raise(Figure::exact(now_ms.saturating_sub(earliest_ms.unwrap_or(now_ms))));
    let count: u64 = waiting.iter().map(|range| range.high.abs_diff(range.low)).sum();
    let clusters = BTreeSet::from_iter((count > 0).then(|| copy.spec.name.clone()));
    Ok(Retries { waiting: Figure::exact(count), overdue_ms, clusters, ..Retries::default() })
}

/// Returns the offsets that the reader has yet to handle in each partition.
async fn waiting_offsets(
    context: &Context,
    copy: &TopicCopy,
    hosts: &Hosts,
    reader: &Reader,
) -> Result<Vec<LogRange>, CommandError> {
    let client = Arc::clone(&copy.client);
    let cluster = copy.spec.name.clone();
    let group = reader.name.clone();
    let topic = copy.topic.clone();
    let timeout = context.timeout();
    let offsets = run_blocking(move || {
        GroupOffsets::fetch(&*client, &group, &topic, timeout).map_err(|error| {
            let what = format!("cannot read the lag of group {group} on topic {topic}");
            CommandError::Cluster { cluster, what, error }
        })
    });
    let GroupOffsets { committed, logs, .. } = offsets.await?;
    let migrated = if committed.len() < logs.len() {
        migrated_records(context, copy, hosts, reader).await?
    } else {
        MigratedEnds::None
    };
    let ranges = (0..).zip(&logs).enumerate().map(|(index, (partition, log))| {
        // A reader commits only the partitions that it has read, so its other offsets say nothing.
        let start = committed.get(&partition).copied().or(migrated.start(index, log.high, false));
        let low = unread_offsets(start, log.low..log.high).start;
        LogRange { low, high: log.high }
    });
    Ok(ranges.collect())
}

/// Returns the end of the records that need no reader on this cluster, because of a migration.
async fn migrated_records(
    context: &Context,
    copy: &TopicCopy,
    hosts: &Hosts,
    reader: &Reader,
) -> Result<MigratedEnds, CommandError> {
    let cluster = &copy.spec.name;
    if let Some(record) = &hosts.migration {
        if !hosts.active.contains(cluster) && hosts.all.contains(cluster) {
            return Ok(MigratedEnds::WholeLog);
        }
        if record.to.as_ref() != Some(cluster) || record.history_copy.is_none() {
            return Ok(MigratedEnds::None);
        }
        // The reader starts behind the copied history, and may not have an offset there yet.
        let path = path::migration_offsets(&copy.topic);
        let node = context.registry().await?.read(&path).await.map_err(AdminError::from)?;
        let offsets = node.map_or(Ok(None), |node| CutoverOffsets::parse(&path, &node.data));
        let offsets = offsets.map_err(AdminError::Unreadable)?.filter(|offsets| offsets.id == record.id);
        let ends = |it: CutoverOffsets| MigratedEnds::Offsets { migration: it.id, ends: it.base_start };
        return Ok(offsets.map_or(MigratedEnds::None, ends));
    }
    if hosts.active.contains(cluster) {
        return Ok(MigratedEnds::None);
    }
    let ends = read_migrated_ends(context, &copy.topic).await?.and_then(|mut ends| ends.remove(cluster));
    match (ends, &reader.entry) {
        (Some(ends), Some(entry)) => ends.for_group(context, &reader.name, entry).await,
        (ends, _) => Ok(ends.unwrap_or(MigratedEnds::None)),
    }
}

impl Due {
    fn of(record: &Record<'_>) -> Self {
        let header = record.headers.iter().find(|header| header.name == DUE_HEADER);
        let stored = header.and_then(|header| str::from_utf8(header.value?).ok()?.parse().ok());
        stored.map_or(Self::Foreign(record.timestamp_ms.and_then(|ms| ms.try_into().ok())), Self::Stored)
    }

    fn time_ms(&self) -> Option<u64> {
        match self {
            Self::Stored(ms) => Some(*ms),
            Self::Foreign(ms) => *ms,
        }
    }
}
