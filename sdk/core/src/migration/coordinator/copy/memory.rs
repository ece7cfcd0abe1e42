//! The coordinator's knowledge of its own copier.

use std::time::Duration;

use crate::migration::{CopyError, CopyOffsets, CopyOrder, CopyOutcome, Written};

/// How long a superseded coordinator waits for progress before it takes the copy back. Doubles with each takeover, so
/// that two coordinators cannot fence each other for ever.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(30);
/// A transaction this short allows a cutover under any hold limit.
const SHORT_TRANSACTION: Duration = Duration::from_millis(250);
/// The number of offsets by which the remainder may exceed twice the last transaction.
const REMAINDER_MARGIN: u64 = 1000;

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(in super::super) struct CopyMemory {
    /// The epoch in the write that is in flight.
    pub(super) claiming: Option<u64>,
    pub(super) epoch: Option<u64>,
    claims: u32,
    pub(super) copier: Copier,
    pub(super) order: Option<CopyOrder>,
    /// The offsets that the order in flight is to reach.
    until: Vec<i64>,
    /// The last transaction, if it reached the offsets of its order.
    caught_up: Option<Transaction>,
    /// Another coordinator's progress, and the time of its last change.
    watched: Option<(Vec<i64>, Duration)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) enum Copier {
    #[default]
    Closed,
    Open(CopyOffsets),
    /// Closed, after fencing all others.
    Fenced,
    Failed(CopyError),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Transaction {
    offsets: u64,
    took: Duration,
}

impl CopyMemory {
    /// A claim with an unknown outcome does not count: another coordinator may have written the same epoch.
    pub(in super::super) fn write_ended(&mut self, outcome: Written) {
        if let Some(epoch) = self.claiming.take().filter(|_| outcome == Written::Done) {
            *self = Self { epoch: Some(epoch), claims: self.claims + 1, ..Self::default() };
        }
    }

    pub(super) fn order_copy(&mut self, until: Vec<i64>, is_final: bool) {
        self.until.clone_from(&until);
        self.order = Some(CopyOrder::Copy { until, is_final });
    }

    pub(super) fn order_ended(&mut self, outcome: CopyOutcome) {
        let until = std::mem::take(&mut self.until);
        self.caught_up = match (&self.copier, &outcome) {
            (Copier::Open(before), CopyOutcome::Copied(after, took))
                if distance(&after.source, &until) == 0 =>
            {
                Some(Transaction { offsets: distance(&before.source, &after.source), took: *took })
            }
            _ => None,
        };
        self.copier = match outcome {
            CopyOutcome::Opened(offsets) | CopyOutcome::Copied(offsets, _) => Copier::Open(offsets),
            CopyOutcome::Fenced => Copier::Fenced,
            CopyOutcome::Closed => Copier::Closed,
            CopyOutcome::Failed(error) => Copier::Failed(error),
        };
    }

    /// Estimates from the last transaction whether `remainder` offsets can be copied in half of the hold limit.
    pub(super) fn fits(&self, remainder: u64, hold_limit: Duration) -> bool {
        let is_comparable = |last: Transaction| {
            last.took <= (hold_limit / 4).max(SHORT_TRANSACTION)
                && remainder <= last.offsets.saturating_mul(2).saturating_add(REMAINDER_MARGIN)
        };
        remainder == 0 || self.caught_up.is_some_and(is_comparable)
    }

    /// Returns `true` once another coordinator's `progress` has stayed unchanged for the takeover timeout.
    pub(super) fn has_stalled(&mut self, progress: &[i64], now: Duration) -> bool {
        self.watched.take_if(|(seen, _)| seen != progress);
        let (_, since) = self.watched.get_or_insert_with(|| (progress.to_vec(), now));
        let factor = 2_u32.saturating_pow(self.claims.saturating_sub(1));
        now.saturating_sub(*since) >= TAKEOVER_TIMEOUT.saturating_mul(factor)
    }
}

/// Sums the offsets by which each partition of `to` is ahead of `from`.
pub(super) fn distance(from: &[i64], to: &[i64]) -> u64 {
    let ahead = from.iter().zip(to).filter(|(from, to)| from < to);
    ahead.map(|(from, to)| to.abs_diff(*from)).fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remainder_fits_only_after_a_short_transaction_that_caught_up() {
        let fits = |reached, seconds, remainder| {
            let offsets = |offset| CopyOffsets::new(vec![offset], vec![0]);
            let mut memory = CopyMemory::default();
            memory.order_ended(CopyOutcome::Opened(offsets(0)));
            memory.order_copy(vec![5000], false);
            memory.order_ended(CopyOutcome::Copied(offsets(reached), Duration::from_secs(seconds)));
            memory.fits(remainder, Duration::from_secs(10))
        };
        assert!(fits(5000, 2, 8000));
        assert!(fits(5000, 9, 0));
        assert!(!fits(4999, 1, 1));
        assert!(!fits(5000, 3, 1));
        assert!(!fits(5000, 1, 50_000));
    }

    #[test]
    fn the_distance_saturates() {
        assert_eq!(distance(&[3, 9], &[5, 1]), 2);
        assert_eq!(distance(&[i64::MAX], &[i64::MIN]), 0);
        assert_eq!(distance(&[i64::MIN, 0], &[i64::MAX, 1]), u64::MAX);
    }

    #[test]
    fn the_takeover_timeout_restarts_with_progress_and_doubles_with_each_claim() {
        let mut memory = CopyMemory::default();
        for timeout in [30, 60, 120] {
            memory.claiming = Some(timeout);
            memory.write_ended(Written::Done);
            let mut has_stalled = |offset, now| memory.has_stalled(&[offset], Duration::from_secs(now));
            assert!(!has_stalled(1, 0) && !has_stalled(2, 1000) && !has_stalled(2, 999 + timeout));
            assert!(has_stalled(2, 1000 + timeout));
        }
    }
}
