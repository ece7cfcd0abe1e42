//! Checks which offsets hold a record. Compaction, aborted transactions and transaction markers leave offsets
//! without one.

use std::{
    collections::BTreeMap,
    ops::Range,
    time::{Duration, Instant},
};

use zms_core::metadata::name::TopicName;

use super::queries::partition_ends;
use crate::{
    engine::{EngineError, FailureKind},
    kafka::{
        admin::{KafkaAdmin, dry_run::Reader},
        config::ClientSettings,
        error::{failure, from_client_error, from_code},
        ffi::{ErrorCode, deadline, position, remaining},
        offsets::position_list,
    },
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Reads the range with `read_committed`, without joining a group.
pub(crate) fn has_records(
    admin: &KafkaAdmin,
    topic: &TopicName,
    partition: i32,
    offsets: Range<i64>,
    timeout: Duration,
) -> Result<bool, EngineError> {
    let deadline = deadline(timeout);
    let start = [(partition, offsets.start)];
    let read = |reader: &Reader| scan(admin, reader, topic, (partition, offsets.clone()), deadline);
    // An empty range lets a caller delete records, so only a new consumer may report one.
    if admin.with_shared_reader(topic, &position_list(topic.as_str(), start)?, timeout, read)? == Some(true) {
        return Ok(true);
    }
    read(&open_reader(admin, topic, ClientSettings::read_committed, start, remaining(deadline))?)
}

fn scan(
    admin: &KafkaAdmin,
    reader: &Reader,
    topic: &TopicName,
    (partition, Range { start: from, end: to }): (i32, Range<i64>),
    deadline: Instant,
) -> Result<bool, EngineError> {
    loop {
        let left = remaining(deadline);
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

/// Returns `true` if an offset of `ranges` has no record.
pub(super) fn has_gaps(
    admin: &KafkaAdmin,
    topic: &TopicName,
    ranges: &BTreeMap<i32, Range<i64>>,
    timeout: Duration,
) -> Result<bool, EngineError> {
    let deadline = deadline(timeout);
    let read = |reader: &Reader| {
        let mut unread = ranges.clone();
        while unread.values().any(|range| !range.is_empty()) {
            let left = remaining(deadline);
            if left.is_zero() {
                return Err(admin.name_cluster(&from_code(ErrorCode::OPERATION_TIMED_OUT), timeout));
            }
            match reader.poll(left, |record| (record.partition(), record.offset())) {
                Some(Ok((partition, offset))) => {
                    let expected = unread.get_mut(&partition).and_then(Iterator::next);
                    if expected.is_some_and(|expected| expected < offset) {
                        return Ok(true);
                    }
                }
                // A marker at the end of the log only shows in the consumer's position.
                Some(Err(error)) if error.code == ErrorCode::PARTITION_EOF => {
                    let reached = |partition| position(reader.client(), topic.as_str(), partition);
                    if unread.iter().any(|(at, range)| !range.is_empty() && reached(*at) > Some(range.start))
                    {
                        return Ok(true);
                    }
                }
                // The reader never joins its group.
                Some(Err(error)) if error.code != ErrorCode::GROUP_AUTHORIZATION_FAILED => {
                    return Err(from_client_error(&error));
                }
                _ => {}
            }
        }
        Ok(false)
    };
    let starts = ranges.iter().map(|(partition, range)| (*partition, range.start));
    match admin.with_shared_reader(topic, &position_list(topic.as_str(), starts.clone())?, timeout, read)? {
        Some(has_gaps) => Ok(has_gaps),
        None => read(&open_reader(admin, topic, ClientSettings::read_committed, starts, timeout)?),
    }
}

/// Opens a consumer that reads each partition from its offset.
pub(super) fn open_reader(
    admin: &KafkaAdmin,
    topic: &TopicName,
    configure: fn(ClientSettings) -> ClientSettings,
    offsets: impl IntoIterator<Item = (i32, i64)>,
    timeout: Duration,
) -> Result<Reader, EngineError> {
    let reader = admin.open_consumer(&reader_group(topic), configure)?;
    reader.assign(&position_list(topic.as_str(), offsets)?).map_err(from_code)?;
    admin.confirm_identity(reader.client(), timeout)?;
    Ok(reader)
}

/// librdkafka requires a `group.id`. A reader never joins the group.
pub(crate) fn reader_group(topic: &TopicName) -> String {
    format!("zms-remainder-{topic}")
}

/// Returns `true` if every leader rejects a fetch just above these offsets within the timeout.
///
/// `ListOffsets` hides the records above the high watermark, but a fetch reveals them: the leader responds with
/// `OFFSET_OUT_OF_RANGE` only beyond its log end offset.
pub(super) fn logs_end_at(
    admin: &KafkaAdmin,
    topic: &TopicName,
    offsets: &[i64],
    timeout: Duration,
) -> Result<bool, EngineError> {
    let deadline = deadline(timeout.saturating_add(admin.latency.allowance()));
    let above = (0..).zip(offsets.iter().map(|offset| offset + 1));
    let reader = open_reader(admin, topic, ClientSettings::without_offset_reset, above, remaining(deadline))?;
    // librdkafka reports the error once per partition, and only from the leader.
    let mut unconfirmed = offsets.len();
    while unconfirmed > 0 {
        let Some(left) = deadline.checked_duration_since(Instant::now()) else { return Ok(false) };
        match reader.poll(left, |_| ()) {
            Some(Ok(())) => return Ok(false),
            Some(Err(error)) if error.code == ErrorCode::AUTO_OFFSET_RESET => unconfirmed -= 1,
            Some(Err(error)) if error.code != ErrorCode::GROUP_AUTHORIZATION_FAILED => {
                return Err(from_client_error(&error));
            }
            _ => {}
        }
    }
    Ok(true)
}
