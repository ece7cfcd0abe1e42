//! How often something happens.

use std::time::Duration;

/// Events per second: over the whole time, and over about the last one, five and fifteen minutes.
///
/// The latter are the exponentially weighted averages of Dropwizard's `Meter` (metrics-core, `EWMA`), which Java clients
/// report. That one moves its averages every five seconds by `1 - exp(-5 s / window)` of their distance to the rate of
/// these seconds, and begins with the first such rate. Here they move by `1 - exp(-t / window)` for whatever time `t` lies
/// between two looks, which comes to the same when events are spread evenly over it.
#[derive(Debug, Clone, PartialEq)]
pub struct Meter {
    began: Duration,
    at: Duration,
    count: u64,
    /// `None` until there was a first rate.
    averages: Option<[f64; 3]>,
}

const MINUTES: [f64; 3] = [1.0, 5.0, 15.0];

impl Meter {
    /// Counts from `began` on. Times are what has passed since any fixed moment.
    pub fn new(began: Duration) -> Self {
        Self { began, at: began, count: 0, averages: None }
    }

    /// By `now` there were so many events since the beginning.
    #[expect(clippy::cast_precision_loss, reason = "counts between two looks are small")]
    pub fn update(&mut self, now: Duration, count: u64) {
        let passed = now.saturating_sub(self.at).as_secs_f64();
        if passed <= 0.0 {
            return;
        }
        let rate = count.saturating_sub(self.count) as f64 / passed;
        self.averages = Some(match self.averages {
            None => [rate; 3],
            Some(before) => {
                let moved = |index: usize| {
                    let old: f64 = before[index];
                    old + (rate - old) * -(-passed / (60.0 * MINUTES[index])).exp_m1()
                };
                [moved(0), moved(1), moved(2)]
            }
        });
        (self.at, self.count) = (now, count);
    }

    /// Events since the beginning.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Events per second since the beginning.
    #[expect(clippy::cast_precision_loss, reason = "it is a mean")]
    pub fn mean(&self) -> f64 {
        let passed = self.at.saturating_sub(self.began).as_secs_f64();
        if passed > 0.0 { self.count as f64 / passed } else { 0.0 }
    }

    /// Events per second over about the last one, five and fifteen minutes.
    pub fn rates(&self) -> [f64; 3] {
        self.averages.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// As Dropwizard computes it: a step every five seconds.
    fn by_steps(of_each_step: &[u64], minutes: f64) -> f64 {
        let weight = 1.0 - (-5.0 / 60.0 / minutes).exp();
        let mut rates = of_each_step.iter().map(|count| f64::from(u32::try_from(*count).unwrap()) / 5.0);
        let first = rates.next().unwrap_or_default();
        rates.fold(first, |rate, now| rate + weight * (now - rate))
    }

    proptest! {
        #[test]
        fn averages_are_those_of_steps_of_five_seconds(
            looks in prop::collection::vec((0..10_000_u64, 1..5_usize), 1..40),
        ) {
            let (mut meter, mut now, mut count, mut steps) = (Meter::new(Duration::ZERO), 0, 0, Vec::new());
            for (of_a_step, between) in looks {
                steps.extend(std::iter::repeat_n(of_a_step, between));
                now += 5 * between as u64;
                count += of_a_step * between as u64;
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
    fn a_look_at_the_same_moment_changes_nothing() {
        let mut meter = Meter::new(Duration::from_secs(7));
        meter.update(Duration::from_secs(7), 5);
        assert_eq!((meter.count(), meter.mean(), meter.rates()), (0, 0.0, [0.0; 3]));
        meter.update(Duration::from_secs(9), 5);
        assert_eq!((meter.count(), meter.mean(), meter.rates()), (5, 2.5, [2.5; 3]));
    }
}
