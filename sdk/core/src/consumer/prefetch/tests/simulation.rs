//! Runs the planner against a simulated broker and workers, one round trip at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use crate::consumer::prefetch::{Action, Fetched, Limits, Planner};

pub(super) const BUDGET: usize = 32 << 20;
pub(super) const MEMBER_FETCH: usize = 1 << 20;
pub(super) const RECORD: usize = 1000;
const LIMITS: Limits = Limits { planned: BUDGET, maximum: BUDGET };
const ROUND_TRIP: Duration = Duration::from_millis(20);
/// The driver reports a partition whose worker was idle at two checks that are this many steps apart.
pub(super) const IDLE_CHECK: usize = 12;
const QUEUED_RECORDS: usize = 20_000;

/// One partition. Its records are handled up to `handled`, queued for the worker up to `polled`, and
/// prefetched up to `fetched`.
#[derive(Clone, Default)]
pub(super) struct Partition {
    /// The end offset and the compression of each batch.
    batches: Vec<(usize, usize)>,
    pub(super) fetched: usize,
    pub(super) polled: usize,
    pub(super) handled: usize,
    pub(super) is_stuck: bool,
    is_paused: bool,
}

impl Partition {
    pub(super) fn end(&self) -> usize {
        self.batches.last().map_or(0, |(end, _)| *end)
    }

    pub(super) fn append(&mut self, records: usize, batch: usize, compression: usize) {
        let end = self.end() + records;
        while self.end() < end {
            self.batches.push(((self.end() + batch).min(end), compression));
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.handled == self.end()
    }
}

/// The positions of a client, which it advances by itself as librdkafka does.
type Positions = BTreeMap<usize, usize>;

pub(super) struct Simulation {
    pub(super) planner: Planner,
    pub(super) now: Instant,
    pub(super) partitions: Vec<Partition>,
    /// The records that each worker handles in a round trip. A partition has the worker of its number.
    pub(super) speeds: Vec<usize>,
    pub(super) is_reader_cut_off: bool,
    /// The partitions that are not parked.
    pub(super) member: Positions,
    /// The reader's limits for a partition and for a response.
    pub(super) reader: Option<(usize, usize)>,
    reader_positions: Positions,
    turns: Vec<usize>,
    idle_before: BTreeSet<usize>,
    pub(super) steps: usize,
    pub(super) transferred: usize,
    /// The most bytes that were kept after the planner had seen a response.
    pub(super) peak: usize,
}

fn id(partition: usize) -> i32 {
    partition.try_into().unwrap()
}

fn index(partition: i32) -> usize {
    partition.try_into().unwrap()
}

impl Simulation {
    #[expect(clippy::disallowed_methods, reason = "the origin of the simulated time")]
    pub(super) fn new(partitions: Vec<Partition>, speeds: Vec<usize>) -> Self {
        let mut planner = Planner::new(LIMITS, MEMBER_FETCH);
        (0..partitions.len()).for_each(|partition| planner.handle_start(id(partition), false));
        Self {
            planner,
            now: Instant::now(),
            member: (0..partitions.len()).map(|partition| (partition, 0)).collect(),
            partitions,
            speeds,
            is_reader_cut_off: false,
            reader: None,
            reader_positions: Positions::new(),
            turns: Vec::new(),
            idle_before: BTreeSet::new(),
            steps: 0,
            transferred: 0,
            peak: 0,
        }
    }

    pub(super) fn run_until(&mut self, is_done: impl Fn(&Partition) -> bool) {
        while !self.partitions.iter().all(&is_done) {
            assert!(self.steps < 20_000, "{:?}", self.planner);
            self.step();
        }
    }

    pub(super) fn step(&mut self) {
        self.steps += 1;
        self.now += ROUND_TRIP;
        self.fetch_on_member();
        self.fetch_on_reader();
        let idle_workers = self.work();
        self.report(&idle_workers);
        self.planner.plan(self.now, LIMITS);
        self.act();
    }

    fn fetch_on_member(&mut self) {
        let behind = self.member.iter().filter(|(at, offset)| **offset < self.partitions[**at].end());
        let mut request: Vec<_> = behind.map(|(at, offset)| (*at, *offset)).collect();
        let first = self.steps % request.len().max(1);
        request.rotate_left(first);
        let mut all = Fetched::default();
        for (partition, offset, fetched) in self.respond(request, MEMBER_FETCH, MEMBER_FETCH) {
            self.member.insert(partition, offset + fetched.records);
            self.receive(partition, offset, fetched);
            self.planner.handle_member_records(id(partition), fetched);
            all += fetched;
        }
        if self.planner.is_review_due() {
            let partitions = &self.partitions;
            self.planner.review(|at| Some(partitions[index(at)].end() - partitions[index(at)].fetched));
        }
        if all.records > 0 {
            self.planner.handle_member_fetch(all, true);
        }
        self.act();
    }

    fn fetch_on_reader(&mut self) {
        let Some((fetch_size, response_size)) = self.reader.filter(|_| !self.is_reader_cut_off) else {
            return;
        };
        let request = self.turns.iter().map(|at| (*at, self.reader_positions[at])).collect();
        for (partition, offset, fetched) in self.respond(request, fetch_size, response_size) {
            // An earlier part of this response may have ended the turn.
            if self.turns.contains(&partition) {
                self.turns.retain(|it| *it != partition);
                self.reader_positions.insert(partition, offset + fetched.records);
                self.receive(partition, offset, fetched);
                let lag = self.partitions[partition].end() - self.partitions[partition].fetched;
                self.planner.handle_turn(self.now, id(partition), fetched, lag);
                self.act();
            }
        }
    }

    fn receive(&mut self, partition: usize, offset: usize, fetched: Fetched) {
        assert_eq!(offset, self.partitions[partition].fetched, "partition {partition} has a gap or a repeat");
        self.partitions[partition].fetched += fetched.records;
    }

    /// Like Kafka, the broker returns at least one batch, and may cut off a partition's last one.
    fn respond(
        &mut self,
        request: Vec<(usize, usize)>,
        fetch_size: usize,
        mut room: usize,
    ) -> Vec<(usize, usize, Fetched)> {
        let (mut response, mut has_batch) = (Vec::new(), false);
        for (partition, offset) in request {
            let log = &self.partitions[partition].batches;
            let (mut left, mut fetched) = (fetch_size.min(room), Fetched::default());
            for at in log.partition_point(|(end, _)| *end <= offset)..log.len() {
                let (start, (end, compression)) = (at.checked_sub(1).map_or(0, |it| log[it].0), log[at]);
                let stored = (end - start) * RECORD / compression;
                let sent = if has_batch { stored.min(left) } else { stored };
                self.transferred += sent * compression;
                (left, room) = (left.saturating_sub(sent), room.saturating_sub(sent));
                if sent < stored {
                    break;
                }
                has_batch = true;
                let records = end - start.max(offset);
                fetched += Fetched { bytes: records * RECORD, records, batches: 1 };
            }
            if fetched.records > 0 || offset == self.partitions[partition].end() {
                response.push((partition, offset, fetched));
            }
        }
        response
    }

    /// Polls, and lets each worker serve its partitions in turns. Returns the workers that had time left.
    fn work(&mut self) -> BTreeSet<usize> {
        let share = QUEUED_RECORDS / self.partitions.len();
        for (at, partition) in self.partitions.iter_mut().enumerate().filter(|(_, it)| !it.is_paused) {
            let polled =
                (partition.fetched - partition.polled).min(share + partition.handled - partition.polled);
            partition.polled += polled;
            if polled > 0 {
                self.planner.handle_polled(id(at), polled * RECORD);
            }
        }
        let mut left = self.speeds.clone();
        let count = self.partitions.len();
        for at in (0..count).map(|nth| (nth + self.steps * 7) % count) {
            let (partition, left) = (&mut self.partitions[at], &mut left[at % self.speeds.len()]);
            let handled =
                if partition.is_stuck { 0 } else { (partition.polled - partition.handled).min(*left) };
            partition.handled += handled;
            *left -= handled;
            partition.is_paused = partition.polled - partition.handled > share / 2;
            self.planner.handle_paused(id(at), partition.is_paused);
        }
        (0..left.len()).filter(|worker| left[*worker] > 0).collect()
    }

    fn report(&mut self, idle_workers: &BTreeSet<usize>) {
        let mut awaited = Vec::new();
        if self.steps.is_multiple_of(IDLE_CHECK) {
            let is_idle = |at: &usize| {
                !self.partitions[*at].is_paused && idle_workers.contains(&(at % self.speeds.len()))
            };
            let idle = (0..self.partitions.len()).filter(is_idle).collect();
            awaited.resize(self.speeds.len(), Vec::new());
            for partition in self.idle_before.intersection(&idle) {
                awaited[partition % self.speeds.len()].push(id(*partition));
            }
            self.idle_before = idle;
        }
        let queued = self.partitions.iter().map(|it| (it.polled - it.handled) * RECORD).sum();
        self.planner.handle_workers(self.now, queued, &awaited);
        self.act();
    }

    fn act(&mut self) {
        while let Some(action) = self.planner.poll_action() {
            match action {
                Action::Park(partitions) => {
                    assert!(partitions.into_iter().all(|it| self.member.remove(&index(it)).is_some()));
                }
                Action::Unpark(partitions) => {
                    for partition in partitions.into_iter().map(index) {
                        self.release(partition);
                        assert_eq!(self.member.insert(partition, self.partitions[partition].fetched), None);
                    }
                }
                Action::OpenReader { fetch_size, response_size } => {
                    assert_eq!(self.reader.replace((fetch_size, response_size)), None);
                }
                Action::ReportSilence => assert!(self.is_reader_cut_off),
                Action::CloseReader => (self.reader, self.turns, self.reader_positions) = Default::default(),
                Action::Fetch(partitions) => {
                    for partition in partitions.into_iter().map(index) {
                        assert!(!self.member.contains_key(&partition) && !self.turns.contains(&partition));
                        self.reader_positions.entry(partition).or_insert(self.partitions[partition].fetched);
                        self.turns.push(partition);
                    }
                }
                Action::Discard { partition, keep } => {
                    self.release(index(partition));
                    let state = &mut self.partitions[index(partition)];
                    let dropped = (state.fetched - state.polled).saturating_sub(keep / RECORD);
                    state.fetched -= dropped;
                    self.planner.handle_discarded(partition, dropped * RECORD);
                }
            }
        }
        self.peak = self.peak.max(self.partitions.iter().map(|it| (it.fetched - it.polled) * RECORD).sum());
    }

    fn release(&mut self, partition: usize) {
        self.turns.retain(|it| *it != partition);
        self.reader_positions.remove(&partition);
    }

    pub(super) fn handled(&self) -> usize {
        self.partitions.iter().map(|it| it.handled).sum()
    }
}
