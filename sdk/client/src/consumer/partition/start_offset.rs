//! Collects the inputs of [`StartQuery::decide`] from the cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use zms_core::{
    consumer::{
        commit_metadata::{CommitContext, CommitOrigin, GroupStart},
        start_offset::{GroupHistory, ObservedCommit, StartNotice, StartOffset, StartQuery, StartRule},
    },
    metadata::ConsumeFrom,
};

use super::{
    assigned::{AssignedPartitions, PartitionState},
    history::FirstAssignment,
    log_ranges::log_ranges,
    offset_reset::detect_recreated_topic,
    replay::Replay,
};
use crate::engine::{CommittedOffset, ConsumerControl, EngineError, LogState};

/// The inputs that come from the route and the subscription's options.
#[derive(Debug, Clone, Default)]
pub(crate) struct StartOffsetPolicy {
    /// The start offsets of a running migration.
    pub(crate) migration: Option<StartRule>,
    /// The end of the copied history, for a consumer with offsets of its own that has read those records on the source.
    pub(crate) after_copy: Option<StartRule>,
    pub(crate) consume_from: ConsumeFrom,
    /// Set if the consumer comes from another cluster; see [`GroupHistory::Switched`].
    pub(crate) arrival: Option<Vec<i64>>,
    /// The offsets that the application passed to `start_at` for this cluster.
    pub(crate) explicit: BTreeMap<i32, i64>,
    /// An earlier client of the subscription read a deleted topic of the same name.
    pub(crate) topic_recreated: bool,
}

impl StartOffsetPolicy {
    /// The history, unless it depends on the group's offsets.
    fn history(&self) -> Option<GroupHistory<'_>> {
        match self.migration.as_ref().or(self.after_copy.as_ref()) {
            Some(rule) => Some(GroupHistory::Migrating(rule)),
            None if self.topic_recreated => Some(GroupHistory::TopicRecreated),
            None => self.arrival.as_deref().map(GroupHistory::Switched),
        }
    }
}

/// Looks up where `partitions` start. Partitions that the cluster does not answer for in time are left out.
pub(crate) fn start_offsets(
    assigned: &AssignedPartitions,
    control: &dyn ConsumerControl,
    partitions: &[i32],
    timeout: Duration,
) -> BTreeMap<i32, StartOffset> {
    if assigned.awaits_cutover() {
        return BTreeMap::new();
    }
    look_up(assigned, control, partitions, Instant::now() + timeout).unwrap_or_else(|error| {
        assigned.store_error(Some(error));
        BTreeMap::new()
    })
}

fn look_up(
    assigned: &AssignedPartitions,
    control: &dyn ConsumerControl,
    partitions: &[i32],
    deadline: Instant,
) -> Result<BTreeMap<i32, StartOffset>, EngineError> {
    let remaining = || deadline.saturating_duration_since(Instant::now());
    let first = assigned.shared.history.record_assignment(&assigned.origin.topic);
    let topic = control.topic_metadata(remaining())?;
    let (topic_id, partition_count) = (topic.and_then(|topic| topic.id), topic.map(|topic| topic.partitions));
    let cluster = topic.and_then(|topic| topic.cluster);
    if detect_recreated_topic(assigned, topic_id) {
        // The next client starts the partitions.
        return Ok(BTreeMap::new());
    }
    let identified = assigned.identify(control, topic_id, partitions, remaining())?;
    if let Some(id) = topic_id {
        assigned.committer.common_metadata().topic_id = Some(id);
        assigned.committer.common_metadata().cluster = cluster;
        assigned.policy().topic_recreated |= assigned.shared.history.record_topic_id(&assigned.origin, id);
    }
    let policy = assigned.policy().clone();
    let mut commits = control.committed(partitions, remaining())?;
    let history = match policy.history() {
        Some(history) => history,
        None if policy.consume_from == ConsumeFrom::Earliest => GroupHistory::Established,
        None => {
            if commits.len() < partitions.len() {
                let count =
                    partition_count.or_else(|| partitions.iter().map(|partition| partition + 1).max());
                let all: BTreeSet<i32> = (0..count.unwrap_or(0)).chain(partitions.iter().copied()).collect();
                commits = control.committed(&Vec::from_iter(all), remaining())?;
            }
            // Partitions that `start_at` leaves out follow `consume_from`.
            let others = commits.iter().filter(|commit| !policy.explicit.contains_key(&commit.partition));
            group_history(assigned, others, first, partition_count)
        }
    };
    let commits: BTreeMap<i32, &CommittedOffset> =
        commits.iter().map(|commit| (commit.partition, commit)).collect();
    if let Some((stored, copy)) = assigned.stored.as_ref().zip(assigned.copy()) {
        for &partition in partitions {
            stored.read(partition, commits.get(&partition).copied(), &copy.log_id(partition));
        }
    }
    let (logs, failure) = log_ranges(control, partitions, remaining());
    assigned.store_error(failure);
    let logs = logs.into_iter().filter(|(partition, _)| identified.contains_key(partition));
    let queries = logs.map(|(partition, log)| StartQuery {
        partition,
        log: log.low..log.high,
        topic_id,
        cluster,
        committed: commits.get(&partition).map(|commit| ObservedCommit {
            offset: commit.offset,
            metadata: &commit.metadata,
            is_explicit: policy.explicit.get(&partition) == Some(&commit.offset),
        }),
        consume_from: policy.consume_from,
        history,
        timestamp_offset: None,
    });
    let queries = queries.map(|query| {
        let is_replaced = assigned.is_replaced(query.partition);
        without_outdated_commit(identified[&query.partition], is_replaced, query)
    });
    let (timed, mut complete): (Vec<_>, Vec<_>) = queries.partition(|query| query.timestamp().is_some());
    // Timestamps are looked up after the log ends, so that a record appended in between is not skipped.
    match with_timestamp_offsets(control, timed, remaining()) {
        Ok(timed) => complete.extend(timed),
        Err(error) => assigned.store_error(Some(error)),
    }
    let mut starts = BTreeMap::new();
    for query in complete {
        let mut start = query.decide();
        if let Some(StartNotice::BeyondLogEnd(offset)) = start.notice {
            match control.truncation(query.partition, offset, remaining()) {
                Ok(truncation) => start.offset = truncation.unwrap_or(start.offset),
                Err(error) => {
                    assigned.store_error(Some(error));
                    continue;
                }
            }
        }
        if let Some(offset) = take_sought_offset(assigned, &query).filter(|offset| *offset > start.offset) {
            start = StartOffset::uncommitted(offset);
        }
        if let Some(commit) = commits.get(&query.partition).filter(|_| start.committed.is_some()) {
            resume_replay(assigned, commit);
        }
        starts.insert(query.partition, start);
    }
    Ok(starts)
}

/// Returns where a seek that the application has made on a former cluster leads in this log.
fn take_sought_offset(assigned: &AssignedPartitions, query: &StartQuery<'_>) -> Option<i64> {
    // A secondary shares the visit, but reads another cluster.
    let visit =
        assigned.shared.visit.lock().clone().filter(|it| it.stay.cluster == assigned.origin.cluster)?;
    let offset = assigned.shared.sought_offsets.lock().get_mut(&query.partition)?.remove(&visit.stay.id)?;
    Some(offset.min(query.log.end))
}

/// Takes over the seek that a partition's last owner has left unfinished. A seek of this member during the
/// lookup takes precedence.
fn resume_replay(assigned: &AssignedPartitions, commit: &CommittedOffset) {
    if let Some(replay) = Replay::of_commit(&assigned.origin.cluster, commit)
        && assigned.states().get(&commit.partition).is_none_or(PartitionState::is_unresolved)
    {
        assigned.shared.replays.lock().entry(commit.partition).or_insert(replay);
    }
}

/// Drops a commit that may have been made on an earlier log, for brokers whose commits do not name theirs.
fn without_outdated_commit(log: LogState, is_replaced: bool, query: StartQuery<'_>) -> StartQuery<'_> {
    let is_outdated = log == LogState::Recreated { outdates_commit: true }
        && query.committed.is_some_and(|commit| !commit.is_explicit);
    match query.history {
        GroupHistory::Migrating(_) if is_outdated && !is_replaced => StartQuery { committed: None, ..query },
        _ if is_outdated || is_replaced => {
            StartQuery { committed: None, history: GroupHistory::TopicRecreated, ..query }
        }
        _ => query,
    }
}

/// Derives the history from the group's commits, and passes the group's start on to this client's commits.
fn group_history<'a>(
    assigned: &AssignedPartitions,
    commits: impl Iterator<Item = &'a CommittedOffset>,
    first: FirstAssignment,
    partition_count: Option<i32>,
) -> GroupHistory<'static> {
    let contexts: Vec<_> =
        commits.map(|commit| CommitContext::decode(commit.offset, &commit.metadata)).collect();
    let mut own = assigned.committer.common_metadata();
    let current = contexts
        .iter()
        .filter(|context| context.origin(own.topic_id, own.cluster) != CommitOrigin::DeletedTopic);
    let starts = current.filter_map(|context| context.group_start).chain(own.group_start);
    own.group_start = starts.min_by_key(|start| start.timestamp_ms);
    match own.group_start {
        Some(start) => GroupHistory::Started(start),
        None if !contexts.is_empty() => GroupHistory::Established,
        None => {
            let start = GroupStart {
                timestamp_ms: first.timestamp_ms,
                partitions: partition_count.unwrap_or(i32::MAX),
            };
            own.group_start = Some(start);
            if first.is_current { GroupHistory::New } else { GroupHistory::Started(start) }
        }
    }
}

/// Completes queries that all need the same timestamp. Those that the cluster does not answer for are left out.
fn with_timestamp_offsets<'a>(
    control: &dyn ConsumerControl,
    queries: Vec<StartQuery<'a>>,
    timeout: Duration,
) -> Result<Vec<StartQuery<'a>>, EngineError> {
    let Some(timestamp) = queries.first().and_then(StartQuery::timestamp) else { return Ok(queries) };
    let partitions: Vec<i32> = queries.iter().map(|query| query.partition).collect();
    let offsets: BTreeMap<_, _> =
        control.offsets_for_times(&partitions, timestamp, timeout)?.into_iter().collect();
    let complete = |query: StartQuery<'a>| {
        Some(StartQuery { timestamp_offset: *offsets.get(&query.partition)?, ..query })
    };
    Ok(queries.into_iter().filter_map(complete).collect())
}
