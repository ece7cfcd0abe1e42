//! The timer for blocks that are still being filled.
//!
//! Staging is enabled only if records linger anyway, and only while delivery reports keep the client's thread busy. That thread
//! sends the staged blocks every millisecond, so a sending thread never has to wake it.

use std::{
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::block::StagedBlock;

/// The lowest `linger.ms` at which records may be staged, which delays them by about a millisecond.
pub(crate) const MIN_LINGER: Duration = Duration::from_millis(2);
/// The number of reports at once that enables staging on `RocketMQ`.
#[cfg(feature = "rocketmq")]
pub(crate) const MIN_REPORTS: usize = 64;
/// The approximate time for which a record stays staged.
pub(crate) const INTERVAL: Duration = Duration::from_millis(1);
/// The number of intervals without a staged record that disables it again.
#[cfg(feature = "rocketmq")]
pub(crate) const MAX_IDLE_INTERVALS: u32 = 100;

/// Decides whether a Kafka producer is busy enough for staging. At lower rates a block has few records, and
/// saves less than the timer costs.
pub(crate) struct ReportRate {
    window: Duration,
    since: Instant,
    reports: u128,
    is_high: bool,
}

impl ReportRate {
    const MIN_PER_MS: u128 = 25;
    const MIN_WINDOW: Duration = Duration::from_millis(50);

    /// Reports can arrive only once per `linger`, so a window covers two of them.
    pub(crate) fn new(linger: Duration, now: Instant) -> Self {
        Self { window: Self::MIN_WINDOW.max(linger * 2), since: now, reports: 0, is_high: false }
    }

    /// Counts reports, and returns whether the rate is high.
    pub(crate) fn add(&mut self, reports: usize, now: Instant) -> bool {
        self.reports += reports as u128;
        let is_enough = self.reports >= Self::MIN_PER_MS * self.window.as_millis();
        if is_enough || now.duration_since(self.since) >= self.window {
            (self.since, self.reports, self.is_high) = (now, 0, is_enough);
        }
        self.is_high
    }
}

/// The blocks that the client's thread has to send, or `None` while staging is disabled.
#[derive(Default)]
pub(crate) struct Staging(Mutex<Option<Vec<Arc<dyn StagedBlock>>>>);

impl Staging {
    pub(crate) fn enable(&self) {
        self.0.lock().get_or_insert_default();
    }

    /// Returns `false` if staging is disabled.
    pub(crate) fn add(&self, block: Arc<dyn StagedBlock>) -> bool {
        self.0.lock().as_mut().map(|blocks| blocks.push(block)).is_some()
    }

    /// Sends the staged blocks, and returns whether there were any.
    pub(crate) fn send(&self) -> bool {
        let blocks = self.0.lock().as_mut().map(mem::take);
        send_all(blocks)
    }

    /// Stops staging and sends the staged blocks.
    pub(crate) fn disable(&self) {
        let blocks = self.0.lock().take();
        send_all(blocks);
    }
}

fn send_all(blocks: Option<Vec<Arc<dyn StagedBlock>>>) -> bool {
    blocks.into_iter().flatten().map(StagedBlock::send_staged).count() > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns for how many of 100 bursts, one per `linger_ms`, the rate was high.
    fn high_bursts(linger_ms: u64, reports: usize) -> usize {
        let (start, linger) = (Instant::now(), Duration::from_millis(linger_ms));
        let mut rate = ReportRate::new(linger, start);
        (1..=100).filter(|burst| rate.add(reports, start + linger * *burst)).count()
    }

    #[test]
    fn only_a_high_rate_enables_staging_however_large_the_batches_are() {
        assert_eq!([high_bursts(5, 75), high_bursts(500, 7_500)], [0, 0]);
        assert_eq!([high_bursts(5, 250), high_bursts(500, 25_000)], [96, 100]);
    }
}
