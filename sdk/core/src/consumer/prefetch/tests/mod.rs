//! The planner's promises, on a [`simulation`].

mod live_partition;
mod simulation;

use std::time::Duration;

use self::simulation::{BUDGET, MEMBER_FETCH, Partition, RECORD, Simulation};

/// Gives every partition the same backlog, and all of them one worker.
fn backlog(partitions: usize, each: usize, (batch, compression): (usize, usize), speed: usize) -> Simulation {
    let mut partition = Partition::default();
    partition.append(each, batch, compression);
    Simulation::new(vec![partition; partitions], vec![speed])
}

#[test]
fn a_backlog_is_fetched_once_within_the_budget_and_keeps_the_workers_busy() {
    for partitions in [1, 20, 200] {
        for batches in [(1, 1), (16, 1), (45, 1), (64, 12), (200, 12), (600, 1), (1000, 12)] {
            let mut simulation = backlog(partitions, 200_000 / partitions, batches, 160);
            simulation.run_until(Partition::is_done);
            let Simulation { peak, transferred, steps, .. } = simulation;
            let case = format!("{partitions} partitions, batches and compression of {batches:?}");
            assert!(peak <= BUDGET, "{case}: {peak} bytes in memory");
            assert!(transferred <= 240_000 * RECORD, "{case}: {transferred} bytes fetched");
            assert!(steps <= 220_000 / 160, "{case}: {steps} round trips");
        }
    }
}

#[test]
fn every_partition_of_a_wide_backlog_is_served_after_about_one_batch_of_the_others() {
    let mut simulation = backlog(600, 100_000, (64, 12), 16);
    simulation.run_until(|partition| partition.handled > 0);
    assert!(simulation.handled() <= 600 * 2 * 64, "{}", simulation.handled());
}

#[test]
fn fast_handlers_get_larger_fetches_and_the_reader_closes_after_the_backlog() {
    let mut simulation = backlog(1, 400_000, (64, 1), 10_000);
    simulation.run_until(Partition::is_done);
    assert!(simulation.steps < 400_000 * RECORD / MEMBER_FETCH / 2, "{}", simulation.steps);
    simulation.now += Duration::from_secs(60);
    simulation.step();
    assert_eq!((simulation.reader, simulation.member.len(), simulation.planner.used()), (None, 1, 0));
}

#[test]
fn stuck_partitions_with_large_batches_do_not_starve_the_others() {
    let mut simulation = backlog(100, 5000, (1000, 1), 100);
    simulation.partitions[..90].iter_mut().for_each(|partition| partition.is_stuck = true);
    simulation.run_until(|partition| partition.is_stuck || partition.is_done());
    simulation.partitions.iter_mut().for_each(|partition| partition.is_stuck = false);
    simulation.run_until(Partition::is_done);
    assert!(simulation.peak <= BUDGET);
}

#[test]
fn the_part_of_a_batch_that_exceeds_the_budget_is_fetched_again() {
    let mut simulation = backlog(4, 100_000, (50_000, 1), 1000);
    simulation.run_until(Partition::is_done);
    assert!(simulation.peak <= BUDGET);
    assert!(simulation.transferred <= 4 * 400_000 * RECORD, "{}", simulation.transferred);
}

#[test]
fn the_member_works_off_the_backlog_if_the_reader_is_cut_off() {
    for steps_before in [0, 100] {
        let mut simulation = backlog(50, 4000, (64, 1), 100);
        (0..steps_before).for_each(|_| simulation.step());
        simulation.is_reader_cut_off = true;
        simulation.run_until(Partition::is_done);
        assert!(simulation.peak <= BUDGET + MEMBER_FETCH);
        assert!(simulation.steps <= 2500, "{}", simulation.steps);
    }
}

#[test]
fn a_reader_that_a_quota_delays_is_not_given_up() {
    let mut simulation = backlog(50, 4000, (64, 1), 100);
    (0..100).for_each(|_| simulation.step());
    simulation.is_reader_cut_off = true;
    let until = simulation.now + Duration::from_secs(20);
    simulation.planner.handle_throttle(until);
    while simulation.now < until {
        simulation.step();
        assert!(simulation.reader.is_some());
    }
    simulation.is_reader_cut_off = false;
    simulation.run_until(Partition::is_done);
}
