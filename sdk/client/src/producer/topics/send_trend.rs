//! Sums up a topic's recent sends for failover controllers.
//!
//! Every change is a write to the registry, so a producer that sends now and then stays idle.

use std::time::Duration;

use tokio::time::Instant;
use zms_core::migration::failover::Sends;

/// How long acknowledgements must arrive in every round before they count as steady.
const STEADY: Duration = Duration::from_secs(5);
/// How long a pause may be that does not end them.
const PAUSE: Duration = Duration::from_millis(1500);
/// How long a send may wait, beyond `linger`.
const PATIENCE: Duration = Duration::from_millis(900);
/// How long a failed send counts if no other follows.
const FAILURE_MEMORY: Duration = Duration::from_secs(30);

/// A topic's counts at one time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub(super) acknowledged: u64,
    pub(super) failed: u64,
    /// Records are in flight.
    pub(super) is_waiting: bool,
}

pub(super) struct SendTrend {
    last: Sample,
    /// The times of the first and the last sample of a series with new acknowledgements.
    acknowledged: Option<(Instant, Instant)>,
    /// Since when sends have been waiting or failing without an acknowledgement.
    troubled_since: Option<Instant>,
    failed_at: Option<Instant>,
}

impl SendTrend {
    pub(super) fn new(first: Sample) -> Self {
        Self { last: first, acknowledged: None, troubled_since: None, failed_at: None }
    }

    pub(super) fn has_new_acknowledgements(&self, acknowledged: u64) -> bool {
        acknowledged != self.last.acknowledged
    }

    pub(super) fn update(&mut self, sample: Sample, linger: Duration, now: Instant) -> Sends {
        let last = std::mem::replace(&mut self.last, sample);
        if sample.acknowledged != last.acknowledged {
            self.acknowledged = Some((self.acknowledged.map_or(now, |(first, _)| first), now));
            self.troubled_since = None;
            self.failed_at = None;
        } else if sample.failed != last.failed {
            self.failed_at = Some(now);
        }
        self.acknowledged.take_if(|(_, latest)| now - *latest > PAUSE);
        let is_troubled = sample.is_waiting || self.failed_at.is_some_and(|at| now - at < FAILURE_MEMORY);
        self.troubled_since = self.troubled_since.or(Some(now)).filter(|_| is_troubled);
        if self.troubled_since.is_some_and(|since| now - since >= linger + PATIENCE) {
            self.acknowledged = None;
            return Sends::Unacknowledged;
        }
        let is_steady = self.acknowledged.is_some_and(|(first, latest)| latest - first >= STEADY);
        if is_steady { Sends::Acknowledged } else { Sends::Idle }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each second has acknowledgements (`a`), a failure (`f`), a waiting send (`w`), or nothing (`.`). The
    /// result has the first letter of each second's report.
    fn reports(seconds: &str) -> String {
        let mut sample = Sample { acknowledged: 0, failed: 0, is_waiting: false };
        let mut trend = SendTrend::new(sample);
        let start = Instant::now();
        let report = |(second, event)| {
            sample.acknowledged += u64::from(event == 'a');
            sample.failed += u64::from(event == 'f');
            sample.is_waiting = event == 'w' || event == 'a';
            format!("{:?}", trend.update(sample, Duration::ZERO, start + Duration::from_secs(second)))
                .remove(0)
        };
        (0..).zip(seconds.chars()).map(report).collect()
    }

    #[test]
    fn occasional_sends_cause_no_change() {
        assert_eq!(reports("a..a...a..a"), "IIIIIIIIIII");
    }

    #[test]
    fn steady_sends_are_unacknowledged_after_a_second() {
        assert_eq!(reports("aaaaaaa.a..aww"), "IIIIIAAAAAIIUU");
    }

    #[test]
    fn a_failure_counts_until_an_acknowledgement() {
        assert_eq!(reports("f....a.."), "IUUUUIII");
    }
}
