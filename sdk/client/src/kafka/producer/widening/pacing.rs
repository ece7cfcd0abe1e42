//! Decides how many clients a producer uses.
//!
//! A connection allows a few requests at a time, called its window. If requests often fill the window, and
//! batches wait for a place in it, more clients may shorten that wait. They do not if the broker itself is
//! the limit, so every increase is a trial that is undone unless the wait falls.

use std::time::{Duration, Instant};

/// The most clients that a producer chooses by itself.
pub(super) const LIMIT: usize = 8;
/// The least length of a measurement.
const MEASUREMENT: Duration = Duration::from_millis(250);
/// A measurement also covers this many round trips, or it could end before a distant broker has responded.
const MEASURED_ROUND_TRIPS: u32 = 4;
/// The usual round trip rises by one part in this many with each measurement. Otherwise a broker or a network
/// that has become slower for good would count as overloaded for ever.
const USUAL_RISE_ONE_IN: u32 = 1000;
/// A measurement with fewer requests shows no queue.
const MIN_REQUESTS: u32 = 10;
/// A shorter wait for the window is not worth another client.
const MIN_QUEUE_TIME: Duration = Duration::from_millis(2);
/// A broker serves a connection's requests one by one, so a full window takes five times as long as one
/// request. A broker whose responses take this many times as long as usual is overloaded.
const OVERLOAD: u32 = 8;
/// With requests of this size, a broker that is near is limited by their bytes and not by their number.
const LARGE_REQUEST: u64 = 16 << 10;
/// A queue exists if at least one request in this many takes the last place in its window.
const FILLING_ONE_IN: u32 = 5;
/// Half of the clients would suffice if at most one request in this many would fill half of a window.
const CROWDED_ONE_IN: u32 = 20;
/// How long half of the clients must have sufficed before the others are closed. Brokers keep the producer id
/// of a closed client for a day, so this grows to twice the pause between two bursts.
const MIN_CALM: Duration = Duration::from_secs(30);
const MAX_CALM: Duration = Duration::from_secs(600);
/// The time without a trial after one has failed. It doubles with each further failure.
const MIN_BACKOFF: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_secs(600);
/// A trial succeeds if it leaves at most this part of the wait. Without a margin, chance would keep clients
/// that do not help.
const IMPROVED_WAIT: Ratio = Ratio { numerator: 3, denominator: 4 };
/// A queue is still growing if its wait rises by this factor from one measurement to the next.
const GROWING_WAIT: Ratio = Ratio { numerator: 3, denominator: 2 };
/// A trial that began while the queue grew also succeeds if it multiplies the rate of requests by this.
const IMPROVED_RATE: u32 = 2;
/// The factor by which a trial multiplies the clients, if a batch waits for at least so many round trips.
/// Each change holds the topics' records, so a long queue gets all the clients that it needs at once.
const WIDENING_FACTORS: [(Ratio, usize); 2] =
    [(Ratio { numerator: 3, denominator: 1 }, 8), (Ratio { numerator: 3, denominator: 2 }, 4)];
/// The factor for any shorter wait.
const MIN_WIDENING_FACTOR: usize = 2;

/// The decisions of one producer.
///
/// The driver passes each event to a `handle_` method, and calls [`handle_time`](Self::handle_time) after
/// responses and while the producer is wide. When [`width`](Self::width) has changed, it moves the partitions
/// and calls [`handle_applied`](Self::handle_applied).
#[derive(Debug)]
pub(super) struct Pacing {
    window: usize,
    linger: Duration,
    width: usize,
    phase: Phase,
    sample: Sample,
    sample_began: Instant,
    /// The shortest round trip of any request, which is that of the network.
    shortest: Duration,
    /// The lowest mean round trip of produce requests in a recent measurement.
    usual: Duration,
    /// The mean wait of a batch in the last measurement.
    wait: Duration,
    backoff: Duration,
    next_trial: Instant,
    calm: Duration,
    /// When the load fell, if the producer has closed clients since its last trial.
    unneeded_since: Option<Instant>,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Fixed,
    /// A lockout has interrupted this fixed width until the next trial is due.
    Suspended(usize),
    Steady,
    /// The last measurement has shown a queue, with this wait.
    Queued(Duration),
    /// Half of the clients would have sufficed since this time.
    Calm(Instant),
    /// The driver has yet to apply the width.
    Changing(Option<Trial>),
    /// The measurement includes the records that have waited for the change.
    Settling(Trial),
    Trying(Trial),
    /// One slow measurement may be due to a pause of the broker, so a second one decides.
    Retrying(Trial),
}

/// The state before an increase.
#[derive(Debug, Clone, Copy)]
struct Trial {
    width: usize,
    wait: Duration,
    /// The mean time between two requests.
    request_interval: Option<Duration>,
    /// Whether the queue was still growing, and so had not shown its full wait.
    was_growing: bool,
}

/// The produce requests of all clients in one measurement.
#[derive(Debug, Default)]
struct Sample {
    length: Duration,
    requests: u32,
    bytes: u64,
    /// The requests that took the last place in their window.
    filling: u32,
    /// The requests that would have done so in half of the window.
    crowded: u32,
    round_trip: Mean,
    /// The time from a batch's first record to its acknowledgement, without the linger.
    wait: Mean,
    is_throttled: bool,
}

#[derive(Debug, Default)]
struct Mean {
    sum: Duration,
    count: u32,
}

#[derive(Debug, Clone, Copy)]
struct Ratio {
    numerator: u32,
    denominator: u32,
}

impl Pacing {
    /// Starts with one client, which it keeps until [`adapt_width`](Self::adapt_width) is called.
    pub(super) fn new(window: usize, linger: Duration, now: Instant) -> Self {
        Self {
            window,
            linger,
            width: 1,
            phase: Phase::Fixed,
            sample: Sample::default(),
            sample_began: now,
            shortest: Duration::MAX,
            usual: Duration::MAX,
            wait: Duration::ZERO,
            backoff: MIN_BACKOFF,
            next_trial: now,
            calm: MIN_CALM,
            unneeded_since: None,
        }
    }

    pub(super) fn adapt_width(&mut self) {
        self.phase = Phase::Steady;
    }

    pub(super) fn fix_width(&mut self, width: usize) {
        self.phase = Phase::Fixed;
        self.width = width;
    }

    pub(super) fn width(&self) -> usize {
        self.width
    }

    /// Returns the mean wait of a batch in the last measurement.
    pub(super) fn wait(&self) -> Duration {
        self.wait + self.linger
    }

    /// Notes a produce request. `in_flight` counts those of its connection, including itself.
    pub(super) fn handle_request(&mut self, in_flight: usize, bytes: usize) {
        self.sample.requests += 1;
        self.sample.bytes += bytes as u64;
        self.sample.filling += u32::from(in_flight >= self.window);
        self.sample.crowded += u32::from(in_flight * 2 >= self.window);
    }

    pub(super) fn handle_response(&mut self, round_trip: Duration, is_produce: bool) {
        self.shortest = self.shortest.min(round_trip);
        if is_produce {
            self.sample.round_trip.add(round_trip);
        }
    }

    /// Notes the acknowledgement of a batch whose first record has this `age`.
    pub(super) fn handle_batch(&mut self, age: Duration, has_lingered: bool) {
        self.sample.wait.add(if has_lingered { age.saturating_sub(self.linger) } else { age });
    }

    pub(super) fn handle_throttle(&mut self) {
        self.sample.is_throttled = true;
    }

    /// Returns to one client for a while, because some clients cannot connect.
    pub(super) fn handle_lockout(&mut self, now: Instant) {
        if self.width > 1 {
            self.back_off(now);
            let (width, was_fixed) = (self.width, matches!(self.phase, Phase::Fixed));
            let changing = self.change_to(1, None);
            self.phase = if was_fixed { Phase::Suspended(width) } else { changing };
        }
        self.next_trial = self.next_trial.max(now + MIN_BACKOFF);
    }

    /// Notes that the driver has moved the partitions that it can move to `width` clients.
    pub(super) fn handle_applied(&mut self, width: usize, now: Instant) {
        if let Phase::Changing(trial) = self.phase
            && width == self.width
        {
            self.phase = trial.map_or(Phase::Steady, Phase::Settling);
            self.sample = Sample::default();
            self.sample_began = now;
        }
    }

    /// Ends the measurement if it is due, which may change the width.
    pub(super) fn handle_time(&mut self, now: Instant) {
        let round_trips = if self.shortest == Duration::MAX {
            Duration::ZERO
        } else {
            self.shortest * MEASURED_ROUND_TRIPS
        };
        let length = now.saturating_duration_since(self.sample_began);
        if length < MEASUREMENT.max(round_trips) {
            return;
        }
        let sample = Sample { length, ..std::mem::take(&mut self.sample) };
        self.sample_began = now;
        self.wait = sample.wait.get().unwrap_or_default();
        if let Some(round_trip) = sample.round_trip.get() {
            let risen = self.usual.saturating_add(self.usual / USUAL_RISE_ONE_IN);
            self.usual = risen.min(round_trip);
        }
        self.phase = self.next_phase(&sample, now);
    }

    fn next_phase(&mut self, sample: &Sample, now: Instant) -> Phase {
        match self.phase {
            Phase::Suspended(width) if now >= self.next_trial => {
                self.width = width;
                Phase::Fixed
            }
            Phase::Fixed | Phase::Suspended(_) | Phase::Changing(_) => self.phase,
            _ if sample.is_throttled => {
                // The quota may be one that only a wide producer exceeds.
                if self.width > 1 {
                    self.back_off(now);
                }
                self.next_trial = self.next_trial.max(now + MIN_BACKOFF);
                self.change_to(1, None)
            }
            Phase::Settling(trial) => Phase::Trying(trial),
            Phase::Trying(trial) if !self.has_improved(sample, trial) => Phase::Retrying(trial),
            // A queue that outlasts more clients was longer than the first measurements could show.
            Phase::Retrying(trial) if !self.has_improved(sample, trial) && self.may_widen(sample, now) => {
                self.change_to(LIMIT, Some(Trial { was_growing: true, ..trial }))
            }
            Phase::Retrying(trial) if !self.has_improved(sample, trial) => {
                self.back_off(now);
                self.change_to(trial.width, None)
            }
            // A trial needs two measurements with a queue, which also show whether the queue is growing.
            Phase::Queued(before) if self.may_widen(sample, now) => self.begin_trial(sample, before, now),
            _ if self.may_widen(sample, now) => Phase::Queued(self.wait),
            _ if self.width == 1 || !sample.fits_half_of_the_clients() => Phase::Steady,
            Phase::Calm(since) if now >= since + self.calm => {
                self.backoff = MIN_BACKOFF;
                self.unneeded_since.get_or_insert(since);
                // Halving would keep an idle producer's clients open for several more periods of calm.
                let is_idle = sample.crowded == 0 && sample.requests < MIN_REQUESTS;
                self.change_to(if is_idle { 1 } else { self.width / 2 }, None)
            }
            Phase::Calm(since) => Phase::Calm(since),
            _ => Phase::Calm(now),
        }
    }

    /// `earlier_wait` is that of the previous measurement, which has shown a queue too.
    fn begin_trial(&mut self, sample: &Sample, earlier_wait: Duration, now: Instant) -> Phase {
        if let Some(since) = self.unneeded_since.take() {
            let pause = now.saturating_duration_since(since);
            // No permitted calm outlasts a longer pause, so keeping the clients would gain nothing.
            let can_outlast_pause = pause < MAX_CALM;
            self.calm = if can_outlast_pause { (pause * 2).clamp(MIN_CALM, MAX_CALM) } else { MIN_CALM };
        }
        let trial = Trial {
            width: self.width,
            wait: self.wait.min(earlier_wait),
            request_interval: sample.request_interval(),
            was_growing: self.wait >= GROWING_WAIT.of(earlier_wait),
        };
        self.change_to(self.wider(sample), Some(trial))
    }

    fn may_widen(&self, sample: &Sample, now: Instant) -> bool {
        let Some(round_trip) = sample.round_trip.get() else { return false };
        let has_enough_requests = sample.requests >= MIN_REQUESTS;
        let fills_window = sample.filling * FILLING_ONE_IN >= sample.requests;
        // A batch spends one round trip in flight, and the rest of its wait in the queue.
        let waits_for_window = self.wait.saturating_sub(round_trip) >= MIN_QUEUE_TIME;
        let has_queue = has_enough_requests && fills_window && waits_for_window;

        // A broker that large requests have saturated from the start is slow in its usual round trip too.
        let is_large = sample.bytes >= LARGE_REQUEST * u64::from(sample.requests);
        let unloaded = if is_large { self.shortest } else { self.usual };
        let is_overloaded = round_trip > unloaded * OVERLOAD;

        let is_trial_allowed = self.width < LIMIT && now >= self.next_trial;
        has_queue && !is_overloaded && is_trial_allowed
    }

    /// Returns the width for a trial.
    fn wider(&self, sample: &Sample) -> usize {
        let round_trip = sample.round_trip.get().unwrap_or_default();
        let factor = WIDENING_FACTORS
            .into_iter()
            .find(|(round_trips, _)| self.wait >= round_trips.of(round_trip))
            .map_or(MIN_WIDENING_FACTOR, |(_, factor)| factor);
        (self.width * factor).min(LIMIT)
    }

    /// No number of clients shortens the network's round trip, so only the rest of the wait is compared.
    ///
    /// A queue that was still growing had not shown its full wait. That wait is the time in which each
    /// partition gets one request, so it has fallen if the brokers now serve many more requests.
    fn has_improved(&self, sample: &Sample, trial: Trial) -> bool {
        let excess = |wait: Duration| wait.saturating_sub(self.shortest);
        let waits_less =
            sample.wait.get().is_some_and(|wait| excess(wait) <= IMPROVED_WAIT.of(excess(trial.wait)));
        let intervals = sample.request_interval().zip(trial.request_interval);
        let serves_many_more = intervals.is_some_and(|(now, before)| now <= before / IMPROVED_RATE);
        waits_less || (trial.was_growing && serves_many_more)
    }

    fn back_off(&mut self, now: Instant) {
        self.next_trial = now + self.backoff;
        self.backoff = (self.backoff * 2).min(MAX_BACKOFF);
    }

    fn change_to(&mut self, width: usize, trial: Option<Trial>) -> Phase {
        if std::mem::replace(&mut self.width, width) == width {
            Phase::Steady
        } else {
            Phase::Changing(trial)
        }
    }
}

impl Sample {
    /// Returns whether half of the clients would have served these requests without a queue.
    fn fits_half_of_the_clients(&self) -> bool {
        self.crowded * CROWDED_ONE_IN <= self.requests
    }

    fn request_interval(&self) -> Option<Duration> {
        self.length.checked_div(self.requests)
    }
}

impl Ratio {
    fn of(self, time: Duration) -> Duration {
        time * self.numerator / self.denominator
    }
}

impl Mean {
    fn add(&mut self, time: Duration) {
        self.sum += time;
        self.count += 1;
    }

    fn get(&self) -> Option<Duration> {
        self.sum.checked_div(self.count)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const WINDOW: usize = 5;

    /// Messages that each go to the next of a broker's partitions.
    #[derive(Debug, Clone, Copy)]
    struct Load {
        per_second: u32,
        partitions: u32,
        network_ms: u32,
        /// The requests that the broker can serve in a second.
        capacity: u32,
        bytes: usize,
        is_throttled: bool,
    }

    const DISTANT: Load = Load {
        per_second: 1000,
        partitions: 100,
        network_ms: 20,
        capacity: 100_000,
        bytes: 700,
        is_throttled: false,
    };

    struct Simulation {
        pacing: Pacing,
        now: Instant,
        /// The wait for the window, which cannot grow faster than time passes.
        queue: Duration,
    }

    impl Simulation {
        fn new() -> Self {
            let now = Instant::now();
            let mut pacing = Pacing::new(WINDOW, Duration::ZERO, now);
            pacing.adapt_width();
            Self { pacing, now, queue: Duration::ZERO }
        }

        /// Returns the width in each measurement.
        fn run(&mut self, load: Load, seconds: u32) -> Vec<usize> {
            (0..seconds * 4).map(|_| self.measure(load)).collect()
        }

        fn measure(&mut self, load: Load) -> usize {
            let width = self.pacing.width();
            let places = u32::try_from(width * WINDOW).unwrap();
            let network = Duration::from_millis(load.network_ms.into());
            let rate = load.per_second.min(load.capacity).min(places * 1000 / load.network_ms);
            let is_queued = rate < load.per_second;
            let round_trip = if is_queued { Duration::from_secs(places.into()) / rate } else { network };
            let queue =
                if is_queued { Duration::from_secs(load.partitions.into()) / rate } else { Duration::ZERO };
            self.queue = queue.min(self.queue + MEASUREMENT);
            let in_flight =
                if is_queued { WINDOW } else { 1 + (rate * load.network_ms / 1000) as usize / width };
            self.pacing.handle_response(network, false);
            for _ in 0..rate / 4 {
                self.pacing.handle_request(in_flight, load.bytes);
                self.pacing.handle_response(round_trip, true);
                self.pacing.handle_batch(self.queue + round_trip, false);
            }
            if load.is_throttled {
                self.pacing.handle_throttle();
            }
            self.now += MEASUREMENT;
            self.pacing.handle_time(self.now);
            self.pacing.handle_applied(self.pacing.width(), self.now);
            self.pacing.width()
        }
    }

    fn share_wide(widths: &[usize]) -> usize {
        widths.iter().filter(|width| **width > 1).count() * 100 / widths.len()
    }

    #[test]
    fn a_queue_widens_the_producer_within_a_second_until_the_load_falls() {
        let mut simulation = Simulation::new();
        assert_eq!(simulation.run(DISTANT, 1).last(), Some(&8));
        assert!(simulation.run(DISTANT, 600).iter().all(|width| *width == 8));
        let mut widths = simulation.run(Load { per_second: 80, ..DISTANT }, 120);
        widths.dedup();
        assert_eq!(widths, [8, 4, 2, 1]);
    }

    #[test]
    fn a_trial_that_begins_while_the_queue_grows_is_kept() {
        let mut widths = Simulation::new().run(Load { per_second: 10_000, partitions: 1000, ..DISTANT }, 60);
        widths.dedup();
        assert_eq!(widths, [1, 8]);
    }

    #[test]
    fn a_trial_whose_queue_remains_tries_all_clients() {
        let mut simulation = Simulation::new();
        let short_queue = Load { per_second: 10_000, partitions: 3, ..DISTANT };
        while simulation.measure(short_queue) == 1 {}
        assert!(simulation.pacing.width() < LIMIT);
        let widths = simulation.run(Load { partitions: 1000, ..short_queue }, 60);
        assert_eq!((share_wide(&widths), widths.last()), (100, Some(&LIMIT)));
    }

    #[test]
    fn bursts_that_recur_keep_their_clients() {
        for pause in [13, 52, 280] {
            let mut simulation = Simulation::new();
            let mut cycle = |_| {
                [simulation.run(DISTANT, 8), simulation.run(Load { per_second: 0, ..DISTANT }, pause)]
                    .concat()
            };
            cycle(0);
            let widths: Vec<_> = (1..6).flat_map(cycle).skip(4).collect();
            assert_eq!(share_wide(&widths), 100, "with pauses of {pause} s");
            assert_eq!(simulation.run(Load { per_second: 0, ..DISTANT }, 600).last(), Some(&1));
        }
    }

    #[test]
    fn a_quota_that_only_a_wide_producer_exceeds_gets_ever_fewer_trials() {
        let mut simulation = Simulation::new();
        let mut trials = 0;
        for _ in 0..3600 * 4 {
            let is_throttled = simulation.pacing.width() > 1;
            trials += usize::from(simulation.measure(Load { is_throttled, ..DISTANT }) > 1);
        }
        assert!((2..=12).contains(&trials), "{trials} trials in an hour");
    }

    #[test]
    fn an_idle_producer_returns_to_one_client() {
        let mut simulation = Simulation::new();
        simulation.run(DISTANT, 5);
        assert_eq!(simulation.run(Load { per_second: 0, ..DISTANT }, 31).last(), Some(&1));
    }

    #[test]
    fn a_broker_that_becomes_overloaded_gets_no_trial() {
        let mut simulation = Simulation::new();
        let near = Load { network_ms: 1, ..DISTANT };
        simulation.run(near, 5);
        assert_eq!(share_wide(&simulation.run(Load { capacity: 200, ..near }, 120)), 0);
    }

    #[test]
    fn a_broker_that_was_always_overloaded_gets_only_rare_trials() {
        let widths = Simulation::new().run(Load { network_ms: 1, capacity: 200, ..DISTANT }, 3600);
        assert_eq!((widths.iter().max(), share_wide(&widths)), (Some(&8), 0));
    }

    #[test]
    fn a_near_broker_that_is_saturated_with_large_batches_gets_no_trial() {
        let load = Load { network_ms: 1, capacity: 200, bytes: 500_000, ..DISTANT };
        assert_eq!(Simulation::new().run(load, 60).iter().max(), Some(&1));
    }

    #[test]
    fn a_throttle_narrows_the_producer_and_keeps_it_so() {
        let mut simulation = Simulation::new();
        simulation.run(DISTANT, 5);
        assert_eq!(simulation.run(Load { is_throttled: true, ..DISTANT }, 60).iter().max(), Some(&1));
    }

    #[test]
    fn a_fixed_width_never_changes() {
        let mut simulation = Simulation::new();
        simulation.pacing.fix_width(3);
        for load in [DISTANT, Load { per_second: 0, ..DISTANT }, Load { is_throttled: true, ..DISTANT }] {
            assert!(simulation.run(load, 30).iter().all(|width| *width == 3));
        }
    }

    #[test]
    fn each_lockout_keeps_the_producer_narrow_for_longer_whether_or_not_its_width_is_fixed() {
        for is_fixed in [false, true] {
            let mut simulation = Simulation::new();
            if is_fixed {
                simulation.pacing.fix_width(8);
            }
            simulation.run(DISTANT, 5);
            for seconds in [10, 20, 40] {
                simulation.pacing.handle_lockout(simulation.now);
                assert_eq!(simulation.run(DISTANT, seconds - 1).iter().max(), Some(&1));
                assert_eq!(simulation.run(DISTANT, 3).last(), Some(&8));
            }
        }
    }

    #[test]
    fn the_linger_is_not_taken_for_a_queue() {
        let start = Instant::now();
        let linger = Duration::from_millis(50);
        let mut pacing = Pacing::new(WINDOW, linger, start);
        pacing.adapt_width();
        for measurement in 1..10 {
            for _ in 0..100 {
                pacing.handle_request(WINDOW, 700);
                pacing.handle_response(Duration::from_millis(1), true);
                pacing.handle_batch(linger + Duration::from_millis(1), true);
            }
            pacing.handle_time(start + MEASUREMENT * measurement);
            assert_eq!(pacing.width(), 1);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn a_small_service_keeps_one_client(per_second in 0..200_u32, network_ms in 1..=20_u32) {
            let widths = Simulation::new().run(Load { per_second, network_ms, ..DISTANT }, 30);
            prop_assert_eq!(widths.iter().max(), Some(&1));
        }

        #[test]
        fn a_steady_load_reaches_a_steady_width(per_second in 1..2000_u32, network_ms in 1..=50_u32) {
            let mut simulation = Simulation::new();
            let load = Load { per_second, network_ms, ..DISTANT };
            simulation.run(load, 120);
            let widths = simulation.run(load, 30);
            prop_assert!(widths.iter().all(|width| *width == widths[0] && *width <= LIMIT), "{widths:?}");
        }
    }
}
