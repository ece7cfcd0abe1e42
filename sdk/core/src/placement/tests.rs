use proptest::prelude::*;

use super::*;

fn usage(replicas: u64, rate: u64, window: usize) -> Usage {
    let mut usage = Usage { replicas, ..Usage::default() };
    usage.traffic[window] = rate * 3600;
    usage
}

fn cluster(max_replicas: u64, max_rate: Option<u64>) -> Cluster {
    Cluster { max_replicas, max_rate, max_replication: 3, is_open: true, ..Cluster::default() }
}

fn unit(cluster: usize, replicas: u64, rate: u64) -> Unit {
    Unit { cluster, usage: usage(replicas, rate, 0), replication: 1, ..Unit::default() }
}

fn levelled(pool: &Pool, max_moves: usize) -> Assignment<'_> {
    let mut assignment = Assignment::new(pool);
    assignment.level(max_moves);
    assignment
}

/// Returns the pool after the moves, which leave their former copies behind.
fn after(pool: &Pool, moves: &[Move]) -> Pool {
    let mut pool = pool.clone();
    for Move { unit, to } in moves {
        let unit = &mut pool.units[*unit];
        pool.clusters[unit.cluster].former_replicas += unit.usage.replicas;
        unit.cluster = *to;
    }
    pool
}

fn pools() -> impl Strategy<Value = Pool> {
    let limits = (20..200_u64, prop::option::weighted(0.8, 50..500_u64), 1..4_u64, prop::bool::weighted(0.9));
    let clusters = (limits, 0..20_u64, 0..20_u64).prop_map(|(limits, fixed, former_replicas)| {
        let (max_replicas, max_rate, max_replication, is_open) = limits;
        Cluster {
            max_replicas,
            max_rate,
            max_replication,
            is_open,
            fixed: usage(fixed, fixed, 1),
            former_replicas,
        }
    });
    prop::collection::vec(clusters, 1..6).prop_flat_map(|clusters| {
        let count = clusters.len();
        let size = (1..20_u64, prop_oneof![Just(0), 0..150_u64], 0..3_usize);
        let rules = (1..3_u64, prop::bool::weighted(0.1), prop::collection::vec(0..count, 0..2));
        let unit = (prop_oneof![Just(0), 0..count], size, rules).prop_map(|(cluster, size, rules)| {
            let (replication, is_pinned, excluded) = rules;
            Unit { cluster, usage: usage(size.0, size.1, size.2), replication, is_pinned, excluded }
        });
        prop::collection::vec(unit, 0..40).prop_map(move |units| Pool { clusters: clusters.clone(), units })
    })
}

fn assert_permitted(pool: &Pool, moves: &[Move]) {
    let changed = after(pool, moves);
    let result = Assignment::new(&changed);
    for Move { unit, to } in moves {
        let (unit, target) = (&pool.units[*unit], &pool.clusters[*to]);
        assert!(!unit.is_pinned && !unit.excluded.contains(to) && unit.cluster != *to);
        assert!(target.is_open && unit.replication <= target.max_replication);
        assert!(target.load(&result.held(*to)) <= 1.0, "cluster {to} exceeds a limit");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn no_plan_exceeds_a_limit_or_raises_the_highest_load(pool in pools(), max_moves in 0..50_usize) {
        let moves = levelled(&pool, max_moves).moves();
        assert!(moves.len() <= max_moves);
        assert_permitted(&pool, &moves);
        assert!(Assignment::new(&after(&pool, &moves)).highest_load() <= Assignment::new(&pool).highest_load());
    }

    #[test]
    fn a_second_plan_is_empty(pool in pools()) {
        let moved = after(&pool, &levelled(&pool, usize::MAX).moves());
        assert_eq!(levelled(&moved, usize::MAX).moves(), []);
    }

    #[test]
    fn a_drain_leaves_only_what_fits_nowhere(mut pool in pools()) {
        pool.clusters[0].is_open = false;
        let mut assignment = Assignment::new(&pool);
        assignment.drain(0);
        let moves = assignment.moves();
        assert_permitted(&pool, &moves);
        assert!(moves.iter().all(|it| pool.units[it.unit].cluster == 0));
        for unit in after(&pool, &moves).units.iter().filter(|unit| unit.cluster == 0 && !unit.is_pinned) {
            assert_eq!(assignment.best_cluster(unit), None);
        }
    }
}

#[test]
fn many_small_topics_are_spread_with_the_few_busy_ones() {
    let units = (0..300).map(|at| unit(0, 2, if at < 20 { 10 * at } else { 0 })).collect();
    let pool = Pool { clusters: vec![cluster(1000, Some(2500)); 3], units };
    let assignment = levelled(&pool, usize::MAX);
    for (at, cluster) in pool.clusters.iter().enumerate() {
        let [replicas, rate] = cluster.shares(&assignment.live(at));
        assert!((replicas - 0.2).abs() < 0.021 && (rate - 0.2533).abs() < 0.021, "{replicas} {rate}");
    }
    assert_eq!(assignment.moves().len(), 190, "the first cluster ends at the edge of the band");
}

#[test]
fn one_large_topic_moves_instead_of_many_small_ones() {
    let units = (0..40).map(|_| unit(0, 1, 0)).chain([unit(0, 40, 0)]).collect();
    let pool = Pool { clusters: vec![cluster(100, None); 2], units };
    assert_eq!(levelled(&pool, usize::MAX).moves(), [Move { unit: 40, to: 1 }]);
}

#[test]
fn a_small_difference_starts_no_rebalance_unless_a_cluster_is_nearly_full() {
    let pool = |first: usize, second: usize| Pool {
        clusters: vec![cluster(100, None); 2],
        units: [vec![unit(0, 1, 0); first], vec![unit(1, 1, 0); second]].concat(),
    };
    assert_eq!(levelled(&pool(50, 32), usize::MAX).moves(), []);
    assert!(!levelled(&pool(85, 67), usize::MAX).moves().is_empty());
}

#[test]
fn a_cluster_that_receives_topics_does_not_keep_traffic_above_its_limit() {
    let limits = |max_replicas, max_rate, fixed, former_replicas| Cluster {
        fixed: usage(fixed, fixed, 0),
        former_replicas,
        ..cluster(max_replicas, max_rate)
    };
    let clusters = vec![limits(84, Some(125), 16, 16), limits(178, None, 8, 0), limits(153, None, 1, 15)];
    let busy = [unit(0, 1, 6), unit(0, 1, 104)];
    let idle = [(1, 15), (1, 2), (1, 1), (0, 10), (1, 7), (0, 8), (0, 11), (2, 10)];
    let units = busy.into_iter().chain(idle.map(|(cluster, replicas)| unit(cluster, replicas, 0))).collect();
    let pool = Pool { clusters, units };
    let assignment = levelled(&pool, usize::MAX);
    assert_permitted(&pool, &assignment.moves());
    assert!(assignment.highest_load() <= 1.0);
}

#[test]
fn a_new_topic_goes_where_the_peaks_do_not_coincide() {
    let mut pool = Pool { clusters: vec![cluster(100, Some(100)); 3], units: vec![unit(0, 1, 50)] };
    pool.clusters[1].fixed = usage(1, 60, 12);
    pool.clusters[2].fixed = usage(100, 0, 0);
    let (assignment, new) = (Assignment::new(&pool), unit(0, 1, 40));
    assert_eq!(assignment.best_cluster(&new), Some(1));
    assert_eq!(assignment.load_with(&new, 2), Err(Obstacle::Replicas(100)));
    assert_eq!(assignment.load_with(&unit(0, 1, 51), 0), Err(Obstacle::Rate(100)));
}

#[test]
fn traffic_counts_for_each_replica_and_group_in_the_busiest_period() {
    let starts = window_starts(0);
    assert_eq!((starts[0], starts[23], starts[24]), (-86_400_000, -3_600_000, -60_000));
    let mut since = [0; WINDOWS];
    since[..=5].fill(7200);
    assert_eq!(Usage::of_topic(6, &since, 3, 2).traffic[5], 36_000);
    let last_minute = Usage::of_topic(6, &[600; WINDOWS], 3, 2);
    assert_eq!((last_minute.traffic[22], last_minute.traffic[23]), (0, 3000));
    assert!((last_minute.peak_rate() - 50.0).abs() < 1e-9);
}
