//! Measures the time to an acknowledgement when a broker leads many partitions and is not next door.
//!
//! Each producer has a process of its own, and default settings. This process runs the proxy that delays and
//! counts the requests.

mod instance;
mod load;

use std::{
    env,
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use clap::{Args, value_parser};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use zms_integration_tests::{
    kafka::client_with,
    proxy::{ApiKey, Proxy},
    resources::Resources,
    services::{KafkaCluster, KafkaVersion},
};

pub(crate) use self::instance::serve;
use self::{
    instance::{DistanceJob, Side},
    load::{MEASURED, Pace},
};
use crate::{
    Failure,
    child::ChildProcess,
    registry::Registry,
    statistics::{Goal, Range, median},
    stopwatch::as_f64,
    workloads::java::compile_peer,
};

const PEER: &str = "DistancePeer";
const WARM_UP: Duration = Duration::from_secs(30);
const QUIET_TOPIC: &str = "quiet";
const CASES: [Case; 6] = [
    Case { round_trip_ms: 2, topics: 1, partitions: 8, pace: steady(1000) },
    Case { round_trip_ms: 2, topics: 1, partitions: 100, pace: steady(3000) },
    Case { round_trip_ms: 2, topics: 1, partitions: 8, pace: Pace { rate: 1000, callers: 16 } },
    Case { round_trip_ms: 20, topics: 1, partitions: 8, pace: steady(1000) },
    Case { round_trip_ms: 20, topics: 1, partitions: 100, pace: steady(1000) },
    Case { round_trip_ms: 20, topics: 100, partitions: 1, pace: steady(1000) },
];
/// The figures of a run. The first six are in milliseconds. A goal applies to the ratio to the defaults of
/// Java's and Confluent's clients.
const FIGURES: [(&str, Option<Goal>); 12] = [
    ("median", Some(Goal::AtMost(1.0))),
    ("p99", Some(Goal::AtMost(1.5))),
    ("quiet_median", Some(Goal::AtMost(1.0))),
    ("quiet_p99", Some(Goal::AtMost(1.5))),
    ("first_seconds_median", None),
    ("first_seconds_p99", None),
    ("messages_per_second", None),
    ("client_cpu_percent", None),
    ("broker_cpu_percent", None),
    ("requests_per_second", None),
    ("threads", None),
    ("connections", None),
];

/// The arguments of `bench distance`.
#[derive(Args)]
pub(crate) struct DistanceArgs {
    /// Runs per side and case.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    runs: u32,
    /// The cases to measure, by their numbers in the output.
    #[arg(long, value_delimiter = ',', default_value = "1,2,3,4,5,6")]
    #[arg(value_parser = value_parser!(u8).range(1..=6))]
    cases: Vec<u8>,
    /// The producers to measure.
    #[arg(long, value_delimiter = ',')]
    #[arg(
        default_value = "ours,java,java-no-linger,rdkafka,rdkafka-no-linger,confluent,confluent-no-linger"
    )]
    sides: Vec<Side>,
}

#[derive(Debug, Clone, Copy)]
struct Case {
    round_trip_ms: u64,
    topics: u32,
    /// Of each topic.
    partitions: i32,
    pace: Pace,
}

const fn steady(rate: u32) -> Pace {
    Pace { rate, callers: 0 }
}

struct Bench {
    cluster: KafkaCluster,
    registry: Registry,
    class_path: String,
    confluent: Option<PathBuf>,
}

pub(crate) fn run(arguments: &DistanceArgs) -> Result<(), Failure> {
    println!("# distance: keyed messages of 600 bytes, measured from 3 s after the load has begun");
    let class_path = compile_peer(PEER, &KafkaVersion::default().class_path()?)?;
    let has_confluent =
        arguments.sides.iter().any(|it| matches!(it, Side::Confluent | Side::ConfluentNoLinger));
    let confluent = has_confluent.then(build_confluent_peer).transpose()?;
    let cases: Vec<_> = (1..).zip(CASES).filter(|(number, _)| arguments.cases.contains(number)).collect();
    for cases in cases.chunk_by(|(_, one), (_, next)| one.round_trip_ms == next.round_trip_ms) {
        let cluster =
            KafkaCluster::builder().round_trip(Duration::from_millis(cases[0].1.round_trip_ms)).start()?;
        let registry = Registry::start(&[cluster.bootstrap()])?;
        let bench = Bench { cluster, registry, class_path: class_path.clone(), confluent: confluent.clone() };
        bench.create(QUIET_TOPIC, 1)?;
        for (at, (number, case)) in cases.iter().enumerate() {
            println!("# case {number}: {case:?}");
            let topics: Vec<_> = (0..case.topics).map(|topic| format!("busy-{number}-{topic}")).collect();
            topics.iter().try_for_each(|topic| bench.create(topic, case.partitions))?;
            if at == 0 {
                bench.warm_up(&topics[0], case.partitions)?;
            }
            bench.compare(arguments, *number, &topics, case.pace)?;
        }
    }
    Ok(())
}

/// Builds the crate that is outside the workspace, and returns its program.
fn build_confluent_peer() -> Result<PathBuf, Failure> {
    let target = env::current_exe()?.with_file_name("confluent");
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/confluent/Cargo.toml");
    let mut cargo = Command::new("cargo");
    cargo.args(["build", "--quiet", "--release", "--locked", "--manifest-path", manifest, "--target-dir"]);
    if !cargo.arg(&target).status()?.success() {
        return Err("cannot build Confluent's client; leave it out with --sides".into());
    }
    Ok(target.join("release/confluent-peer"))
}

impl Bench {
    fn create(&self, topic: &str, partitions: i32) -> Result<(), Failure> {
        self.cluster.create_topic(topic, partitions)?;
        self.registry.add_topics(&[(topic.to_owned(), 0)])
    }

    /// Gives the broker's JIT compiler many small requests, through the listener without a delay.
    fn warm_up(&self, topic: &str, partitions: i32) -> Result<(), Failure> {
        let settings = [("enable.idempotence", "true"), ("linger.ms", "0")];
        let producer: BaseProducer = client_with(&self.cluster, &settings).create()?;
        let began = Instant::now();
        while began.elapsed() < WARM_UP {
            for partition in 0..partitions {
                let record = BaseRecord::to(topic).key("key").payload("value").partition(partition);
                producer.send(record).map_err(|(error, _)| error)?;
            }
            while producer.in_flight_count() > 0 {
                producer.poll(Duration::from_millis(1));
            }
        }
        Ok(())
    }

    fn compare(
        &self,
        arguments: &DistanceArgs,
        case: u8,
        topics: &[String],
        pace: Pace,
    ) -> Result<(), Failure> {
        let mut sides: Vec<_> = arguments.sides.iter().map(|side| (*side, Vec::new())).collect();
        for run in 1..=arguments.runs {
            for (side, runs) in &mut sides {
                let figures = self.measure(*side, topics, pace)?;
                println!("case={case} run={run} side={side:?} {}", describe(&figures));
                runs.push(figures);
            }
            // The sides take turns to go first, because the first meets a colder broker.
            sides.rotate_left(1);
        }
        for (side, runs) in &sides {
            let column = |at: usize| median(&runs.iter().map(|run| run[at]).collect::<Vec<_>>());
            let medians: Vec<_> = (0..FIGURES.len()).filter_map(column).collect();
            println!("case={case} medians side={side:?} {}", describe(&medians));
        }
        let runs_of = |wanted| sides.iter().find(|(side, _)| *side == wanted).map(|(_, runs)| runs);
        for peer in [Side::Java, Side::Confluent] {
            let Some((ours, theirs)) = runs_of(Side::Ours).zip(runs_of(peer)) else { continue };
            for (at, (name, goal)) in FIGURES.into_iter().enumerate() {
                let ratio =
                    Range::of_ratios(ours.iter().zip(theirs).map(|(ours, theirs)| (ours[at], theirs[at])));
                if let Some((ratio @ Range { median, min, max }, goal)) = ratio.zip(goal) {
                    let verdict = goal.verdict(ratio);
                    println!(
                        "case={case} {name} peer={peer:?} ratio={median:.2} ({min:.2}..{max:.2}) goal={goal} {verdict}"
                    );
                }
            }
        }
        Ok(())
    }

    /// Returns the [`FIGURES`].
    fn measure(
        &self,
        side: Side,
        topics: &[String],
        Pace { rate, callers }: Pace,
    ) -> Result<Vec<f64>, Failure> {
        let bootstrap = self.cluster.bootstrap();
        let topics: Vec<_> = [QUIET_TOPIC.to_owned()].into_iter().chain(topics.iter().cloned()).collect();
        let pace = [rate, callers].map(|it| it.to_string());
        let mut producer = match side {
            Side::Java | Side::JavaNoLinger => {
                let mut java = Command::new("java");
                // The test servers' options turn the optimising compiler off.
                java.env_remove("JAVA_TOOL_OPTIONS").arg(format!("-Dlinger={}", side.linger()));
                java.args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", &self.class_path, PEER]);
                ChildProcess::of(
                    java.args([bootstrap, self.cluster.direct_bootstrap()]).args(pace).args(topics),
                )?
            }
            Side::Confluent | Side::ConfluentNoLinger => {
                let mut peer = Command::new(self.confluent.as_ref().ok_or("the peer has not been built")?);
                ChildProcess::of(peer.args([&bootstrap, side.linger()]).args(pace).args(topics))?
            }
            Side::Ours | Side::Rdkafka | Side::RdkafkaNoLinger => {
                let registry = self.registry.connect_string();
                let job = DistanceJob { side, bootstrap, registry, topics, rate, callers };
                ChildProcess::start(None, ["distance-instance", &serde_json::to_string(&job)?])?
            }
        };
        let pids = [producer.id(), self.cluster.pids()[0]];
        let mut sample = || {
            producer.read_response()?;
            let [client, broker] = pids.map(|pid| Resources::of(pid).ok_or("a process has ended"));
            Ok::<_, Failure>((client?, broker?, self.cluster.traffic().of(ApiKey::PRODUCE).requests))
        };
        let before = sample()?;
        let after = sample()?;
        let connections = self.cluster.broker(0).proxy().map_or(0, Proxy::connections);
        let percent = |cpu_time: Duration| 100.0 * cpu_time.div_duration_f64(MEASURED);
        let mut figures: Vec<f64> = serde_json::from_str(&producer.read_response()?)?;
        figures.extend([
            percent(after.0.cpu_time.saturating_sub(before.0.cpu_time)),
            percent(after.1.cpu_time.saturating_sub(before.1.cpu_time)),
            as_f64(after.2 - before.2) / MEASURED.as_secs_f64(),
            as_f64(after.0.threads as u64),
            as_f64(connections as u64),
        ]);
        Ok(figures)
    }
}

fn describe(figures: &[f64]) -> String {
    let named: Vec<_> =
        FIGURES.iter().zip(figures).map(|((name, _), value)| format!("{name}={value:.1}")).collect();
    named.join(" ")
}
