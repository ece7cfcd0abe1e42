//! Divides a producer's traffic into the periods of the adaptive linger, without a timer.

use std::mem;

use tokio::time::Instant;
use zms_core::metadata::name::TopicName;

use crate::engine::linger::{PERIOD, Traffic};

pub(super) struct LingerPeriods {
    lingers: bool,
    /// The traffic of the current period so far.
    pub(super) traffic: Traffic,
    ends_at: Instant,
}

impl LingerPeriods {
    pub(super) fn new(now: Instant) -> Self {
        Self { lingers: false, traffic: Traffic::default(), ends_at: now }
    }

    pub(super) fn note_batch(&mut self, topic: TopicName, queue: usize) {
        // With a fixed linger no period ever ends, and the set would grow with each topic.
        if Instant::now() < self.ends_at + PERIOD {
            self.traffic.partitions.insert((topic, i32::try_from(queue).unwrap_or(i32::MAX)));
        }
    }

    /// Ends the periods that are over, and returns whether records wait in the current one.
    pub(super) fn lingers(&mut self, now: Instant) -> bool {
        if now >= self.ends_at {
            // After a whole period without a send, the counted traffic is no longer that of the last period.
            let has_paused = now >= self.ends_at + PERIOD;
            self.lingers = mem::take(&mut self.traffic).favors_linger() && !has_paused;
            self.ends_at = now + PERIOD;
        }
        self.lingers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_record_after_a_pause_does_not_wait() {
        for (pause, lingers) in [(PERIOD, true), (PERIOD * 2, false)] {
            let start = Instant::now();
            let mut periods = LingerPeriods::new(start);
            assert!(!periods.lingers(start));
            periods.traffic = Traffic { peak: 1_000, records: 10_000, ..Traffic::default() };
            assert!(!periods.lingers(start + PERIOD / 2));
            assert_eq!(periods.lingers(start + pause), lingers);
        }
    }
}
