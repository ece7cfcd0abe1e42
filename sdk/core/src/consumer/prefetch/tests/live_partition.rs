//! A live partition beside random backlogs.

use proptest::{prelude::*, test_runner::RngSeed};

use super::simulation::{BUDGET, IDLE_CHECK, Partition, Simulation};

const LIVE: usize = 0;
const STEPS: usize = 500;
/// The live partition's records in each step, which one batch holds.
const RATE: usize = 2;
/// The driver needs up to two checks to notice an idle worker, and a turn follows them. The partition may
/// also wait for one fetch of each other partition whose worker is idle, but never for a handler.
const MAX_IDLE_WAIT: usize = 3 * IDLE_CHECK;
/// A partition with a burst has a backlog of its own, and shares the reader with the others. Beside huge
/// batches, the reader fetches one batch at a time for up to eight partitions in rotation.
const STEPS_PER_BURST_BATCH: usize = 10;

/// The records of a batch, and their compression.
fn batches() -> impl Strategy<Value = (usize, usize)> {
    (prop::sample::select(&[1, 16, 64, 1000, 8000, 40_000][..]), prop::sample::select(&[1, 4, 12, 40][..]))
}

/// A backlog whose producer changes its batches after some records.
#[derive(Debug)]
struct Backlog {
    first: (usize, usize),
    change_at: usize,
    later: (usize, usize),
    is_stuck: bool,
}

impl Backlog {
    fn any() -> impl Strategy<Value = Self> {
        (batches(), 0_usize..40_000, batches(), prop::bool::weighted(0.1))
            .prop_map(|(first, change_at, later, is_stuck)| Self { first, change_at, later, is_stuck })
    }

    fn partition(&self) -> Partition {
        let mut partition = Partition::default();
        partition.append(self.change_at, self.first.0, self.first.1);
        partition.append(80_000, self.later.0, self.later.1);
        partition.is_stuck = self.is_stuck;
        partition
    }
}

/// The step at which the live partition gets a burst, and the number of its records.
fn burst() -> impl Strategy<Value = (usize, usize)> {
    (0..STEPS / 2, prop::sample::select(&[100, 3000, 30_000][..]))
}

/// Shrinking would repeat the simulation thousands of times.
fn config() -> ProptestConfig {
    ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        cases: 200,
        max_shrink_iters: 0,
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn a_partition_that_keeps_up_never_waits_for_the_backlog_of_others(
        backlogs in prop::collection::vec(Backlog::any(), 1..4),
        copies in prop::sample::select(&[1, 3, 20][..]),
        speed in prop::sample::select(&[1, 5, 100][..]),
        (burst_at, burst) in burst(),
        burst_batch in prop::sample::select(&[4, 64, 1000][..]),
    ) {
        let mut partitions = vec![Partition::default()];
        (0..copies).for_each(|_| partitions.extend(backlogs.iter().map(Backlog::partition)));
        let mut speeds = vec![speed; partitions.len()];
        speeds[LIVE] = 2000;
        let mut simulation = Simulation::new(partitions, speeds);
        let (mut waited, mut keeps_up) = (0, true);
        while simulation.steps < STEPS || !keeps_up {
            prop_assert!(simulation.steps < 2 * STEPS + burst / 64 * STEPS_PER_BURST_BATCH, "the partition has not caught up after its burst");
            if simulation.steps == burst_at {
                simulation.partitions[LIVE].append(burst, burst_batch, 1);
                keeps_up = false;
            }
            simulation.partitions[LIVE].append(RATE, RATE, 1);
            let before = simulation.partitions[LIVE].handled;
            simulation.step();
            let live = &simulation.partitions[LIVE];
            waited = if live.handled == before { waited + 1 } else { 0 };
            // The broker serves the member's partitions in rotation.
            let others = simulation.partitions.len() - 1;
            let limit = if keeps_up { others } else { MAX_IDLE_WAIT + 2 * others };
            prop_assert!(waited <= limit, "it has waited for {waited} steps at step {}", simulation.steps);
            prop_assert!(!keeps_up || simulation.member.contains_key(&LIVE), "it was parked at step {}", simulation.steps);
            keeps_up |= live.is_done() && simulation.member.contains_key(&LIVE);
        }
        prop_assert!(simulation.peak <= BUDGET, "{} bytes were kept", simulation.peak);
    }
}
