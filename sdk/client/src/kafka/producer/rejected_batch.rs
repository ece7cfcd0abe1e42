//! Finds the records of a failed batch that did not cause the failure, so that callers can retry them.
//!
//! A broker rejects a batch as a whole. librdkafka tells the records apart only when several are invalid; otherwise all get
//! the same error, and the cause is inferred here. At least one record of a rejected batch keeps its error, so a caller that
//! retries the others makes progress even if the inference is wrong.

use std::time::SystemTime;

use rdkafka::{error::RDKafkaErrorCode as Code, util::millis_to_epoch};

use super::Native;
use crate::{
    kafka::ffi::{DeliveryReport, ErrorCode},
    message::MessageRef,
};

/// Kafka 4's default of `message.timestamp.after.max.ms`. Old timestamps have no limit by default.
const FUTURE_LIMIT_MS: i64 = 3_600_000;

/// Sets the `retry_reason` of the reports whose error is not the record's fault.
pub(super) fn mark_retryable(native: &Native, reports: &mut [DeliveryReport]) {
    let summary = |report: &DeliveryReport| {
        Some(RecordSummary::of(&native.block_of(report.record())?.records().get(report.record().index())))
    };
    for batch in reports.chunk_by_mut(|_, next| next.continues_batch) {
        let error = batch[0].error;
        if let Some(code) = error.and_then(ErrorCode::known)
            && batch.iter().all(|report| report.error == error)
            && let Some(records) = batch.iter().map(summary).collect::<Option<Vec<_>>>()
        {
            let reasons = retry_reasons(code, &records, millis_to_epoch(SystemTime::now()));
            batch.iter_mut().zip(reasons).for_each(|(report, reason)| report.retry_reason = reason);
        }
    }
}

/// Returns whether librdkafka has removed a record's partition, as it does when the topic seems to be gone.
pub(super) fn is_partition_gone(code: ErrorCode) -> bool {
    matches!(code.known(), Some(Code::UnknownPartition | Code::BrokerDestroy))
}

/// The properties of a record that a broker validates.
#[derive(Debug, Clone, Copy)]
struct RecordSummary {
    has_key: bool,
    size: usize,
    timestamp_ms: Option<i64>,
    has_partition: bool,
}

impl RecordSummary {
    fn of(record: &MessageRef<'_>) -> Self {
        Self {
            has_key: record.key.is_some(),
            size: record.size(),
            timestamp_ms: record.timestamp_ms,
            has_partition: record.partition.is_some(),
        }
    }
}

/// For each record of a batch that failed with `code`: the reason to report if a retry may succeed. Empty if the error
/// applies to all records alike.
fn retry_reasons(code: Code, batch: &[RecordSummary], now_ms: i64) -> Vec<Option<&'static str>> {
    let mark = |reason, is_retryable: &dyn Fn(&RecordSummary) -> bool| {
        batch.iter().map(|record| is_retryable(record).then_some(reason)).collect()
    };
    match code {
        Code::InvalidRecord if batch.iter().any(|record| !record.has_key) => {
            mark("another record in its batch has no key", &|record| record.has_key)
        }
        Code::InvalidTimestamp => {
            let skew = |record: &RecordSummary| {
                record.timestamp_ms.map(|at| (at > now_ms + FUTURE_LIMIT_MS, at.abs_diff(now_ms)))
            };
            let worst = batch.iter().filter_map(skew).max();
            mark("another record in its batch has an invalid timestamp", &|record| skew(record) < worst)
        }
        Code::MessageSizeTooLarge | Code::MessageBatchTooLarge => {
            let largest = batch.iter().map(|record| record.size).max().unwrap_or(0);
            mark("its batch contained a much larger record", &|record| record.size < largest / 2)
        }
        // librdkafka reports `BrokerDestroy` for records that are still queued when it frees a removed partition.
        Code::UnknownPartition | Code::BrokerDestroy => {
            mark("the partition that it was assigned to no longer exists", &|record| !record.has_partition)
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_records_that_did_not_cause_the_error_are_retryable() {
        const NOW: i64 = 1_000 * FUTURE_LIMIT_MS;
        let valid = RecordSummary { has_key: true, size: 100, timestamp_ms: None, has_partition: false };
        let keyless = RecordSummary { has_key: false, ..valid };
        let at = |hours: i64| RecordSummary { timestamp_ms: Some(NOW + hours * FUTURE_LIMIT_MS), ..valid };
        for (code, batch, expected) in [
            (Code::InvalidRecord, [valid, keyless], Some(0)),
            (Code::InvalidRecord, [keyless, keyless], None),
            (Code::InvalidRecord, [valid, valid], None),
            (Code::InvalidTimestamp, [at(2), at(-500)], Some(1)),
            (Code::InvalidTimestamp, [at(0), at(-500)], Some(0)),
            (Code::InvalidTimestamp, [valid, valid], None),
            (Code::MessageSizeTooLarge, [RecordSummary { size: 900, ..valid }, valid], Some(1)),
            (Code::MessageSizeTooLarge, [valid, valid], None),
            (Code::UnknownPartition, [RecordSummary { has_partition: true, ..valid }, valid], Some(1)),
            (Code::BrokerDestroy, [RecordSummary { has_partition: true, ..valid }, valid], Some(1)),
            (Code::TopicAuthorizationFailed, [valid, keyless], None),
        ] {
            let reasons = retry_reasons(code, &batch, NOW).into_iter().enumerate();
            let retryable: Vec<_> = reasons.filter_map(|(index, reason)| reason.map(|_| index)).collect();
            assert_eq!(retryable, Vec::from_iter(expected), "{code:?} {batch:?}");
        }
    }
}
