//! A token bucket rate limiter.

use std::{num::NonZeroU32, time::Duration};

/// A number of permits per period, and a burst size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    permits: NonZeroU32,
    period_ns: u128,
    burst: NonZeroU32,
}

impl Rate {
    /// Creates a rate of `permits` per second, with a burst of the same size.
    pub const fn per_second(permits: NonZeroU32) -> Self {
        Self { permits, period_ns: 1_000_000_000, burst: permits }
    }

    /// Creates a rate of `permits` per `period`, with a burst of the same size. A zero period counts as one nanosecond.
    pub const fn per(permits: NonZeroU32, period: Duration) -> Self {
        let nanos = period.as_nanos();
        Self { permits, period_ns: if nanos == 0 { 1 } else { nanos }, burst: permits }
    }

    /// Sets the number of permits that can accumulate while idle.
    #[must_use]
    pub const fn burst(mut self, burst: NonZeroU32) -> Self {
        self.burst = burst;
        self
    }

    /// Returns the bucket's capacity in credit.
    fn capacity(&self) -> u128 {
        u128::from(self.burst.get()) * self.period_ns
    }
}

/// A token bucket that starts full. In any interval `t` it grants at most `burst + rate * t` permits, and it never
/// refuses a permit within that bound.
///
/// Times are durations since any fixed instant. If time goes backwards, the latest time seen is used.
///
/// ```
/// use std::{num::NonZeroU32, time::Duration};
/// use zms_core::consumer::rate::{Bucket, Rate};
///
/// let two = NonZeroU32::new(2).unwrap();
/// let mut bucket = Bucket::new(Rate::per_second(two), Duration::ZERO);
/// assert_eq!(bucket.take(Duration::ZERO), Ok(()));
/// assert_eq!(bucket.take(Duration::ZERO), Ok(()));
/// assert_eq!(bucket.take(Duration::ZERO), Err(Duration::from_millis(500)));
/// assert_eq!(bucket.take(Duration::from_millis(500)), Ok(()));
/// ```
#[derive(Debug, Clone)]
pub struct Bucket {
    rate: Rate,
    /// A permit costs `period_ns` of credit and each nanosecond adds `permits`. Integer arithmetic avoids rounding
    /// errors at any rate and over any length of time.
    credit: u128,
    at: Duration,
}

impl Bucket {
    /// Creates a full bucket.
    pub fn new(rate: Rate, now: Duration) -> Self {
        Self { rate, credit: rate.capacity(), at: now }
    }

    /// Returns the current rate.
    pub fn rate(&self) -> Rate {
        self.rate
    }

    /// Takes one permit.
    ///
    /// # Errors
    /// Returns the non-zero time until the next permit.
    pub fn take(&mut self, now: Duration) -> Result<(), Duration> {
        self.take_up_to(now, NonZeroU32::MIN).map(drop)
    }

    /// Takes between one and `max` permits and returns their number.
    ///
    /// # Errors
    /// Returns the non-zero time until the next permit.
    pub fn take_up_to(&mut self, now: Duration, max: NonZeroU32) -> Result<NonZeroU32, Duration> {
        self.refill(now);
        let cost = self.rate.period_ns;
        let available = u32::try_from(self.credit / cost).unwrap_or(u32::MAX);
        let Some(taken) = NonZeroU32::new(available.min(max.get())) else {
            let nanos = (cost - self.credit).div_ceil(u128::from(self.rate.permits.get()));
            return Err(from_nanos(nanos));
        };
        self.credit -= u128::from(taken.get()) * cost;
        Ok(taken)
    }

    fn refill(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(self.at).as_nanos();
        let gain = elapsed.saturating_mul(u128::from(self.rate.permits.get()));
        self.credit = self.credit.saturating_add(gain).min(self.rate.capacity());
        self.at = self.at.max(now);
    }
}

fn from_nanos(nanos: u128) -> Duration {
    let seconds = u64::try_from(nanos / 1_000_000_000).unwrap_or(u64::MAX);
    let rest = u32::try_from(nanos % 1_000_000_000).unwrap_or(0);
    Duration::new(seconds, rest)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn number(n: u32) -> NonZeroU32 {
        NonZeroU32::new(n).unwrap()
    }

    /// Records every permit, and grants another if no interval that ends now would exceed the bound.
    struct Oracle {
        granted: Vec<u128>,
        permits: u128,
        period: u128,
        burst: u128,
    }

    impl Oracle {
        fn take(&mut self, now: u128) -> bool {
            let fits = |first: usize| {
                let count = (self.granted.len() - first + 1) as u128;
                count * self.period <= self.burst * self.period + (now - self.granted[first]) * self.permits
            };
            let granted = (0..self.granted.len()).all(fits);
            if granted {
                self.granted.push(now);
            }
            granted
        }
    }

    fn nanos(n: u64) -> Duration {
        Duration::from_nanos(n)
    }

    proptest! {
        #[test]
        fn grants_exactly_what_every_span_allows(
            permits in 1_u32..9,
            period in 1_u64..40,
            burst in 1_u32..6,
            steps in prop::collection::vec(0_u64..30, 1..120),
        ) {
            let rate = Rate::per(number(permits), nanos(period)).burst(number(burst));
            let mut bucket = Bucket::new(rate, Duration::ZERO);
            let (period, burst) = (u128::from(period), u128::from(burst));
            let mut oracle = Oracle { granted: Vec::new(), permits: u128::from(permits), period, burst };
            let mut now = 0;
            for step in steps {
                now += step;
                let taken = bucket.take(nanos(now));
                prop_assert_eq!(taken.is_ok(), oracle.take(u128::from(now)));
                if let Err(wait) = taken {
                    let in_time = nanos(now) + wait;
                    prop_assert!(bucket.clone().take(in_time).is_ok(), "waited in vain");
                    prop_assert!(bucket.clone().take(in_time.saturating_sub(nanos(1))).is_err(), "waited too long");
                }
            }
        }

        #[test]
        fn taking_many_equals_taking_them_one_by_one(
            burst in 1_u32..20,
            takes in prop::collection::vec((0_u64..30, 1_u32..30), 1..60),
        ) {
            let rate = Rate::per(number(3), nanos(10)).burst(number(burst));
            let (mut one, mut many) = (Bucket::new(rate, Duration::ZERO), Bucket::new(rate, Duration::ZERO));
            let mut now = Duration::ZERO;
            for (step, max) in takes {
                now += nanos(step);
                let singly = (0..max).take_while(|_| one.take(now).is_ok()).count();
                let taken = many.take_up_to(now, number(max)).map_or(0, NonZeroU32::get);
                prop_assert_eq!(taken as usize, singly);
            }
        }
    }

    #[test]
    fn a_slow_rate_is_exact_over_a_long_time() {
        let mut bucket = Bucket::new(Rate::per(number(7), Duration::from_hours(24)), Duration::ZERO);
        let days = 400_u32;
        let end = Duration::from_hours(24) * days;
        let (mut now, mut taken) = (Duration::ZERO, 0);
        while now <= end {
            match bucket.take(now) {
                Ok(()) => taken += 1,
                Err(wait) => now += wait,
            }
        }
        assert_eq!(taken, 7 * days + 7);
    }

    #[test]
    fn a_clock_that_goes_back_changes_nothing() {
        let mut bucket = Bucket::new(Rate::per_second(number(1)), Duration::from_secs(10));
        assert_eq!(bucket.take(Duration::from_secs(9)), Ok(()));
        assert_eq!(bucket.take(Duration::from_secs(5)), Err(Duration::from_secs(1)));
        assert_eq!(bucket.take(Duration::from_secs(11)), Ok(()));
    }

    #[test]
    fn extremes_do_not_overflow() {
        let rate = Rate::per(NonZeroU32::MAX, Duration::MAX);
        let mut bucket = Bucket::new(rate, Duration::ZERO);
        assert_eq!(bucket.take_up_to(Duration::ZERO, NonZeroU32::MAX), Ok(NonZeroU32::MAX));
        assert!(bucket.take(Duration::ZERO).is_err());
        assert_eq!(bucket.take(Duration::MAX), Ok(()));
    }
}
