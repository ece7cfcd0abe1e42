//! Checks the acknowledgements that librdkafka only infers.
//!
//! If a request fails and the next one for its partition succeeds, an idempotent client reports both as
//! stored, the first without offsets. That is usual while a replica is down, and it is correct if the broker
//! has checked the sequence numbers. However, a broker accepts any number from a producer that is new to the
//! partition or has expired there, so the first request may be lost.

use std::{collections::HashMap, time::SystemTime};

use rdkafka::util::millis_to_epoch;
use zms_core::{metadata::name::TopicName, routing::resolve::ASSUMED_PRODUCER_EXPIRATION};

use super::Native;
use crate::kafka::ffi::DeliveryReport;

/// The headers of dead letters and retries. The SDK commits their originals once they are acknowledged, and
/// sends them again after a failure, so it accepts no inference for them.
const RESENT_BY_SDK: [&[u8]; 2] = [b"__zms.dlq.", b"__zms.retry."];

/// The last record of each partition for which a broker has given this client an offset.
#[derive(Default)]
pub(super) struct LastWrites(HashMap<(TopicName, i32), LastWrite>);

impl LastWrites {
    /// Confirms the inferred acknowledgements that hold. The reports must be in the order of their arrival.
    pub(super) fn confirm_inferred(&mut self, native: &Native, mut reports: &mut [DeliveryReport]) {
        while !reports.is_empty() {
            let length = 1 + reports[1..].iter().take_while(|report| report.continues_batch).count();
            let (batch, later) = reports.split_at_mut(length);
            let last = &batch[length - 1];
            if has_offset(last)
                && let Some(partition) = partition_of(native, last)
            {
                self.0.insert(partition, LastWrite { offset: last.offset, timestamp_ms: last.timestamp_ms });
            } else if last.is_inferred()
                && let Some(before) = partition_of(native, last).and_then(|it| self.0.get(&it))
                && let Some(next_offset) = next_offset(native, last, later)
            {
                let timestamps: Vec<_> = batch.iter().map(|report| report.timestamp_ms).collect();
                if before.confirms(&timestamps, next_offset, known_since_ms(native)) {
                    batch
                        .iter_mut()
                        .filter(|it| !is_resent_by_sdk(native, it))
                        .for_each(DeliveryReport::confirm);
                }
            }
            reports = later;
        }
    }
}

/// A broker is taken to know the producers of later timestamps. Half of its expiration is kept as a margin
/// for differences between the clocks.
fn known_since_ms(native: &Native) -> i64 {
    let stated = native.client().context().producer_expiration.get().copied();
    let expiration = stated.map_or(ASSUMED_PRODUCER_EXPIRATION, |it| it.min(ASSUMED_PRODUCER_EXPIRATION));
    millis_to_epoch(SystemTime::now() - expiration / 2)
}

fn is_resent_by_sdk(native: &Native, report: &DeliveryReport) -> bool {
    native.block_of(report.record()).is_some_and(|block| {
        let mut headers = block.records().get(report.record().index()).headers;
        headers.any(|(name, _)| RESENT_BY_SDK.iter().any(|prefix| name.starts_with(prefix)))
    })
}

struct LastWrite {
    offset: i64,
    timestamp_ms: Option<i64>,
}

impl LastWrite {
    /// Returns whether records with these timestamps are stored between this one and `next_offset`.
    ///
    /// Recent timestamps show that the producer has not expired. The offsets reveal a topic that was
    /// recreated, but do not suffice alone, because other producers use them up too.
    fn confirms(&self, timestamps: &[Option<i64>], next_offset: i64, known_since_ms: i64) -> bool {
        let is_recent = |timestamp: &Option<i64>| timestamp.is_some_and(|at| at > known_since_ms);
        let has_room = usize::try_from(next_offset - self.offset).is_ok_and(|step| step > timestamps.len());
        has_room && is_recent(&self.timestamp_ms) && timestamps.iter().all(is_recent)
    }
}

/// Returns whether an inferred acknowledgement still lacks the report of the request that has succeeded.
/// librdkafka queues that report right after it.
pub(super) fn awaits_next_report(native: &Native, reports: &[DeliveryReport]) -> bool {
    reports.iter().enumerate().any(|(index, report)| {
        report.is_inferred()
            && !report.continues_batch
            && next_offset(native, report, &reports[index..]).is_none()
    })
}

/// Returns the first offset that the `later` reports have in the partition of `report`.
fn next_offset(native: &Native, report: &DeliveryReport, later: &[DeliveryReport]) -> Option<i64> {
    let partition = partition_of(native, report);
    let mut firsts = later.chunk_by(|_, next| next.continues_batch).map(|batch| &batch[0]);
    firsts.find(|it| has_offset(it) && partition_of(native, it) == partition).map(|it| it.offset)
}

fn has_offset(report: &DeliveryReport) -> bool {
    report.error.is_none() && report.offset >= 0
}

fn partition_of(native: &Native, report: &DeliveryReport) -> Option<(TopicName, i32)> {
    Some((native.topic_of(report.record())?, report.partition))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inferred_acknowledgement_needs_a_known_producer_and_unused_offsets() {
        const KNOWN_SINCE: i64 = 600_000;
        let recent = Some(KNOWN_SINCE + 1);
        let old = Some(KNOWN_SINCE);
        for (case, before, inferred, next_offset, expected) in [
            ("the only producer", recent, [recent, recent], 103, true),
            ("one of several producers", recent, [recent, recent], 150, true),
            ("one record is missing", recent, [recent, recent], 102, false),
            ("a recreated topic", recent, [recent, recent], 0, false),
            ("expired before the requests", old, [recent, recent], 103, false),
            ("expired between the requests", recent, [old, recent], 103, false),
            ("no timestamp", None, [recent, recent], 103, false),
        ] {
            let last = LastWrite { offset: 100, timestamp_ms: before };
            assert_eq!(last.confirms(&inferred, next_offset, KNOWN_SINCE), expected, "{case}");
        }
    }
}
