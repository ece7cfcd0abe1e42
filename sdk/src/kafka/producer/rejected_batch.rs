//! Finds the records of a failed batch that did not cause the failure, so that callers can retry them.
//!
//! A broker rejects a batch as a whole. librdkafka tells the records apart only when several are invalid; otherwise all get
//! the same error, and the cause is inferred here. At least one record of a rejected batch keeps its error, so a caller that
//! retries the others makes progress even if the inference is wrong.

use std::{collections::BTreeMap, sync::Arc, time::SystemTime};

use rdkafka::{error::RDKafkaErrorCode as Code, util::millis_to_epoch};

use super::record_slot::RecordSlot;
use crate::kafka::ffi::{DeliveryOpaque as _, DeliveryReport, ErrorCode, RecordView};

/// Kafka 4's default of `message.timestamp.after.max.ms`. Old timestamps have no limit by default.
const FUTURE_LIMIT_MS: i64 = 3_600_000;

/// The indices of the reports whose error is not the record's fault, each with the reason.
pub(super) fn retryable_records(
    reports: &[(DeliveryReport, Arc<RecordSlot>)],
) -> BTreeMap<usize, &'static str> {
    let (mut retryable, mut first) = (BTreeMap::new(), 0);
    for batch in reports.chunk_by(|_, (next, _)| next.continues_batch) {
        let error = batch[0].0.error;
        if let Some(code) = error.and_then(ErrorCode::known)
            && batch.iter().all(|(report, _)| report.error == error)
        {
            let records: Vec<_> = batch.iter().map(|(_, slot)| slot.with_record(RecordSummary::of)).collect();
            let reasons = retry_reasons(code, &records, millis_to_epoch(SystemTime::now()));
            retryable.extend((first..).zip(reasons).filter_map(|(index, reason)| Some((index, reason?))));
        }
        first += batch.len();
    }
    retryable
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
    fn of(record: &RecordView<'_>) -> Self {
        let len = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let headers: usize = record.headers.iter().map(|it| it.name.len() + len(it.value.as_deref())).sum();
        Self {
            has_key: record.key.is_some(),
            size: len(record.key) + len(record.payload) + headers,
            timestamp_ms: Some(record.timestamp_ms).filter(|it| *it != 0),
            has_partition: record.partition >= 0,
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
