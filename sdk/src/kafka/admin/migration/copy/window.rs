//! Limits the unacknowledged bytes of a copy to what the target accepts in a few seconds.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

const MIN_BYTES: usize = 256 << 10;
const MAX_BYTES: usize = 16 << 20;
const PERIOD: Duration = Duration::from_secs(2);

/// The limit is the number of bytes that the target has acknowledged in the last period. It doubles with each
/// round trip on a fast target, and falls to the minimum as soon as a quota delays the acknowledgements.
pub(super) struct SendWindow {
    /// Each timeout of an earlier transaction halves the limit.
    timeouts: u32,
    recent: VecDeque<(Instant, usize)>,
    sum: usize,
}

impl SendWindow {
    pub(super) fn new(timeouts: u32) -> Self {
        Self { timeouts, recent: VecDeque::new(), sum: 0 }
    }

    pub(super) fn acknowledged(&mut self, bytes: usize, now: Instant) {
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
