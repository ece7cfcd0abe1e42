//! Measures how long a migration pauses producers.

use std::time::Duration;

use tokio::time::Instant;

/// The pauses that one run has observed from start to end.
#[derive(Debug, Default)]
pub(super) struct PauseTimer {
    /// The round of the last reading, and whether producers were paused. `None` after a registry outage.
    last: Option<(u64, bool)>,
    since: Option<Instant>,
    measured: u64,
    longest: Duration,
}

impl PauseTimer {
    /// Called just before this run writes the start of a pause.
    pub(super) fn start(&mut self) {
        self.since = Some(Instant::now());
    }

    /// Called when the registry is unavailable. Producers may resume without this run seeing when.
    pub(super) fn interrupt(&mut self) {
        (self.last, self.since) = (None, None);
    }

    pub(super) fn is_paused(&self) -> bool {
        self.last.is_some_and(|(_, is_paused)| is_paused)
    }

    /// Called with every reading of the record.
    pub(super) fn observe(&mut self, round: u64, is_paused: bool) {
        let Some((last_round, was_paused)) = self.last.replace((round, is_paused)) else { return };
        if is_paused && !was_paused {
            self.since.get_or_insert_with(Instant::now);
        } else if !is_paused
            && let Some(since) = self.since.take()
            && (was_paused || round != last_round)
        {
            self.measured += 1;
            // Zero means that a pause was not measured.
            self.longest = self.longest.max(since.elapsed()).max(Duration::from_nanos(1));
        }
    }

    /// Returns the longest of `rounds` pauses, or zero if one of them was not measured.
    pub(super) fn longest(&self, rounds: u64) -> Duration {
        if self.measured < rounds { Duration::ZERO } else { self.longest }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_shorter_than_a_clock_tick_counts_as_measured() {
        let mut timer = PauseTimer::default();
        timer.observe(0, false);
        timer.start();
        timer.observe(1, true);
        timer.observe(1, false);
        assert!(!timer.longest(1).is_zero());
        assert!(timer.longest(2).is_zero());
    }
}
