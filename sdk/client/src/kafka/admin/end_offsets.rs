//! Reads the log end offsets of many topics in batches.

use std::{collections::BTreeMap, time::Duration};

use rdkafka::TopicPartitionList;
use zms_core::metadata::name::TopicName;

use super::KafkaAdmin;
use crate::{
    engine::{EngineError, FailureKind},
    kafka::{
        error::{failure, from_code},
        ffi::{self, Client, End, ErrorCode, ListEntry},
    },
};

/// Partitions per `ListOffsets` call. librdkafka merges the responses in quadratic time.
const BATCH: usize = 1000;
/// Up to this many topics are looked up by name, which is cheaper than the metadata of a whole cluster.
const BY_NAME: usize = 8;

/// Returns a result for each of `topics`, in order. `timeout` applies to each request.
pub(super) fn end_offsets(
    admin: &KafkaAdmin,
    topics: &[TopicName],
    timeout: Duration,
) -> Result<Vec<Result<Vec<i64>, EngineError>>, EngineError> {
    let counts = partition_counts(admin, topics, timeout)?;
    let mut partitions = Vec::new();
    for (topic, count) in &counts {
        partitions.extend((0..*count.as_ref().unwrap_or(&0)).map(|partition| (*topic, partition)));
    }
    let found = list_offsets(admin.client(), &partitions, End::High, timeout)?;
    let offsets = |topic: &TopicName| {
        let offset = |partition| match found.get(&(topic.to_string(), partition)) {
            Some(entry) if entry.error != ErrorCode::NO_ERROR => Err(from_code(entry.error)),
            Some(entry) if entry.offset >= 0 => Ok(entry.offset),
            _ => {
                Err(failure(FailureKind::Unreachable, format!("no leader of {topic}/{partition} responded")))
            }
        };
        (0..counts[topic.as_str()].clone()?).map(offset).collect()
    };
    Ok(topics.iter().map(offsets).collect())
}

/// Returns the response for each partition that has a leader. `timeout` applies to each request.
pub(super) fn list_offsets(
    client: &Client,
    partitions: &[(&str, i32)],
    end: End,
    timeout: Duration,
) -> Result<BTreeMap<(String, i32), ListEntry>, EngineError> {
    let mut found = BTreeMap::new();
    for batch in partitions.chunks(BATCH) {
        let mut list = TopicPartitionList::with_capacity(batch.len());
        for (topic, partition) in batch {
            list.add_partition(topic, *partition);
        }
        match ffi::request_log_ends(client, list, end, timeout).and_then(ffi::LogEnds::response) {
            Ok(entries) => found.extend(entries.into_iter().map(|(topic, it)| ((topic, it.partition), it))),
            // No partition of this batch has a leader.
            Err(ErrorCode::NO_ENT) => {}
            Err(code) => return Err(from_code(code)),
        }
    }
    Ok(found)
}

fn partition_counts<'a>(
    admin: &KafkaAdmin,
    topics: &'a [TopicName],
    timeout: Duration,
) -> Result<BTreeMap<&'a str, Result<i32, EngineError>>, EngineError> {
    let all = (topics.len() > BY_NAME).then(|| ffi::partition_counts(admin.client(), timeout));
    let all = all.transpose().map_err(from_code)?;
    let mut counts = BTreeMap::new();
    for topic in topics {
        let count = match all.as_ref().map(|all| all.get(topic.as_str())) {
            Some(Some(count)) => count.map_err(from_code),
            Some(None) => {
                let reason = format!("topic {topic} does not exist, or this identity lacks Describe on it");
                Err(failure(FailureKind::UnknownTopic, reason))
            }
            None => match admin.overview(topic, timeout).map_err(from_code) {
                Err(error) if error.kind == FailureKind::Unreachable => return Err(error),
                result => result.map(|it| i32::try_from(it.partitions.len()).unwrap_or(i32::MAX)),
            },
        };
        counts.insert(topic.as_str(), count);
    }
    Ok(counts)
}
