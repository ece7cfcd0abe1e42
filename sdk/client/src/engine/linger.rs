//! Decides whether a producer waits for more records before it sends a batch.
//!
//! The wait of 5 ms can triple the latency to a near broker, so the producer accepts it only where it at
//! least halves the requests. At 1,000 messages a second, it saved only a third of them and nearly tripled
//! the latency. The decision for each period follows from the traffic of the one before.

use std::{collections::HashSet, time::Duration};

use zms_core::metadata::name::TopicName;

/// The time between two decisions.
pub(crate) const PERIOD: Duration = Duration::from_millis(50);
/// A partition with this many records in a period gets a second one, on average, while the first waits.
const RECORDS_PER_PARTITION: usize = 10;
/// Callers that each await their send have a high rate until they must wait, and then lose most of it. The rate
/// cannot tell them from a busy service, but they have no more records in flight than there are callers.
const MIN_IN_FLIGHT: usize = 48;

/// A producer's traffic in one [`PERIOD`].
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// The highest number of records in flight after a send, or 0 without a send.
    pub(crate) peak: usize,
    /// The records that were reported.
    pub(crate) records: usize,
    /// The partitions of those records.
    pub(crate) partitions: HashSet<(TopicName, i32)>,
}

impl Traffic {
    /// Returns whether records should wait in the next period.
    pub(crate) fn favors_linger(&self) -> bool {
        let halves_requests = self.records >= RECORDS_PER_PARTITION * self.partitions.len();
        let has_many_senders = self.peak >= MIN_IN_FLIGHT;
        halves_requests && has_many_senders
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traffic(per_second: usize, partitions: usize, peak: usize) -> Traffic {
        let records = per_second / 20;
        let topic = TopicName::new("orders").unwrap();
        let partitions = (0..).take(partitions.min(records)).map(|number| (topic.clone(), number)).collect();
        Traffic { peak, records, partitions }
    }

    #[test]
    fn only_many_records_for_the_same_partitions_wait() {
        for (case, traffic, lingers) in [
            ("idle", Traffic::default(), false),
            ("1,000 a second to a near broker", traffic(1_000, 8, 8), false),
            ("3,000 a second to 100 partitions of a distant one", traffic(3_000, 100, 300), false),
            ("sixteen callers that await their sends", traffic(20_000, 8, 16), false),
            ("3,000 a second to 8 partitions of a distant broker", traffic(3_000, 8, 60), true),
            ("saturated", traffic(300_000, 1_000, 20_000), true),
        ] {
            assert_eq!(traffic.favors_linger(), lingers, "{case}");
        }
    }
}
