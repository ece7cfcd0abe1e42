//! Finds out whether a leader holds records above the high watermark.
//!
//! `ListOffsets` does not show them to a client. A fetch does: the leader responds with `OFFSET_OUT_OF_RANGE` only beyond its
//! log end offset, and with no records between the high watermark and that offset.

use std::time::{Duration, Instant};

use rdkafka::{Offset, TopicPartitionList};
use zms_core::metadata::name::TopicName;

use super::log_scan::open_reader_with;
use crate::{
    engine::{EngineError, FailureKind},
    kafka::{
        admin::KafkaAdmin,
        config::ClientSettings,
        error::{failure, from_client_error, from_code, from_kafka_error},
        ffi::{ErrorCode, deadline},
    },
};

/// Returns `true` if every leader rejects a fetch just above these offsets within the timeout.
pub(super) fn logs_end_at(
    admin: &KafkaAdmin,
    topic: &TopicName,
    offsets: &[i64],
    timeout: Duration,
) -> Result<bool, EngineError> {
    let deadline = deadline(timeout);
    let reader = open_reader_with(admin, topic, ClientSettings::without_offset_reset);
    let reader = reader.map_err(|error| failure(FailureKind::Other, error.to_string()))?;
    let mut assignment = TopicPartitionList::new();
    for (partition, offset) in (0..).zip(offsets) {
        let added = assignment.add_partition_offset(topic.as_str(), partition, Offset::Offset(offset + 1));
        added.map_err(|error| from_kafka_error(&error))?;
    }
    reader.assign(&assignment).map_err(from_code)?;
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
