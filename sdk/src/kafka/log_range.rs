//! Where logs begin and end.

use std::{collections::BTreeMap, time::Duration};

use rdkafka::{
    TopicPartitionList,
    client::{Client, ClientContext},
};

use super::{
    error::{coded, failure},
    ffi::{self, End, ErrorCode, LogEnds},
};
use crate::engine::{EngineError, FailureKind, LogRange};

/// The logs of these partitions, in this order.
pub(super) fn log_ranges<C: ClientContext>(
    client: &Client<C>,
    topic: &str,
    partitions: &[i32],
    limit: Duration,
) -> Result<Vec<LogRange>, EngineError> {
    let (found, failure) = known_log_ranges(client, topic, partitions, limit)?;
    if let Some(failure) = failure {
        return Err(failure);
    }
    in_order(topic, partitions, found)
}

fn in_order<T>(topic: &str, partitions: &[i32], mut found: BTreeMap<i32, T>) -> Result<Vec<T>, EngineError> {
    let missing = |partition: &i32| failure(FailureKind::Other, format!("no answer for {topic}/{partition}"));
    partitions.iter().map(|partition| found.remove(partition).ok_or_else(|| missing(partition))).collect()
}

/// Ends of all of these partitions, each kind in the order of the partitions.
pub(super) fn log_ends<C: ClientContext, const N: usize>(
    client: &Client<C>,
    topic: &str,
    partitions: &[i32],
    (kinds, limit): ([End; N], Duration),
) -> Result<[Vec<i64>; N], EngineError> {
    // All are asked before the first is waited for.
    let asked = kinds.map(|end| ffi::ask_log_ends(client, list_of(topic, partitions), end, limit));
    let mut found = [const { Vec::new() }; N];
    for (ends, asked) in found.iter_mut().zip(asked) {
        let mut failure = None;
        let known = self::ends(topic, asked.map_err(|code| named(topic, None, code))?, &mut failure)?;
        if let Some(failure) = failure {
            return Err(failure);
        }
        *ends = in_order(topic, partitions, known)?;
    }
    Ok(found)
}

/// The logs of those of these partitions that answer, and why another does not: two requests to each of their
/// leaders, at the same time.
pub(super) fn known_log_ranges<C: ClientContext>(
    client: &Client<C>,
    topic: &str,
    partitions: &[i32],
    limit: Duration,
) -> Result<(BTreeMap<i32, LogRange>, Option<EngineError>), EngineError> {
    let ask = |end| {
        let list = list_of(topic, partitions);
        ffi::ask_log_ends(client, list, end, limit).map_err(|code| named(topic, None, code))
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

fn list_of(topic: &str, partitions: &[i32]) -> TopicPartitionList {
    let mut list = TopicPartitionList::with_capacity(partitions.len());
    for partition in partitions {
        list.add_partition(topic, *partition);
    }
    list
}

fn ends(
    topic: &str,
    asked: LogEnds,
    failure: &mut Option<EngineError>,
) -> Result<BTreeMap<i32, i64>, EngineError> {
    let mut found = BTreeMap::new();
    for entry in asked.answer().map_err(|code| named(topic, None, code))? {
        match entry.error {
            ErrorCode::NO_ERROR if entry.offset >= 0 => {
                found.insert(entry.partition, entry.offset);
            }
            // So the library shows a partition whose leader did not answer: without an error, and with a number that is
            // no offset.
            ErrorCode::NO_ERROR => {
                *failure = Some(named(topic, Some(entry.partition), ErrorCode::OPERATION_TIMED_OUT));
            }
            code => *failure = Some(named(topic, Some(entry.partition), code)),
        }
    }
    Ok(found)
}

fn named(topic: &str, partition: Option<i32>, code: ErrorCode) -> EngineError {
    let place = partition.map_or_else(|| topic.to_owned(), |partition| format!("{topic}/{partition}"));
    // librdkafka forgets the leaders when all brokers are down.
    if code == ErrorCode::NO_ENT {
        return failure(
            FailureKind::Unreachable,
            format!("ends of the log of {place}: no leader is available"),
        );
    }
    EngineError { reason: format!("ends of the log of {place}: {code}"), ..coded(code) }
}
