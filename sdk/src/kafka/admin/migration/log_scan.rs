//! Checks whether an offset range holds a record. Compaction, aborted transactions and transaction markers leave offsets
//! without one.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use rdkafka::client::DefaultClientContext;
use zms_core::metadata::name::TopicName;

use super::queries::partition_ends;
use crate::{
    engine::{EngineError, FailureKind},
    kafka::{
        admin::KafkaAdmin,
        config::ClientSettings,
        error::{failure, from_client_error, from_code},
        ffi::{Consumer, ErrorCode, deadline, position, remaining},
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
    let Range { start: from, end: to } = offsets;
    let reader = open_reader(admin, topic, ClientSettings::read_committed, [(partition, from)], timeout)?;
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

/// Opens a consumer that reads each partition from its offset.
pub(super) fn open_reader(
    admin: &KafkaAdmin,
    topic: &TopicName,
    configure: fn(ClientSettings) -> ClientSettings,
    offsets: impl IntoIterator<Item = (i32, i64)>,
    timeout: Duration,
) -> Result<Consumer<DefaultClientContext>, EngineError> {
    // librdkafka requires a `group.id`. The reader never joins the group.
    let reader = admin.open_consumer(&format!("zms-remainder-{topic}"), configure)?;
    reader.assign(&position_list(topic.as_str(), offsets)?).map_err(from_code)?;
    admin.confirm_identity(reader.client(), timeout)?;
    Ok(reader)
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
