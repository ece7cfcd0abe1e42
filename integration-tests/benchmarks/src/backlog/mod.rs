//! Measures the rate, memory and fetched bytes of a consumer that works off a backlog with default settings.
//!
//! The consumer has a process of its own. This one runs the proxies, and samples their counts together with
//! the consumer's progress.

mod figures;
mod handler;
mod instance;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use clap::{Args, value_parser};
use zms_integration_tests::{kafka::Backlog, proxy::ApiKey, services::KafkaCluster, shape::Shape};

use self::{
    figures::{Mark, Run},
    handler::Progress,
    instance::{BacklogJob, Side, WORKERS},
};
use crate::{
    Failure, child::ChildProcess, registry::Registry, runner::TIMEOUT, shape::ShapeArgs, stopwatch::as_f64,
};

pub(crate) use instance::serve;

const TOPIC: &str = "bench-backlog";
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const SAMPLES_PER_SECOND: usize = 10;

/// The arguments of `bench backlog`.
#[derive(Args)]
#[command(after_help = "The default shape is --round-trip 20 --partitions 200 --handler-time 10.")]
pub(crate) struct BacklogArgs {
    #[command(flatten)]
    shape: ShapeArgs,
    /// Messages of 1 kB in the backlog, rounded up to the same number for each partition.
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u64).range(2..=1_000_000_000))]
    messages: u64,
    /// Put the whole backlog on one partition, and leave the others idle.
    #[arg(long)]
    hot: bool,
    /// Size of the backlog's batches before compression.
    #[arg(long, value_name = "BYTES", default_value_t = Backlog::BATCH_SIZE)]
    batch_size: usize,
    /// Seconds after the first message at which a run ends, unless it has finished the backlog.
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Runs per side. There is no warm-up run.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=100))]
    runs: u32,
    /// The consumers to measure.
    #[arg(long, value_delimiter = ',', default_value = "ours,rdkafka,rdkafka-tuned")]
    sides: Vec<Side>,
    /// Another build of this program, whose SDK is measured as the side `earlier`.
    #[arg(long, value_name = "PROGRAM")]
    earlier: Option<PathBuf>,
    /// Print the counts of each second.
    #[arg(long)]
    progress: bool,
}

pub(crate) fn run(arguments: &BacklogArgs) -> Result<(), Failure> {
    let shape = arguments.shape.over(Shape {
        round_trip: Duration::from_millis(20),
        partitions: 200,
        handler_time: Duration::from_millis(10),
        ..Shape::default()
    });
    let partitions = if arguments.hot { 1 } else { shape.partitions };
    let messages_each = arguments.messages.div_ceil(u64::try_from(partitions)?);
    let backlog =
        Backlog { partitions, batch_size: arguments.batch_size, ..Backlog::new(&shape, messages_each) };
    println!("# backlog: {WORKERS} workers, in order per partition, for up to {} s", arguments.seconds);
    println!("# {shape:?}");
    let cluster = shape.cluster().start()?;
    // The topic admits any `--batch-size`.
    cluster.create_topic_with(TOPIC, shape.partitions, &[("max.message.bytes", &i32::MAX.to_string())])?;
    let stored_bytes = backlog.fill(&cluster, TOPIC);
    println!("# {backlog:?}, stored in {:.1} MB", as_f64(stored_bytes) / 1e6);
    let registry = Registry::start(&[cluster.bootstrap()])?;
    registry.add_topics(&[(TOPIC.to_owned(), 0)])?;

    let mut sides: Vec<_> = arguments.sides.iter().map(|side| (*side, None)).collect();
    sides.extend(arguments.earlier.as_deref().map(|program| (Side::Ours, Some(program))));
    let mut results: BTreeMap<&str, Vec<Run>> = BTreeMap::new();
    for number in 1..=arguments.runs {
        for (turn, &(side, program)) in sides.iter().enumerate() {
            let job = BacklogJob {
                side,
                bootstrap: cluster.bootstrap(),
                registry: registry.connect_string(),
                group: format!("{TOPIC}-{number}-{turn}"),
                partitions,
                messages_each,
                stored_bytes,
                handler_time: shape.handler_time,
            };
            registry.add_group(&job.group, TOPIC)?;
            let consumer = ChildProcess::start(program, ["backlog-instance", &serde_json::to_string(&job)?])?;
            let marks = sample(consumer, &cluster, backlog.messages(), arguments)?;
            let run = Run { marks, messages: backlog.messages(), stored_bytes };
            let name = if program.is_some() { "earlier" } else { side.name() };
            println!("run={number} side={name} {}", figures::medians(std::slice::from_ref(&run)));
            if run.may_have_run_dry() {
                println!("# the backlog may have fitted into the buffers: raise --messages");
            }
            results.entry(name).or_default().push(run);
        }
        // The sides take turns to go first, because the first meets a colder broker.
        sides.rotate_left(1);
    }
    for (name, runs) in results.iter().filter(|(_, runs)| runs.len() > 1) {
        println!("median side={name} {}", figures::medians(runs));
    }
    Ok(())
}

/// Lets the consumer start, and samples it until it has handled `messages` or its time is up.
fn sample(
    mut consumer: ChildProcess,
    cluster: &KafkaCluster,
    messages: u64,
    arguments: &BacklogArgs,
) -> Result<Vec<Mark>, Failure> {
    let before = cluster.traffic();
    let started = Instant::now();
    consumer.send("start")?;
    let mut marks = Vec::new();
    loop {
        let progress: Progress = serde_json::from_str(&consumer.request("progress")?)?;
        if progress.out_of_order > 0 {
            return Err("the consumer skipped, repeated or reordered a message".into());
        }
        if progress.handled == 0 && started.elapsed() > TIMEOUT {
            return Err(format!("the consumer handled nothing within {TIMEOUT:?}").into());
        }
        let mark = Mark { progress, fetches: cluster.traffic().since(&before).of(ApiKey::FETCH) };
        if arguments.progress && progress.handled > 0 && marks.len() % SAMPLES_PER_SECOND == 0 {
            println!("# {mark}");
        }
        marks.push(mark);
        if progress.handled == messages || progress.elapsed.as_secs() >= arguments.seconds {
            return Ok(marks);
        }
        thread::sleep(SAMPLE_INTERVAL);
    }
}
