//! Limits the unacknowledged bytes of a copy to what the target accepts in a few seconds.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

const MIN_BYTES: usize = 256 << 10;
const MAX_BYTES: usize = 16 << 20;
const PERIOD: Duration = Duration::from_secs(2);
/// How long a timeout halves the limit. Its cause may have been a broker's restart.
const RECOVERY: Duration = Duration::from_secs(60);

/// The limit is the number of bytes that the target has acknowledged in the last period. It doubles with each
/// round trip on a fast target, and falls to the minimum as soon as a quota delays the acknowledgements.
pub(super) struct SendWindow {
    /// Each timeout of an earlier transaction halves the limit.
    timeouts: u32,
    recovers_at: Instant,
    recent: VecDeque<(Instant, usize)>,
    sum: usize,
}

impl SendWindow {
    pub(super) fn new(timeouts: u32) -> Self {
        Self { timeouts, recovers_at: Instant::now() + RECOVERY, recent: VecDeque::new(), sum: 0 }
    }

    pub(super) fn acknowledged(&mut self, bytes: usize, now: Instant) {
        if now >= self.recovers_at {
            self.timeouts = self.timeouts.saturating_sub(1);
            self.recovers_at = now + RECOVERY;
        }
        self.recent.push_back((now, bytes));
        self.sum += bytes;
        while let Some(&(_, old)) = self.recent.front().filter(|(at, _)| now.duration_since(*at) > PERIOD) {
            self.sum -= old;
            self.recent.pop_front();
        }
    }

    pub(super) fn limit(&self) -> usize {
        self.sum.clamp(MIN_BYTES, MAX_BYTES) >> self.timeouts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_recovers_from_one_timeout_at_a_time() {
        let mut window = SendWindow::new(2);
        let start = Instant::now();
        let limits = [0, 1, 2, 3].map(|periods| {
            window.acknowledged(MAX_BYTES, start + RECOVERY * periods);
            window.limit()
        });
        assert_eq!(limits, [MAX_BYTES / 4, MAX_BYTES / 2, MAX_BYTES, MAX_BYTES]);
    }
}
