//! Looks up log offsets, and converts committed offsets to and from librdkafka's partition lists.

use std::{collections::BTreeMap, time::Duration};

use rdkafka::{Offset, TopicPartitionList, client::ClientContext};

use super::{
    error::{failure, from_code, in_context, other},
    ffi::{self, Client, Consumer, End, ErrorCode, ListEntry, LogEnds, RebalanceHandler},
};
use crate::engine::{CommittedOffset, EngineError, FailureKind, LogRange, Start};

/// Returns the log range of every partition, in the given order.
pub(super) fn log_ranges(
    client: &Client,
    topic: &str,
    partitions: &[i32],
    timeout: Duration,
) -> Result<Vec<LogRange>, EngineError> {
    match known_log_ranges(client, topic, partitions, timeout)? {
        (_, Some(failure)) => Err(failure),
        (found, None) => in_order(topic, partitions, found),
    }
}

fn in_order<T>(topic: &str, partitions: &[i32], mut found: BTreeMap<i32, T>) -> Result<Vec<T>, EngineError> {
    let missing =
        |partition: &i32| failure(FailureKind::Other, format!("no response for {topic}/{partition}"));
    partitions.iter().map(|partition| found.remove(partition).ok_or_else(|| missing(partition))).collect()
}

/// Returns the offsets of each of `kinds` for every partition, in the given order.
pub(super) fn log_ends<const N: usize>(
    client: &Client<impl ClientContext>,
    topic: &str,
    partitions: &[i32],
    kinds: [End; N],
    timeout: Duration,
) -> Result<[Vec<i64>; N], EngineError> {
    // All requests are sent before the first response is awaited.
    let requests =
        kinds.map(|end| ffi::request_log_ends(client, partition_list(topic, partitions), end, timeout));
    let mut found = [const { Vec::new() }; N];
    for (offsets, request) in found.iter_mut().zip(requests) {
        let mut failure = None;
        let request = request.map_err(|code| list_offsets_error(topic, None, code))?;
        let known = ends(topic, request, &mut failure)?;
        if let Some(failure) = failure {
            return Err(failure);
        }
        *offsets = in_order(topic, partitions, known)?;
    }
    Ok(found)
}

/// Returns the log ranges that are available, and the error of a partition that failed. Sends two concurrent requests to
/// each leader.
pub(super) fn known_log_ranges(
    client: &Client<impl ClientContext>,
    topic: &str,
    partitions: &[i32],
    timeout: Duration,
) -> Result<(BTreeMap<i32, LogRange>, Option<EngineError>), EngineError> {
    let ask = |end| {
        let list = partition_list(topic, partitions);
        ffi::request_log_ends(client, list, end, timeout)
            .map_err(|code| list_offsets_error(topic, None, code))
    };
    let (low, high) = (ask(End::Low)?, ask(End::High)?);
    let (mut failure, mut ranges) = (None, BTreeMap::new());
    let low = ends(topic, low, &mut failure)?;
    for (partition, high) in ends(topic, high, &mut failure)? {
        if let Some(low) = low.get(&partition) {
            ranges.insert(partition, LogRange { low: *low, high });
        }
    }
    Ok((ranges, failure))
}

pub(super) fn partition_list(topic: &str, partitions: &[i32]) -> TopicPartitionList {
    let mut list = TopicPartitionList::with_capacity(partitions.len());
    for partition in partitions {
        list.add_partition(topic, *partition);
    }
    list
}

fn ends(
    topic: &str,
    requests: LogEnds,
    failure: &mut Option<EngineError>,
) -> Result<BTreeMap<i32, i64>, EngineError> {
    let mut found = BTreeMap::new();
    for (_, entry) in requests.response().map_err(|code| list_offsets_error(topic, None, code))? {
        match entry.error {
            ErrorCode::NO_ERROR if entry.offset >= 0 => {
                found.insert(entry.partition, entry.offset);
            }
            // If a leader does not respond, librdkafka reports no error and a negative offset.
            ErrorCode::NO_ERROR => {
                *failure =
                    Some(list_offsets_error(topic, Some(entry.partition), ErrorCode::OPERATION_TIMED_OUT));
            }
            code => *failure = Some(list_offsets_error(topic, Some(entry.partition), code)),
        }
    }
    Ok(found)
}

fn list_offsets_error(topic: &str, partition: Option<i32>, code: ErrorCode) -> EngineError {
    let subject = partition.map_or_else(|| topic.to_owned(), |partition| format!("{topic}/{partition}"));
    let context = format!("cannot list the offsets of {subject}");
    // librdkafka forgets the leaders when all brokers are down.
    if code == ErrorCode::NO_ENT {
        return failure(FailureKind::Unreachable, format!("{context}: no leader is available"));
    }
    in_context(code, &context)
}

pub(super) fn offset_of(start: Start) -> Offset {
    match start {
        Start::Earliest => Offset::Beginning,
        Start::Latest => Offset::End,
        Start::At(offset) => Offset::Offset(offset),
    }
}

/// Converts pairs of partition and offset to a librdkafka partition list.
pub(super) fn position_list(
    topic: &str,
    offsets: impl IntoIterator<Item = (i32, i64)>,
) -> Result<TopicPartitionList, EngineError> {
    let mut list = TopicPartitionList::new();
    for (partition, offset) in offsets {
        list.add_partition_offset(topic, partition, Offset::Offset(offset)).map_err(other)?;
    }
    Ok(list)
}

/// Like [`position_list`], with the commit metadata.
pub(super) fn offset_list(
    topic: &str,
    offsets: &[CommittedOffset],
) -> Result<TopicPartitionList, EngineError> {
    let mut list = TopicPartitionList::with_capacity(offsets.len());
    for position in offsets {
        let mut entry = list.add_partition(topic, position.partition);
        entry.set_offset(Offset::Offset(position.offset)).map_err(other)?;
        if !position.metadata.is_empty() {
            entry.set_metadata(&position.metadata);
        }
    }
    Ok(list)
}

/// Returns the first error in a commit response.
pub(super) fn commit_result(
    topic: &str,
    response: Result<Vec<ListEntry>, ErrorCode>,
) -> Result<(), EngineError> {
    let failed = response.map_err(from_code)?.into_iter().find(|entry| entry.error != ErrorCode::NO_ERROR);
    let Some(ListEntry { partition, offset, error, .. }) = failed else { return Ok(()) };
    Err(in_context(error, &format!("commit of {topic}/{partition} at {offset}")))
}

/// Returns each partition's first offset at or after a time, or `None` if it has no such record.
pub(super) fn offsets_for_times<C: RebalanceHandler>(
    consumer: &Consumer<C>,
    mut list: TopicPartitionList,
    timestamp_ms: i64,
    timeout: Duration,
) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
    // Negative values are librdkafka's special offsets, and no record is older than the epoch.
    list.set_all_offsets(Offset::Offset(timestamp_ms.max(0))).map_err(other)?;
    let entries = consumer.offsets_for_times(&mut list, timeout).map_err(from_code)?;
    let failed = entries.iter().find(|entry| entry.error != ErrorCode::NO_ERROR);
    let answered = entries.iter().filter(|entry| entry.error == ErrorCode::NO_ERROR);
    // If there is no such record, librdkafka returns its negative constant for the end.
    let found: Vec<_> =
        answered.map(|entry| (entry.partition, Some(entry.offset).filter(|offset| *offset >= 0))).collect();
    match failed {
        Some(failed) if found.is_empty() => Err(from_code(failed.error)),
        _ => Ok(found),
    }
}

/// Converts an `OffsetFetch` response, omitting partitions without a committed offset.
pub(super) fn parse_committed(entries: Vec<ListEntry>) -> Result<Vec<CommittedOffset>, EngineError> {
    let mut offsets = Vec::with_capacity(entries.len());
    for ListEntry { partition, offset, metadata, error, .. } in entries {
        if error != ErrorCode::NO_ERROR {
            return Err(from_code(error));
        }
        if offset >= 0 {
            offsets.push(CommittedOffset { partition, offset, metadata });
        }
    }
    Ok(offsets)
}
