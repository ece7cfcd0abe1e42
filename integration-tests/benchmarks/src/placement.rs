//! The time that placement takes, and how close its plans are to the best possible ones.

use std::{
    fmt::Write as _,
    time::{Duration, Instant, UNIX_EPOCH},
};

use clap::Args;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use zms_core::placement::{Assignment, Cluster, Pool, Unit, Usage};
use zms_integration_tests::{child::Background, cli::Operator, kafka::client, services::KafkaCluster};

use crate::{
    Failure,
    statistics::{Goal, Range},
};

const PARTITIONS: i32 = 3;
const TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Args)]
pub(crate) struct PlacementArgs {
    /// Runs of each measurement.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=1000))]
    runs: u64,
    /// Topics on the real broker.
    #[arg(long, default_value_t = 1000)]
    topics: usize,
}

pub(crate) fn run(arguments: &PlacementArgs) -> Result<(), Failure> {
    for (name, sources) in [("all on one cluster", 1), ("spread unevenly", 20)] {
        let times = (0..arguments.runs).map(|seed| planning_time(&random_pool(seed, 20, sources, 10_000)));
        report(&format!("plan 10000 topics on 20 clusters, {name}"), times, Goal::AtMost(1.0))?;
    }
    compare_with_optimum()?;
    let times = reading_times(arguments)?;
    report(&format!("read the load of {} topics", arguments.topics), times, Goal::AtMost(10.0))
}

fn report(what: &str, seconds: impl IntoIterator<Item = f64>, goal: Goal) -> Result<(), Failure> {
    let range = Range::of(seconds).ok_or("nothing was measured")?;
    println!(
        "{what}: {:.3} s ({:.3}..{:.3}) goal={goal} {}",
        range.median,
        range.min,
        range.max,
        goal.verdict(range)
    );
    Ok(())
}

/// Returns a pool that is half full on average, whose topics are on the first `sources` clusters. A few
/// topics have most of the traffic, and each peaks at an hour of its own.
fn random_pool(seed: u64, clusters: usize, sources: usize, topics: usize) -> Pool {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut unit = |_| {
        let (peak, hour) = (3_600_000 / random.u64(1..=100), random.usize(..24));
        let traffic = std::array::from_fn(|window| if window.abs_diff(hour) < 3 { peak } else { peak / 3 });
        let cluster = random.usize(..sources).min(random.usize(..sources));
        Unit { cluster, usage: Usage { replicas: 3 * random.u64(1..=12), traffic }, ..Unit::default() }
    };
    let units: Vec<Unit> = (0..topics).map(&mut unit).collect();
    let total = units.iter().fold(Usage::default(), |total, unit| total + unit.usage);
    let share = |amount: u64| (2 * amount / clusters as u64).max(1);
    let max_rate = Some(share(total.traffic.into_iter().max().unwrap_or(0) / 3600));
    let cluster =
        Cluster { max_replicas: share(total.replicas), max_rate, is_open: true, ..Cluster::default() };
    Pool { clusters: vec![cluster; clusters], units }
}

fn planning_time(pool: &Pool) -> f64 {
    let started = Instant::now();
    let mut assignment = Assignment::new(pool);
    assignment.level(usize::MAX);
    std::hint::black_box(assignment.moves());
    started.elapsed().as_secs_f64()
}

/// Tries every assignment of 9 topics to 3 clusters.
fn compare_with_optimum() -> Result<(), Failure> {
    const CASES: u64 = 1000;
    let (mut ratios, mut moves, mut fewest_moves) = (Vec::new(), 0, 0);
    for seed in 0..CASES {
        let pool = random_pool(seed, 3, 1, 9);
        let mut planned = Assignment::new(&pool);
        planned.level(usize::MAX);
        let (mut best, mut fewest) = (planned.highest_load(), planned.moves().len());
        for code in 0..3_usize.pow(9) {
            let mut tried = Assignment::new(&pool);
            (0..9).zip(0..).for_each(|(unit, digit)| tried.assign(unit, code / 3_usize.pow(digit) % 3));
            // The planner may not put a cluster above a limit either.
            if (1..3).all(|cluster| pool.clusters[cluster].load(&tried.held(cluster)) <= 1.0) {
                best = best.min(tried.highest_load());
                if tried.highest_load() <= planned.highest_load() {
                    fewest = fewest.min(tried.moves().len());
                }
            }
        }
        ratios.push(planned.highest_load() / best);
        (moves, fewest_moves) = (moves + planned.moves().len(), fewest_moves + fewest);
    }
    let range = Range::of(ratios.iter().copied()).ok_or("nothing was compared")?;
    let close = ratios.iter().filter(|ratio| **ratio <= 1.1).count();
    println!(
        "highest load by the optimum, {CASES} cases: {:.3} ({:.3}..{:.3}), {close} within 1.1; \
         {moves} moves where {fewest_moves} reach the same highest load",
        range.median, range.min, range.max
    );
    Ok(())
}

/// Times `zmsctl pool show`. Every partition has a record in each hour of the last day, so none can be
/// skipped.
fn reading_times(arguments: &PlacementArgs) -> Result<Vec<f64>, Failure> {
    let (cluster, operator) = (KafkaCluster::start(1)?, Operator::new());
    operator.done(&["cluster", "add", "a", "--bootstrap", &cluster.bootstrap(), "--pool", "main"]);
    let mut file = String::new();
    for topic in 0..arguments.topics {
        writeln!(file, "[topics.t{topic}]\ncluster = 'a'\npartitions = {PARTITIONS}")?;
    }
    let path = std::env::temp_dir().join(format!("zms-placement-{}.toml", std::process::id()));
    std::fs::write(&path, file)?;
    let created =
        Background::start(operator.command(&["apply", "--wait", "120s"]).arg(&path)).wait_within(TIMEOUT);
    std::fs::remove_file(path)?;
    created.expect(0);
    let producer: BaseProducer = client(&cluster).set("queue.buffering.max.messages", "0").create()?;
    let now = i64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?;
    for hours in (0..24).rev() {
        for (topic, partition) in
            (0..arguments.topics).flat_map(|topic| (0..PARTITIONS).map(move |it| (topic, it)))
        {
            let topic = format!("t{topic}");
            let record = BaseRecord::<(), _>::to(&topic).payload("paid").partition(partition);
            producer.send(record.timestamp(now - hours * 3_600_000)).map_err(|(error, _)| error)?;
        }
        producer.flush(TIMEOUT)?;
    }
    let show = |_| {
        let started = Instant::now();
        let rows = operator.json(&["pool", "show", "main", "-o", "json"]);
        let is_measured = rows[0]["peakRate"].as_f64() > Some(0.0);
        is_measured.then(|| started.elapsed().as_secs_f64()).ok_or_else(|| format!("no rate: {rows}").into())
    };
    (0..arguments.runs).map(show).collect()
}
