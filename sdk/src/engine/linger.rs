//! Decides whether a producer waits for more records before it sends a batch.
//!
//! Waiting pays when it makes batches larger without slowing the senders down. That cannot be seen from the
//! rate alone: a loop that awaits each send is as fast as a busy service until it has to wait. The producer
//! therefore tries the other mode now and then, and compares the two periods.

use std::time::Duration;

/// The time between two decisions.
pub(crate) const PERIOD: Duration = Duration::from_millis(50);
/// With fewer records in a period, a wait of 5 ms finds fewer than two of them.
const MIN_RECORDS: usize = 20;
/// With this many records in flight, the producer lingers without a trial.
const SATURATED: usize = 48;
/// A caller can send its next record before the last one stops counting as in flight.
const MIN_RISE: usize = 2;
/// The number of busy periods between two trials. It grows while the trials confirm the current mode.
const MIN_TRIAL_INTERVAL: u32 = 4;
const MAX_TRIAL_INTERVAL: u32 = 64;

/// A producer's traffic in one [`PERIOD`].
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Traffic {
    /// The highest number of records in flight after a send, or 0 without a send.
    pub(crate) peak: usize,
    /// The records that were reported.
    pub(crate) records: usize,
    /// The batches that those records were sent in.
    pub(crate) batches: usize,
}

impl Traffic {
    fn is_busy(self) -> bool {
        self.records >= MIN_RECORDS
    }

    /// Returns whether the batches had at least 1.25 records on average.
    fn has_gathered(self) -> bool {
        self.is_busy() && self.records - self.records / 5 >= self.batches
    }
}

/// Compares two adjacent periods. Senders that do not wait for their results put more records in flight when
/// the producer lingers. Senders that do wait keep that number, so their rate decides.
fn waiting_pays(lingering: Traffic, immediate: Traffic) -> bool {
    let is_independent = lingering.peak >= immediate.peak + MIN_RISE;
    lingering.has_gathered() && (is_independent || lingering.records >= immediate.records)
}

#[derive(Debug, Clone, Copy)]
enum Mode {
    Immediate,
    TryingToLinger {
        immediate: Traffic,
    },
    Lingering,
    /// The period before a trial without linger, in which the records that have lingered are reported.
    Draining {
        lingering: Traffic,
    },
    TryingImmediate {
        lingering: Traffic,
    },
}

/// The decision for one producer client, which starts without linger.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AdaptiveLinger {
    mode: Mode,
    trial_interval: u32,
    periods_until_trial: u32,
}

impl Default for AdaptiveLinger {
    fn default() -> Self {
        Self { mode: Mode::Immediate, trial_interval: 1, periods_until_trial: 0 }
    }
}

impl AdaptiveLinger {
    /// Returns whether records wait in the current period.
    pub(crate) fn lingers(self) -> bool {
        matches!(self.mode, Mode::Lingering | Mode::TryingToLinger { .. })
    }

    /// Ends a period, and chooses the mode of the next one.
    pub(crate) fn end_period(&mut self, traffic: Traffic) {
        match self.mode {
            _ if traffic.peak >= SATURATED => self.switch_to(Mode::Lingering),
            Mode::Immediate if !traffic.is_busy() => {}
            Mode::Immediate => self.try_when_due(Mode::TryingToLinger { immediate: traffic }),
            Mode::TryingToLinger { immediate } if waiting_pays(traffic, immediate) => {
                self.switch_to(Mode::Lingering);
            }
            Mode::TryingToLinger { .. } => self.return_to(Mode::Immediate),
            Mode::Lingering if !traffic.has_gathered() => self.switch_to(Mode::Immediate),
            Mode::Lingering => self.try_when_due(Mode::Draining { lingering: traffic }),
            Mode::Draining { lingering } => self.mode = Mode::TryingImmediate { lingering },
            Mode::TryingImmediate { lingering } if traffic.is_busy() && waiting_pays(lingering, traffic) => {
                self.return_to(Mode::Lingering);
            }
            Mode::TryingImmediate { .. } => self.switch_to(Mode::Immediate),
        }
    }

    fn try_when_due(&mut self, trial: Mode) {
        match self.periods_until_trial.checked_sub(1) {
            Some(periods) => self.periods_until_trial = periods,
            None => self.mode = trial,
        }
    }

    fn switch_to(&mut self, mode: Mode) {
        *self = Self { mode, trial_interval: MIN_TRIAL_INTERVAL, periods_until_trial: MIN_TRIAL_INTERVAL };
    }

    fn return_to(&mut self, mode: Mode) {
        let trial_interval = (self.trial_interval * 4).min(MAX_TRIAL_INTERVAL);
        *self = Self { mode, trial_interval, periods_until_trial: trial_interval };
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LINGER_US: usize = 5_000;
    const PERIOD_US: usize = 50_000;

    /// Messages that arrive at a fixed rate, and are spread over `partitions`.
    fn steady(per_second: usize, partitions: usize, round_trip_us: usize) -> impl Fn(bool) -> Traffic {
        move |lingers| {
            let wait_us = if lingers { LINGER_US } else { 0 };
            let records = per_second * PERIOD_US / 1_000_000;
            let in_a_wait = per_second * wait_us / 1_000_000;
            Traffic {
                peak: 1 + per_second * (wait_us + round_trip_us) / 1_000_000,
                records,
                batches: records * partitions / (partitions + in_a_wait),
            }
        }
    }

    /// Callers that each await one send at a time, to one partition.
    fn awaiting(callers: usize, round_trip_us: usize) -> impl Fn(bool) -> Traffic {
        move |lingers| {
            let wait_us = if lingers { LINGER_US } else { 0 };
            let records = callers * PERIOD_US / (wait_us + round_trip_us);
            Traffic { peak: callers, records, batches: if lingers { records / callers } else { records } }
        }
    }

    /// Returns in how many of `periods` the producer has lingered.
    fn run(linger: &mut AdaptiveLinger, load: &impl Fn(bool) -> Traffic, periods: u32) -> usize {
        let period = |_: &u32| {
            let lingers = linger.lingers();
            linger.end_period(load(lingers));
            lingers
        };
        (0..periods).filter(period).count()
    }

    /// Returns the percentage of periods with linger, once the longest wait for a trial is over.
    fn settled(mut linger: AdaptiveLinger, load: impl Fn(bool) -> Traffic) -> usize {
        run(&mut linger, &load, 2 * MAX_TRIAL_INTERVAL);
        run(&mut linger, &load, 1_000) / 10
    }

    fn after_any_traffic() -> impl Strategy<Value = AdaptiveLinger> {
        prop::collection::vec((0..60_usize, 0..200_usize, 1..4_usize), 0..200).prop_map(|periods| {
            let mut linger = AdaptiveLinger::default();
            for (peak, records, per_batch) in periods {
                linger.end_period(Traffic { peak, records, batches: records / per_batch });
            }
            linger
        })
    }

    proptest! {
        #[test]
        fn a_period_without_traffic_ends_the_linger(mut linger in after_any_traffic()) {
            linger.end_period(Traffic::default());
            prop_assert!(!linger.lingers());
        }

        #[test]
        fn a_low_rate_never_waits(
            mut linger in after_any_traffic(), rate in 1..400_usize, trip in 100..50_000_usize,
        ) {
            let load = steady(rate, 1, trip);
            run(&mut linger, &load, 1);
            prop_assert_eq!(run(&mut linger, &load, 500), 0);
        }

        #[test]
        fn callers_that_await_wait_only_in_trials(
            linger in after_any_traffic(), callers in 1..SATURATED, trip in 100..5_000_usize,
        ) {
            prop_assert!(settled(linger, awaiting(callers, trip)) <= 2);
        }

        #[test]
        fn a_busy_service_waits_except_in_trials(
            linger in after_any_traffic(), rate in 1_000..100_000_usize, partitions in 1..=8_usize,
            trip in 100..50_000_usize,
        ) {
            prop_assert!(settled(linger, steady(rate, partitions, trip)) >= 96);
        }

        #[test]
        fn messages_for_different_partitions_wait_only_in_trials(
            linger in after_any_traffic(), rate in 400..5_000_usize,
        ) {
            prop_assert!(settled(linger, steady(rate, 1_000, 500)) <= 2);
        }

        #[test]
        fn a_saturated_producer_always_waits(mut linger in after_any_traffic(), records in 0..100_000_usize) {
            let load = |_| Traffic { peak: SATURATED, records, batches: records };
            run(&mut linger, &load, 1);
            prop_assert_eq!(run(&mut linger, &load, 500), 500);
        }
    }

    #[test]
    fn callers_that_are_faster_with_batches_wait() {
        let load = |lingers| awaiting(16, if lingers { 20_000 } else { 35_000 })(lingers);
        assert!(settled(AdaptiveLinger::default(), load) >= 96);
    }
}
