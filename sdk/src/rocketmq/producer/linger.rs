//! Divides a producer's traffic into the periods of the adaptive linger, without a timer.

use std::mem;

use tokio::time::Instant;

use crate::engine::linger::{AdaptiveLinger, PERIOD, Traffic};

pub(super) struct LingerPeriods {
    linger: AdaptiveLinger,
    /// The traffic of the current period so far.
    pub(super) traffic: Traffic,
    ends_at: Instant,
}

impl LingerPeriods {
    pub(super) fn new(now: Instant) -> Self {
        Self { linger: AdaptiveLinger::default(), traffic: Traffic::default(), ends_at: now }
    }

    /// Ends the periods that are over, and returns whether records wait in the current one.
    pub(super) fn lingers(&mut self, now: Instant) -> bool {
        if now >= self.ends_at {
            self.linger.end_period(mem::take(&mut self.traffic));
            if now >= self.ends_at + PERIOD {
                self.linger.end_period(Traffic::default());
            }
            self.ends_at = now + PERIOD;
        }
        self.linger.lingers()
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
            periods.traffic = Traffic { peak: 1_000, records: 10_000, batches: 100 };
            assert!(!periods.lingers(start + PERIOD / 2));
            assert_eq!(periods.lingers(start + pause), lingers);
        }
    }
}
