//! An adaptive concurrency limit based on handler latency.

use std::{num::NonZeroU32, time::Duration};

/// A concurrency limit that adapts to handler latency.
///
/// Below a certain concurrency, the *knee*, another handler adds throughput without adding latency. Above it, handlers
/// only queue behind each other. The limit searches for the knee within its bounds: it grows while latency is flat and
/// shrinks when latency rises. It grows only while it is fully used.
///
/// # Use
///
/// Call [`sample`](Self::sample) after each handler call, and run at most [`limit`](Self::limit) calls at once. The
/// limit changes at the end of a window of samples. Times are durations since any fixed instant.
///
/// # How it works
///
/// The algorithm is Netflix's `Gradient2` (concurrency-limits), a relative of TCP Vegas. After each window it computes
/// `limit = limit * gradient + sqrt(limit)` and smooths the result, where the gradient is the baseline latency divided
/// by the current one. The limit settles about its own square root above the knee. There are three differences, because
/// a consumer with a backlog uses its whole limit for hours:
///
/// - As in TCP BBR, the baseline is measured: one window in [`PROBE_EVERY`] runs at half the limit, or at `min`.
///   Netflix uses a long average, which under sustained overload becomes the overloaded latency, so the limit grows
///   forever. Vegas uses the minimum ever seen, which a handler that has become slower never reaches again. If the
///   limit has fallen by a third since the last probe, the next probe runs immediately, to distinguish overload from a
///   slower handler.
/// - A window's latency is the geometric mean. One sample of 1,000 times the usual latency raises a window of 32 by a
///   quarter, but would raise its arithmetic mean thirtyfold.
/// - A sample counts only in the window in which its call started, because it reflects that window's concurrency.
#[derive(Debug, Clone)]
pub struct Gradient {
    min: f64,
    max: f64,
    limit: f64,
    /// Mean logarithm of the latency at half the limit.
    baseline: Option<f64>,
    /// The limit at the last measurement of the baseline.
    measured_at: f64,
    windows_since: u32,
    window: Window,
}

/// A finished handler call.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// The start time.
    pub began: Duration,
    /// The end time.
    pub ended: Duration,
    /// The number of calls in flight at the start, including this one.
    pub in_flight: u32,
}

#[derive(Debug, Clone, Copy, Default)]
struct Window {
    began: Duration,
    /// Measures the baseline.
    is_probe: bool,
    samples: u32,
    sum: f64,
    peak: u32,
}

/// One window in this many runs at half the limit, which costs at most half of that window's throughput.
pub const PROBE_EVERY: u32 = 32;
const MIN_SAMPLES: f64 = 32.0;
const MIN_WINDOW: Duration = Duration::from_millis(50);
/// Latencies below this many seconds are clock and scheduler noise.
const MIN_LATENCY: f64 = 1e-6;
/// The weight of each window's new limit.
const SMOOTHING: f64 = 0.3;
/// The weight of each probe's new baseline.
const BASELINE_SMOOTHING: f64 = 0.5;

impl Gradient {
    /// Creates a limit that starts at `min`. A `max` below `min` is raised to `min`.
    pub fn new(min: NonZeroU32, max: NonZeroU32, now: Duration) -> Self {
        let (min, max) = bounds(min, max);
        let window = Window { began: now, is_probe: true, ..Window::default() };
        Self { min, max, limit: min, baseline: None, measured_at: min, windows_since: 0, window }
    }

    /// Returns the current limit.
    pub fn limit(&self) -> u32 {
        whole(if self.window.is_probe { (self.limit / 2.0).max(self.min) } else { self.limit })
    }

    /// Adds a sample. Returns the new limit if the sample ends a window and the limit changes.
    pub fn sample(&mut self, sample: Sample) -> Option<u32> {
        if sample.began < self.window.began {
            return None;
        }
        let before = self.limit();
        self.window.add(sample);
        let wanted = MIN_SAMPLES.max(2.0 * f64::from(before));
        let ended = sample.ended.saturating_sub(self.window.began);
        if f64::from(self.window.samples) < wanted || ended < MIN_WINDOW {
            return None;
        }
        let window = self.window;
        if window.is_probe {
            self.measure(window.mean());
        } else if window.peak >= before {
            self.adjust(window.mean());
        }
        // A window that did not reach the limit leaves it unchanged.
        self.begin_window(sample.ended);
        let limit = self.limit();
        (limit != before).then_some(limit)
    }

    fn measure(&mut self, mean: f64) {
        let baseline = self.baseline.unwrap_or(mean);
        self.baseline = Some(baseline + (mean - baseline) * BASELINE_SMOOTHING);
        self.measured_at = self.limit;
        self.windows_since = 0;
    }

    fn adjust(&mut self, mean: f64) {
        let baseline = self.baseline.unwrap_or(mean);
        // At most halve the limit, because a whole window can be an outlier.
        let gradient = (baseline - mean).exp().clamp(0.5, 1.0);
        let wanted = self.limit * gradient + self.limit.sqrt();
        self.limit = (self.limit + (wanted - self.limit) * SMOOTHING).clamp(self.min, self.max);
    }

    fn begin_window(&mut self, now: Duration) {
        self.windows_since += 1;
        let has_fallen = self.limit < self.measured_at * (2.0 / 3.0);
        let is_probe = !self.window.is_probe && (self.windows_since >= PROBE_EVERY || has_fallen);
        self.window = Window { began: now, is_probe, ..Window::default() };
    }
}

impl Window {
    fn add(&mut self, sample: Sample) {
        let latency = sample.ended.saturating_sub(sample.began).as_secs_f64();
        self.samples = self.samples.saturating_add(1);
        self.sum += latency.max(MIN_LATENCY).ln();
        self.peak = self.peak.max(sample.in_flight);
    }

    fn mean(&self) -> f64 {
        self.sum / f64::from(self.samples.max(1))
    }
}

fn bounds(min: NonZeroU32, max: NonZeroU32) -> (f64, f64) {
    (f64::from(min.get()), f64::from(max.get().max(min.get())))
}

fn whole(limit: f64) -> u32 {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "between 1 and a u32")]
    let limit = limit as u32;
    limit
}

#[cfg(test)]
mod tests {
    use std::{cmp::Reverse, collections::BinaryHeap};

    use proptest::prelude::*;

    use super::*;

    fn number(n: u32) -> NonZeroU32 {
        NonZeroU32::new(n).unwrap()
    }

    /// A deterministic random number generator.
    struct Rng(u64);

    impl Rng {
        /// From 0 to below 1.
        fn next(&mut self) -> f64 {
            self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            f64::from(u32::try_from(self.0 >> 33).unwrap()) / f64::from(1_u32 << 31)
        }
    }

    /// A handler's service time, without queuing.
    #[derive(Debug, Clone, Copy)]
    enum Work {
        Steady(f64),
        /// Exponentially distributed, with this mean.
        Random(f64),
        /// Usually this fast, and a hundred times slower in 2% of calls.
        Mixed(f64),
    }

    impl Work {
        fn mean(self) -> f64 {
            match self {
                Self::Steady(mean) | Self::Random(mean) => mean,
                Self::Mixed(quick) => quick * 0.98 + quick * 100.0 * 0.02,
            }
        }

        fn draw(self, rng: &mut Rng) -> f64 {
            match self {
                Self::Steady(mean) => mean,
                Self::Random(mean) => -mean * (1.0 - rng.next()).ln(),
                Self::Mixed(quick) if rng.next() < 0.02 => quick * 100.0,
                Self::Mixed(quick) => quick,
            }
        }
    }

    /// A server with a fixed capacity, in virtual time, kept as busy as the limit allows.
    struct Server {
        gradient: Gradient,
        work: Work,
        rng: Rng,
        now: f64,
        /// When each place is free, in nanoseconds.
        places: BinaryHeap<Reverse<u64>>,
        /// Each call's end, start and in-flight count.
        running: BinaryHeap<Reverse<(u64, u64, u32)>>,
        handled: f64,
    }

    fn nanos(seconds: f64) -> u64 {
        u64::try_from(Duration::from_secs_f64(seconds).as_nanos()).unwrap()
    }

    impl Server {
        fn new(places: usize, work: Work) -> Self {
            let gradient = Gradient::new(number(1), number(1000), Duration::ZERO);
            let (places, running) = (vec![Reverse(0); places].into(), BinaryHeap::new());
            Self { gradient, work, rng: Rng(7), now: 0.0, places, running, handled: 0.0 }
        }

        fn begin(&mut self, max: u32) {
            let begun = nanos(self.now);
            while self.running.len() < self.gradient.limit().min(max) as usize {
                let Reverse(free) = self.places.pop().unwrap();
                let end = free.max(begun) + nanos(self.work.draw(&mut self.rng));
                self.places.push(Reverse(end));
                let in_flight = u32::try_from(self.running.len() + 1).unwrap();
                self.running.push(Reverse((end, begun, in_flight)));
            }
        }

        /// Runs for `seconds` with at most `max` calls available at once. Returns the mean limit.
        fn run(&mut self, seconds: f64, max: u32) -> f64 {
            let (mut sum, from) = (0.0, self.now);
            while self.now < from + seconds {
                self.begin(max);
                let Reverse((ended, began, in_flight)) = self.running.pop().unwrap();
                let ended = Duration::from_nanos(ended);
                sum += f64::from(self.gradient.limit()) * (ended.as_secs_f64() - self.now);
                self.now = ended.as_secs_f64();
                self.handled += 1.0;
                self.gradient.sample(Sample { began: Duration::from_nanos(began), ended, in_flight });
            }
            sum / (self.now - from)
        }
    }

    #[test]
    fn it_settles_near_the_knee_and_keeps_the_server_busy() {
        for knee in [1_u32, 8, 64] {
            for work in [Work::Steady(0.01), Work::Random(0.01), Work::Mixed(0.001)] {
                let mut server = Server::new(knee as usize, work);
                server.run(20.0, u32::MAX);
                let (handled, from) = (server.handled, server.now);
                let settled = server.run(40.0, u32::MAX);
                let busy = (server.handled - handled) * work.mean() / (server.now - from) / f64::from(knee);
                let knee = f64::from(knee);
                let case = format!("knee {knee}, {work:?}: settled at {settled}, busy {busy}");
                assert!(settled > knee * 0.9 && settled < knee + 2.0 * knee.sqrt() + 1.0, "{case}");
                assert!(busy > 0.9, "{case}");
            }
        }
    }

    #[test]
    fn it_follows_a_knee_that_moves() {
        let mut server = Server::new(8, Work::Random(0.01));
        server.run(20.0, u32::MAX);
        server.places.extend((8..64).map(|_| Reverse(0)));
        server.run(20.0, u32::MAX);
        let more = server.run(20.0, u32::MAX);
        assert!(more > 50.0 && more < 85.0, "{more}");
        server.places.retain({
            let mut kept = 0;
            move |_| {
                kept += 1;
                kept <= 8
            }
        });
        server.run(20.0, u32::MAX);
        let fewer = server.run(20.0, u32::MAX);
        assert!(fewer > 7.0 && fewer < 15.0, "{fewer}");
    }

    #[test]
    fn a_slower_handler_is_not_mistaken_for_overload() {
        let mut server = Server::new(64, Work::Random(0.01));
        server.run(20.0, u32::MAX);
        server.work = Work::Random(0.05);
        server.run(60.0, u32::MAX);
        let settled = server.run(60.0, u32::MAX);
        assert!(settled > 50.0 && settled < 85.0, "{settled}");
    }

    #[test]
    fn steady_overload_does_not_become_the_baseline() {
        let mut server = Server::new(8, Work::Steady(0.01));
        server.run(20.0, u32::MAX);
        let hours_later = (0..10).map(|_| server.run(60.0, u32::MAX)).fold(0.0, f64::max);
        assert!(hours_later < 15.0, "{hours_later}");
    }

    #[test]
    fn it_grows_only_while_it_is_used() {
        let mut server = Server::new(64, Work::Steady(0.01));
        let unused = server.run(60.0, 5);
        assert!(unused < 8.0, "{unused}");
    }

    /// Feeds full windows of 1 ms samples. The very last sample takes `last`.
    fn windows(gradient: &mut Gradient, count: u32, last: Duration) {
        for window in 1..=count {
            let began = gradient.window.began;
            let samples = 32.max(2 * gradient.limit());
            for n in 1..=samples {
                let takes = if window == count && n == samples { last } else { Duration::from_millis(1) };
                let began = began + MIN_WINDOW;
                gradient.sample(Sample { began, ended: began + takes, in_flight: gradient.limit() });
            }
        }
    }

    #[test]
    fn one_outlier_does_not_lower_the_limit() {
        let mut gradient = Gradient::new(number(1), number(1000), Duration::ZERO);
        windows(&mut gradient, 30, Duration::from_millis(1));
        let before = gradient.limit;
        windows(&mut gradient, 1, Duration::from_secs(1));
        assert!(gradient.limit > before, "{} after {before}", gradient.limit);
    }

    #[test]
    fn samples_of_runs_from_before_a_window_do_not_count_in_it() {
        let mut gradient = Gradient::new(number(1), number(100), Duration::from_secs(10));
        let late = Sample { began: Duration::from_secs(9), ended: Duration::from_secs(20), in_flight: 1 };
        assert!((0..1000).all(|_| gradient.sample(late).is_none()));
        assert_eq!(gradient.window.samples, 0);
    }

    proptest! {
        #[test]
        fn it_stays_within_its_bounds_whatever_comes(
            min in 1_u32..50,
            max in 1_u32..200,
            samples in prop::collection::vec((0_u64..10_000_000, 0_u64..u64::MAX / 4, 0_u32..300), 0..2000),
        ) {
            let mut gradient = Gradient::new(number(min), number(max), Duration::ZERO);
            let mut now = 0;
            for (index, (step, latency, in_flight)) in samples.into_iter().enumerate() {
                now += step;
                let (began, ended) = (Duration::from_nanos(now), Duration::from_nanos(now + (latency >> (index % 62))));
                let changed = gradient.sample(Sample { began, ended, in_flight });
                let max = max.max(min);
                let limit = gradient.limit();
                prop_assert!(limit >= min && limit <= max, "{limit} not within {min} to {max}");
                prop_assert!(changed.is_none_or(|changed| changed == limit));
            }
        }
    }
}
