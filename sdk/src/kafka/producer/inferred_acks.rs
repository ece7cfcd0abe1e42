//! Finds the acknowledgements that librdkafka has inferred without good reason.
//!
//! If a request fails and the next one for its partition succeeds, an idempotent client reports both as
//! stored, the first without offsets. That relies on the broker's check of sequence numbers. A broker that
//! has no record of the producer in that partition accepts any number, so the first request may be lost.

use std::collections::HashSet;

use zms_core::metadata::name::TopicName;

use super::Native;
use crate::kafka::ffi::{DeliveryReport, ErrorCode, Persistence};

/// Marks the report of such a record. librdkafka does not use this code for deliveries.
pub(super) const UNCONFIRMED: ErrorCode = ErrorCode::PARTIAL;

/// The partitions for which a broker has given this client an offset.
#[derive(Default)]
pub(super) struct WrittenPartitions(HashSet<(TopicName, i32)>);

impl WrittenPartitions {
    /// Turns those acknowledgements into unknown outcomes. The reports must be in the order of their arrival.
    pub(super) fn mark_unconfirmed(&mut self, native: &Native, reports: &mut [DeliveryReport]) {
        let mut next_in_batch = None;
        for report in reports.iter_mut().filter(|report| report.error.is_none()) {
            // One lookup for each batch is enough.
            let is_checked = next_in_batch == Some((report.partition, report.offset));
            next_in_batch = (report.offset >= 0).then(|| (report.partition, report.offset + 1));
            if !is_checked
                && let Some(topic) = native.topic_of(report.record())
                && !self.confirm(topic, report.partition, report.offset)
            {
                report.error = Some(UNCONFIRMED);
                report.persistence = Persistence::Possible;
            }
        }
    }

    /// Notes an acknowledgement, and returns whether it proves that the record is stored.
    fn confirm(&mut self, topic: TopicName, partition: i32, offset: i64) -> bool {
        if offset < 0 {
            return self.0.contains(&(topic, partition));
        }
        self.0.insert((topic, partition));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledgement_without_offset_needs_an_earlier_record_in_its_partition() {
        let mut written = WrittenPartitions::default();
        let mut confirm =
            |topic, partition, offset| written.confirm(TopicName::new(topic).unwrap(), partition, offset);
        assert!(!confirm("orders", 8, -1));
        assert!(!confirm("orders", 8, -1), "the first one proves nothing");
        assert!(confirm("orders", 8, 0));
        assert!(confirm("orders", 8, -1));
        assert!(!confirm("orders", 9, -1));
        assert!(!confirm("invoices", 8, -1));
    }
}
