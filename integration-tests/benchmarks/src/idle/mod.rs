//! Measures the threads, requests and CPU time of groups that have nothing to consume.
//!
//! An idle client spends most of its CPU time on empty fetches, whose number depends on `fetch.wait.max.ms`. The SDK and
//! librdkafka have different defaults for it, so both sides are measured with both.

mod instance;
mod requests;

use std::time::Duration;

use clap::Args;
use zms_integration_tests::services::KafkaCluster;

use self::{
    instance::{IdleJob, Side, Usage},
    requests::RequestLog,
};
use crate::{
    Failure, child,
    registry::Registry,
    statistics::{Goal, Range},
};

pub(crate) use instance::serve;

const PARTITIONS: u8 = 8;
/// The defaults of `fetch.wait.max.ms`: the SDK's, and librdkafka's.
const FETCH_WAITS: [u32; 2] = [100, 500];
/// The time that a measurement may take beyond its own seconds.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The arguments of `bench idle`.
#[derive(Args)]
pub(crate) struct IdleArgs {
    /// Groups in one process, each with one member.
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u16).range(1..=2000))]
    groups: u16,
    /// Runs per side and setting.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: u32,
    /// Seconds to measure, after every group has its assignment. The default includes one idle commit.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
}

/// The runs of both sides with one setting.
#[derive(Default)]
struct Runs {
    sdk: Vec<Usage>,
    stream: Vec<Usage>,
}

pub(crate) fn run(arguments: &IdleArgs) -> Result<(), Failure> {
    if !cfg!(target_os = "linux") {
        return Err("this benchmark needs Linux: it counts threads through /proc".into());
    }
    let &IdleArgs { groups, runs, seconds } = arguments;
    println!(
        "# {groups} idle groups on a topic of {PARTITIONS} partitions, for {seconds} s; stream is rdkafka's StreamConsumer"
    );
    println!("# wake-ups and requests are counted for each group and minute");
    let cluster = KafkaCluster::builder().proxied().start()?;
    let requests = RequestLog::of(cluster.broker(0).proxy().ok_or("the broker has no proxy")?);
    let topic = "bench-idle".to_owned();
    cluster.create_topic(&topic, PARTITIONS.into())?;
    let registry = Registry::start(&[cluster.bootstrap()])?;
    registry.add_topics(&[(topic.clone(), 0)])?;

    let mut results = FETCH_WAITS.map(|_| Runs::default());
    for run in 1..=runs {
        for (fetch_wait, results) in FETCH_WAITS.into_iter().zip(&mut results) {
            for (side, usages) in [(Side::Sdk, &mut results.sdk), (Side::Stream, &mut results.stream)] {
                let groups: Vec<_> =
                    (0..groups).map(|number| format!("{side}-{fetch_wait}-{run}-{number}")).collect();
                if side == Side::Sdk {
                    groups.iter().try_for_each(|group| registry.add_group(group, &topic))?;
                }
                let job = IdleJob {
                    side,
                    bootstrap: cluster.bootstrap(),
                    registry: registry.connect_string(),
                    topic: topic.clone(),
                    groups,
                    fetch_wait,
                    seconds,
                };
                let usage = measure(&job)?;
                let rates = requests.take_rates(&usage.window, job.groups.len());
                println!("run={run} side={side} fetch.wait.max.ms={fetch_wait} {usage} {rates}");
                usages.push(usage);
            }
        }
    }

    let threads = results.iter().flat_map(|runs| &runs.sdk).map(|usage| f64::from(usage.sdk_threads_max));
    print_verdict("sdk_threads_max", Range::of(threads), 8.0)?;
    let [short, long] = &results;
    print_verdict("cpu_ratio_both_at_100_ms", cpu_ratio(&short.sdk, &short.stream), 1.0)?;
    print_verdict("cpu_ratio_both_at_500_ms", cpu_ratio(&long.sdk, &long.stream), 1.0)?;
    print_verdict("cpu_ratio_each_at_its_default", cpu_ratio(&short.sdk, &long.stream), 1.0)
}

fn measure(job: &IdleJob) -> Result<Usage, Failure> {
    let process = child::spawn(["idle-instance", &serde_json::to_string(job)?])?;
    Ok(serde_json::from_str(&child::output_within(process, TIMEOUT + Duration::from_secs(job.seconds))?)?)
}

fn cpu_ratio(sdk: &[Usage], stream: &[Usage]) -> Option<Range> {
    Range::of_ratios(sdk.iter().zip(stream).map(|(sdk, stream)| (sdk.cpu_percent, stream.cpu_percent)))
}

fn print_verdict(name: &str, range: Option<Range>, goal: f64) -> Result<(), Failure> {
    let (range, goal) = (range.ok_or("nothing was measured")?, Goal::AtMost(goal));
    println!(
        "{name}={:.2} ({:.2}..{:.2}) goal={goal} {}",
        range.median,
        range.min,
        range.max,
        goal.verdict(range)
    );
    Ok(())
}
