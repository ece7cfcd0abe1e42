//! Runs the planner against a simulated broker and workers, one round trip at a time.

use std::{collections::BTreeSet, time::Duration};

use super::*;

const BUDGET: usize = 32 << 20;
const LIMITS: Limits = Limits { planned: BUDGET, maximum: BUDGET };
const MEMBER_FETCH: usize = 1 << 20;
const RECORD: usize = 1000;
const ROUND_TRIP: Duration = Duration::from_millis(20);

/// The records of one partition, by where they are.
#[derive(Clone, Copy, Default)]
struct Records {
    on_broker: usize,
    fetched: usize,
    queued: usize,
    handled: usize,
}

struct Simulation {
    planner: Planner,
    now: Instant,
    partitions: BTreeMap<i32, Records>,
    /// The records in a batch.
    batch: usize,
    compression: usize,
    /// The records that the workers handle in a round trip.
    speed: usize,
    stuck: Vec<i32>,
    is_reader_cut_off: bool,
    parked: BTreeSet<i32>,
    /// The reader's limits for a partition and for a response.
    reader: Option<(usize, usize)>,
    turns: Vec<i32>,
    steps: usize,
    next_handled: i32,
    transferred: usize,
    peak: usize,
}

impl Simulation {
    #[expect(clippy::disallowed_methods, reason = "the origin of the simulated time")]
    fn new(partitions: i32, backlog: usize) -> Self {
        let mut planner = Planner::new(LIMITS, MEMBER_FETCH);
        (0..partitions).for_each(|partition| planner.handle_start(partition, false));
        let records = Records { on_broker: backlog, ..Records::default() };
        Self {
            planner,
            now: Instant::now(),
            partitions: (0..partitions).map(|partition| (partition, records)).collect(),
            batch: 64,
            compression: 1,
            speed: 100,
            stuck: Vec::new(),
            is_reader_cut_off: false,
            parked: BTreeSet::new(),
            reader: None,
            turns: Vec::new(),
            steps: 0,
            next_handled: 0,
            transferred: 0,
            peak: 0,
        }
    }

    fn run_until(&mut self, is_done: impl Fn(i32, &Records) -> bool) {
        while !self.partitions.iter().all(|(partition, records)| is_done(*partition, records)) {
            assert!(self.steps < 20_000, "{:?}", self.planner);
            self.step();
        }
    }

    fn step(&mut self) {
        self.steps += 1;
        self.now += ROUND_TRIP;
        self.fetch_on_member();
        if let Some((fetch_size, response_size)) = self.reader.filter(|_| !self.is_reader_cut_off) {
            for (partition, fetched) in self.respond(self.turns.clone(), fetch_size, response_size) {
                self.turns.retain(|it| *it != partition);
                self.planner.handle_turn(
                    self.now,
                    partition,
                    fetched,
                    self.partitions[&partition].on_broker > 0,
                );
            }
        }
        self.peak = self.peak.max(self.partitions.values().map(|it| it.fetched * RECORD).sum());
        self.work();
        self.planner.plan(self.now, LIMITS);
        self.act();
    }

    fn fetch_on_member(&mut self) {
        let active = self.partitions.iter().filter(|it| it.1.on_broker > 0 && !self.parked.contains(it.0));
        let mut active: Vec<i32> = active.map(|it| *it.0).collect();
        let first = self.steps % active.len().max(1);
        active.rotate_left(first);
        let mut all = Fetched::default();
        for (partition, fetched) in self.respond(active, MEMBER_FETCH, MEMBER_FETCH) {
            self.planner.handle_member_records(partition, fetched);
            all += fetched;
        }
        if self.planner.is_review_due() {
            self.planner.review(|partition| Some(self.partitions[&partition].on_broker));
        }
        if all.records > 0 {
            self.planner.handle_member_fetch(all, true);
        }
        self.act();
    }

    /// Like Kafka, the broker returns at least one batch, and may cut off a partition's last one.
    fn respond(&mut self, request: Vec<i32>, fetch_size: usize, mut room: usize) -> Vec<(i32, Fetched)> {
        let stored = RECORD / self.compression;
        let mut response = Vec::new();
        let mut at_least = self.batch * stored;
        for partition in request {
            let state = self.partitions.get_mut(&partition).unwrap();
            let sent = fetch_size.min(room).max(at_least).min(state.on_broker * stored);
            let is_complete = sent == state.on_broker * stored;
            let records = if is_complete { state.on_broker } else { sent / stored / self.batch * self.batch };
            if records > 0 || is_complete {
                state.on_broker -= records;
                state.fetched += records;
                self.transferred += sent * self.compression;
                room = room.saturating_sub(sent);
                at_least = if records > 0 { 0 } else { at_least };
                let batches = records.div_ceil(self.batch);
                response.push((partition, Fetched { bytes: records * RECORD, records, batches }));
            }
        }
        response
    }

    fn work(&mut self) {
        let share = 20_000 / self.partitions.len();
        let count = i32::try_from(self.partitions.len()).unwrap();
        let mut left = self.speed;
        for partition in (self.next_handled..count).chain(0..self.next_handled) {
            let state = self.partitions.get_mut(&partition).unwrap();
            let polled = state.fetched.min(share - state.queued);
            state.fetched -= polled;
            state.queued += polled;
            if polled > 0 {
                self.planner.handle_polled(partition, polled * RECORD);
            }
            if left > 0 && !self.stuck.contains(&partition) {
                let handled = state.queued.min(left);
                state.queued -= handled;
                state.handled += handled;
                left -= handled;
                self.next_handled = partition + 1;
            }
            self.planner.handle_paused(partition, state.queued > share / 2);
        }
        let queued = self.partitions.values().map(|it| it.queued * RECORD).sum();
        self.planner.handle_workers(queued, if left > 0 { &self.stuck } else { &[] });
        self.act();
    }

    fn act(&mut self) {
        while let Some(action) = self.planner.poll_action() {
            match action {
                Action::Park(partitions) => assert!(partitions.iter().all(|it| self.parked.insert(*it))),
                Action::Unpark(partitions) => {
                    assert!(partitions.iter().all(|it| self.parked.remove(it)));
                    self.turns.retain(|it| !partitions.contains(it));
                }
                Action::OpenReader { fetch_size, response_size } => {
                    assert_eq!(self.reader.replace((fetch_size, response_size)), None);
                }
                Action::ReportSilence => assert!(self.is_reader_cut_off),
                Action::CloseReader => {
                    self.reader = None;
                    self.turns.clear();
                }
                Action::Fetch(partitions) => {
                    assert!(partitions.iter().all(|it| self.parked.contains(it) && !self.turns.contains(it)));
                    self.turns.extend(partitions);
                }
                Action::Discard { partition, keep } => {
                    let state = self.partitions.get_mut(&partition).unwrap();
                    let dropped = state.fetched - keep / RECORD;
                    state.fetched -= dropped;
                    state.on_broker += dropped;
                    self.turns.retain(|it| *it != partition);
                    self.planner.handle_discarded(partition, dropped * RECORD);
                }
            }
        }
    }

    fn handled(&self) -> usize {
        self.partitions.values().map(|it| it.handled).sum()
    }
}

#[test]
fn a_backlog_is_fetched_once_within_the_budget_and_keeps_the_workers_busy() {
    for partitions in [1, 20, 200] {
        for (batch, compression) in [(1, 1), (16, 1), (45, 1), (64, 12), (200, 12), (600, 1), (1000, 12)] {
            let each = 200_000 / usize::try_from(partitions).unwrap();
            let mut simulation =
                Simulation { batch, compression, speed: 160, ..Simulation::new(partitions, each) };
            simulation.run_until(|_, records| records.handled == each);
            let Simulation { peak, transferred, steps, .. } = simulation;
            let case = format!("{partitions} partitions, batches of {batch}, {compression} to 1");
            assert!(peak <= BUDGET, "{case}: {peak} bytes in memory");
            assert!(transferred <= 240_000 * RECORD, "{case}: {transferred} bytes fetched");
            assert!(steps <= 220_000 / 160, "{case}: {steps} round trips");
        }
    }
}

#[test]
fn every_partition_of_a_wide_backlog_is_served_after_about_one_batch_of_the_others() {
    let mut simulation = Simulation { compression: 12, speed: 16, ..Simulation::new(600, 1_000_000) };
    simulation.run_until(|_, records| records.handled > 0);
    assert!(simulation.handled() <= 600 * 2 * 64, "{}", simulation.handled());
}

#[test]
fn fast_handlers_get_larger_fetches_and_the_reader_closes_after_the_backlog() {
    let mut simulation = Simulation { speed: 10_000, ..Simulation::new(1, 400_000) };
    simulation.run_until(|_, records| records.handled == 400_000);
    assert!(simulation.steps < 400_000 * RECORD / MEMBER_FETCH / 2, "{}", simulation.steps);
    simulation.now += Duration::from_secs(60);
    simulation.step();
    assert_eq!((simulation.reader, simulation.parked.len(), simulation.planner.used()), (None, 0, 0));
}

#[test]
fn stuck_partitions_with_large_batches_do_not_starve_the_others() {
    let mut simulation = Simulation { batch: 1000, stuck: (0..90).collect(), ..Simulation::new(100, 5000) };
    simulation.run_until(|partition, records| partition < 90 || records.handled == 5000);
    simulation.stuck.clear();
    simulation.run_until(|_, records| records.handled == 5000);
    assert!(simulation.peak <= BUDGET);
}

#[test]
fn batches_above_the_budget_are_fetched_one_at_a_time() {
    let mut simulation = Simulation { batch: 50_000, speed: 1000, ..Simulation::new(4, 100_000) };
    simulation.run_until(|_, records| records.handled == 100_000);
    assert!(simulation.peak <= BUDGET + 50_000 * RECORD);
}

#[test]
fn the_member_works_off_the_backlog_if_the_reader_is_cut_off() {
    for steps_before in [0, 100] {
        let mut simulation = Simulation::new(50, 4000);
        (0..steps_before).for_each(|_| simulation.step());
        simulation.is_reader_cut_off = true;
        simulation.run_until(|_, records| records.handled == 4000);
        assert!(simulation.peak <= BUDGET + MEMBER_FETCH);
        assert!(simulation.steps <= 250_000 / simulation.speed, "{}", simulation.steps);
    }
}
