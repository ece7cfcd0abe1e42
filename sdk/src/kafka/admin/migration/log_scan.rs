//! Checks whether an offset range holds a record. Compaction, aborted transactions and transaction markers leave offsets
//! without one.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use rdkafka::{Offset, TopicPartitionList, client::DefaultClientContext};
use zms_core::metadata::name::TopicName;

use super::queries::partition_ends;
use crate::{
    engine::{EngineError, FailureKind, OpenError},
    kafka::{
        admin::KafkaAdmin,
        config::ClientSettings,
        error::{failure, from_client_error, from_code, from_kafka_error},
        ffi::{Consumer, ErrorCode, deadline, position},
        tokens::needs_token,
    },
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Reads the range with `read_committed`, without joining a group.
pub(in crate::kafka) fn has_records(
    admin: &KafkaAdmin,
    topic: &TopicName,
    partition: i32,
    offsets: Range<i64>,
    timeout: Duration,
) -> Result<bool, EngineError> {
    let deadline = deadline(timeout);
    let Range { start: from, end: to } = offsets;
    let reader = open_reader(admin, topic).map_err(|error| failure(FailureKind::Other, error.to_string()))?;
    let mut assignment = TopicPartitionList::new();
    let added = assignment.add_partition_offset(topic.as_str(), partition, Offset::Offset(from));
    added.map_err(|error| from_kafka_error(&error))?;
    reader.assign(&assignment).map_err(from_code)?;
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            let reason = format!("{topic}/{partition} was not read from {from} to {to} in time");
            return Err(failure(FailureKind::Unreachable, reason));
        }
        match reader.poll(left.min(POLL_INTERVAL), |message| message.offset() < to) {
            Some(Ok(is_inside)) => return Ok(is_inside),
            // The reader is at the last stable offset. An open transaction may still add records to the range.
            Some(Err(error)) if error.code == ErrorCode::PARTITION_EOF => {
                return check_no_open_transaction(admin, topic, partition, to, left).map(|()| false);
            }
            // librdkafka looks up the coordinator of any `group.id`. Fetching from an explicit offset does not need it.
            Some(Err(error)) if error.code == ErrorCode::GROUP_AUTHORIZATION_FAILED => {}
            Some(Err(error)) => return Err(from_client_error(&error)),
            // There is no end-of-partition event while transaction markers keep arriving.
            None if position(reader.client(), topic.as_str(), partition) >= Some(to) => return Ok(false),
            None => {}
        }
    }
}

fn check_no_open_transaction(
    admin: &KafkaAdmin,
    topic: &TopicName,
    partition: i32,
    to: i64,
    timeout: Duration,
) -> Result<(), EngineError> {
    let ends = partition_ends(admin, topic, timeout)?;
    let stable = usize::try_from(partition).ok().and_then(|at| ends.get(at)).map_or(0, |ends| ends.stable);
    if stable >= to {
        return Ok(());
    }
    let reason = format!("an open transaction on {topic}/{partition} at {stable} hides the later records");
    Err(failure(FailureKind::Other, reason))
}

pub(super) fn open_reader(
    admin: &KafkaAdmin,
    topic: &TopicName,
) -> Result<Consumer<DefaultClientContext>, OpenError> {
    open_reader_with(admin, topic, ClientSettings::read_committed)
}

pub(super) fn open_reader_with(
    admin: &KafkaAdmin,
    topic: &TopicName,
    configure: fn(ClientSettings) -> ClientSettings,
) -> Result<Consumer<DefaultClientContext>, OpenError> {
    // librdkafka requires a `group.id`. The reader never joins the group.
    let settings = ClientSettings::admin(&admin.cluster)?.for_group(&format!("zms-remainder-{topic}"));
    let reader: Consumer<_> = configure(settings).open(DefaultClientContext)?;
    if needs_token(&admin.cluster) {
        admin.tokens.of(&admin.cluster.name).provide(reader.client());
    }
    Ok(reader)
}
