//! Event rates.

use std::time::Duration;

/// Measures events per second: the overall mean, and moving averages over one, five and fifteen minutes.
///
/// The averages match the `EWMA` of Dropwizard's `Meter`, which Java clients report. Dropwizard starts with the first
/// measured rate and updates every five seconds with the weight `1 - exp(-5 s / window)`. This meter uses `1 - exp(-t /
/// window)` for the time `t` between updates, which is equivalent for evenly spread events.
#[derive(Debug, Clone, PartialEq)]
pub struct Meter {
    began: Duration,
    at: Duration,
    count: u64,
    /// `None` before the first update.
    averages: Option<[f64; 3]>,
}

const MINUTES: [f64; 3] = [1.0, 5.0, 15.0];

impl Meter {
    /// Creates a meter that starts at `began`. All times are measured from an arbitrary fixed origin.
    pub fn new(began: Duration) -> Self {
        Self { began, at: began, count: 0, averages: None }
    }

    /// Records that `count` events have occurred in total by `now`.
    #[expect(clippy::cast_precision_loss, reason = "counts between updates are small")]
    pub fn update(&mut self, now: Duration, count: u64) {
        let passed = now.saturating_sub(self.at).as_secs_f64();
        if passed <= 0.0 {
            return;
        }
        let rate = count.saturating_sub(self.count) as f64 / passed;
        self.averages = Some(match self.averages {
            None => [rate; 3],
            Some(before) => std::array::from_fn(|index| {
                let weight = -(-passed / (60.0 * MINUTES[index])).exp_m1();
                before[index] + (rate - before[index]) * weight
            }),
        });
        (self.at, self.count) = (now, count);
    }

    /// Returns the total number of events.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Returns the overall mean in events per second.
    #[expect(clippy::cast_precision_loss, reason = "it is a mean")]
    pub fn mean(&self) -> f64 {
        let passed = self.at.saturating_sub(self.began).as_secs_f64();
        if passed > 0.0 { self.count as f64 / passed } else { 0.0 }
    }

    /// Returns the one, five and fifteen minute averages in events per second.
    pub fn rates(&self) -> [f64; 3] {
        self.averages.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Dropwizard's computation, with one tick every five seconds.
    fn by_steps(counts: &[u64], minutes: f64) -> f64 {
        let weight = 1.0 - (-5.0 / 60.0 / minutes).exp();
        let mut rates = counts.iter().map(|count| f64::from(u32::try_from(*count).unwrap()) / 5.0);
        let first = rates.next().unwrap_or_default();
        rates.fold(first, |rate, now| rate + weight * (now - rate))
    }

    proptest! {
        #[test]
        fn averages_match_dropwizard(
            updates in prop::collection::vec((0..10_000_u64, 1..5_usize), 1..40),
        ) {
            let (mut meter, mut now, mut count, mut steps) = (Meter::new(Duration::ZERO), 0, 0, Vec::new());
            for (per_tick, ticks) in updates {
                steps.extend(std::iter::repeat_n(per_tick, ticks));
                now += 5 * ticks as u64;
                count += per_tick * ticks as u64;
                meter.update(Duration::from_secs(now), count);
            }
            prop_assert_eq!(meter.count(), count);
            for (rate, minutes) in meter.rates().into_iter().zip(MINUTES) {
                let expected = by_steps(&steps, minutes);
                prop_assert!((rate - expected).abs() <= 1e-6 * expected.max(1.0), "{rate}, {expected}");
            }
        }
    }

    #[test]
    fn an_update_without_elapsed_time_is_ignored() {
        let mut meter = Meter::new(Duration::from_secs(7));
        meter.update(Duration::from_secs(7), 5);
        assert_eq!((meter.count(), meter.mean(), meter.rates()), (0, 0.0, [0.0; 3]));
        meter.update(Duration::from_secs(9), 5);
        assert_eq!((meter.count(), meter.mean(), meter.rates()), (5, 2.5, [2.5; 3]));
    }
}
