//! The SDK beside `RocketMQ`'s Java client, on one real broker.
//!
//! Both sides send keyed messages in batches with one request in flight for each queue, which is what keeps their order,
//! and then consume them in order under queue locks. Each checks that order, and runs once unmeasured to warm up.

pub(crate) mod instance;

use std::{
    net::SocketAddr,
    process::{Command, Stdio},
    time::Duration,
};

use clap::Args;
use zms_integration_tests::{
    proxy::Proxy,
    services::{RocketMqCluster, RocketMqVersion, confine_to_loopback, jar_directory},
};
use zms_sdk_client::engine::NewTopic;
use zms_sdk_operator::admin::BrokerKind;

use crate::{
    Failure, child,
    registry::Registry,
    runner,
    statistics::{Goal, Range},
    stopwatch::Sample,
    workloads::java::compile_peer,
};

const QUEUES: i32 = 8;
const PEER: &str = "RocketMqPeer";
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args)]
pub(crate) struct RocketMqArgs {
    /// Runs per side, after one warm-up run.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    runs: u32,
    /// Messages of 100 bytes per measurement.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(10_000..))]
    messages: u64,
    /// The release of the servers and of the Java client.
    #[arg(long, default_value_t)]
    version: RocketMqVersion,
    /// Milliseconds to the broker and back.
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(..=10_000))]
    round_trip: Option<u64>,
}

/// The samples of sending and of consuming.
type Samples = [Sample; 2];

struct Bench {
    bootstrap: String,
    registry: Registry,
    class_path: String,
    messages: u64,
}

pub(crate) fn run(arguments: &RocketMqArgs) -> Result<(), Failure> {
    let RocketMqArgs { runs, messages, version, round_trip } = *arguments;
    confine_to_loopback(&[version]);
    println!(
        "# rocketmq version={version} messages={messages} size=100 queues={QUEUES} keys={} round_trip={}",
        instance::KEYS,
        round_trip.unwrap_or(0)
    );
    let cluster = RocketMqCluster::builder(version).setting("autoCreateSubscriptionGroup", "true").start()?;
    let proxies = round_trip.map(|ms| delay(&cluster, Duration::from_millis(ms))).transpose()?;
    let bootstrap =
        proxies.as_ref().map_or_else(|| cluster.bootstrap(), |[name_server, _]| name_server.address());
    let registry = Registry::start_with(&BrokerKind::RocketMq, std::slice::from_ref(&bootstrap))?;
    let bench =
        Bench { bootstrap, registry, class_path: compile_peer(PEER, &version.class_path()?)?, messages };
    let mut pairs = Vec::new();
    for run in 0..=runs {
        let (ours, java) = (|| bench.measure(run, false), || bench.measure(run, true));
        let (ours, java) =
            if run % 2 == 0 { (ours()?, java()?) } else { java().and_then(|java| Ok((ours()?, java)))? };
        for (step, (ours, java)) in ["send", "consume"].into_iter().zip(ours.iter().zip(&java)) {
            let figures = |sample: &Sample| format!("{:.0}/s {:.0} ns", sample.rate(), sample.cpu_ns());
            let note = if run == 0 { " (warm-up)" } else { "" };
            println!("run={run} {step} zms={} java={}{note}", figures(ours), figures(java));
        }
        pairs.extend((run > 0).then_some((ours, java)));
    }
    for (index, step) in ["send", "consume"].into_iter().enumerate() {
        let report = |name: &str, figure: fn(&Sample) -> f64, goal: Goal| {
            let ratio = Range::of_ratios(
                pairs.iter().map(|(ours, java)| (figure(&ours[index]), figure(&java[index]))),
            )?;
            let Range { median, min, max } = ratio;
            println!(
                "{step} {name} ratio={median:.2} ({min:.2}..{max:.2}) goal={goal} {}",
                goal.verdict(ratio)
            );
            Some(())
        };
        report("rate", Sample::rate, Goal::AtLeast(1.0))
            .and(report("cpu", Sample::cpu_ns, Goal::AtMost(0.5)))
            .ok_or("nothing was measured")?;
    }
    Ok(())
}

impl Bench {
    fn measure(&self, run: u32, is_java: bool) -> Result<Samples, Failure> {
        let name = format!("bench-{run}-{}", if is_java { "java" } else { "zms" });
        let warm_up = format!("{name}-warm");
        for topic in [&name, &warm_up] {
            let new = NewTopic {
                topic: topic.parse()?,
                partitions: QUEUES,
                replication: None,
                settings: [].into(),
            };
            self.registry.cluster_admin()?.create_topic(&new, TIMEOUT)?;
            self.registry.add_topic(topic, &[("profile", "durable")])?;
            self.registry.add_group(topic, topic)?;
        }
        let step = |step: &str| {
            let arguments = [step, &warm_up, &name, &self.messages.to_string()];
            let process = if is_java {
                let home = format!("-Duser.home={}", jar_directory(&format!("peers-{PEER}")).display());
                let mut java = Command::new("java");
                java.args([&home, "-cp", &self.class_path, PEER, &self.bootstrap]).args(arguments);
                java.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?
            } else {
                child::spawn(
                    ["rocketmq-instance", &self.registry.connect_string()].into_iter().chain(arguments),
                )?
            };
            let output = child::output_within(process, runner::TIMEOUT)?;
            // The broker indexes the messages in the background, which must not slow the next measurement.
            self.registry.cluster_admin()?.log_ranges(&name.parse()?, TIMEOUT)?;
            Sample::from_json(output.lines().last().unwrap_or_default())
        };
        Ok([step("send")?, step("consume")?])
    }
}

/// Returns the proxies of the name server and the broker. The first lists the second, which is the slow one.
fn delay(cluster: &RocketMqCluster, round_trip: Duration) -> Result<[Proxy; 2], Failure> {
    let direct = cluster.brokers()[0].address();
    let broker = Proxy::with_round_trip(direct.parse::<SocketAddr>()?.port(), round_trip)?;
    let delayed = broker.address();
    let name_server = Proxy::for_rocketmq(&cluster.bootstrap(), move |_, response| {
        response.body = String::from_utf8_lossy(&response.body).replace(&direct, &delayed).into_bytes();
    })?;
    Ok([name_server, broker])
}
