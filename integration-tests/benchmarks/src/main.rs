//! Compares the SDK with the clients that a service would otherwise use, called incumbents.
//!
//! The SDK and the incumbents of a workload run in turn on the same cluster. Every measurement has a fresh process, so
//! its CPU time is that of one client.

mod allocations;
mod backlog;
mod child;
mod cluster;
mod copy;
mod distance;
mod idle;
mod job;
mod placement;
mod registry;
mod report;
mod rocketmq;
mod runner;
mod scale;
mod settings;
mod shape;
mod statistics;
mod stopwatch;
mod workloads;

use std::{path::PathBuf, process::ExitCode};

use clap::{Args, Parser, Subcommand};

use crate::{job::Job, workloads::Workload};

/// A benchmark error, as a message for the user.
type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Compares the SDK with raw rdkafka and with Java clients, on a cluster started for the run.
#[derive(Parser)]
#[command(name = "bench", args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    bench: BenchArgs,
}

#[derive(Subcommand)]
enum Command {
    /// List the workloads, their incumbents and goals.
    List,
    /// Compare the rate, memory and fetched bytes of a consumer that has a backlog with rdkafka's.
    Backlog(backlog::BacklogArgs),
    /// Run one consumer for `backlog`.
    #[command(hide = true)]
    BacklogInstance { job: String },
    /// Compare the rate of `--copy-history` with a plain rdkafka copy loop.
    Copy(copy::CopyArgs),
    /// Compare the time to an acknowledgement from a distant broker with that of Java's producer and rdkafka.
    Distance(distance::DistanceArgs),
    /// Run one producer for `distance`.
    #[command(hide = true)]
    DistanceInstance { job: String },
    /// Compare the threads and CPU time of idle groups with those of as many rdkafka `StreamConsumer`s.
    Idle(idle::IdleArgs),
    /// Run one measurement for `idle`.
    #[command(hide = true)]
    IdleInstance { job: String },
    /// Time the planner and `zmsctl pool show`, and compare small plans with the optimum.
    Placement(placement::PlacementArgs),
    /// Compare sending to and consuming from `RocketMQ` with its Java client.
    Rocketmq(rocketmq::RocketMqArgs),
    /// Run one measurement for `rocketmq`.
    #[command(hide = true)]
    RocketmqInstance(rocketmq::instance::InstanceArgs),
    /// Measure startup, memory, threads and rerouting time with many topics.
    Scale(scale::ScaleArgs),
    /// Run one service instance for `scale`.
    #[command(hide = true)]
    Instance {
        registry: String,
        #[command(flatten)]
        size: scale::Size,
    },
    /// Run one measurement and print it as JSON.
    #[command(hide = true)]
    Measure { job: String },
    /// Run a mock cluster until standard input closes.
    #[command(hide = true)]
    MockCluster,
}

/// Selects the benchmarks and the number of runs.
#[derive(Args)]
pub(crate) struct BenchArgs {
    /// Workloads from `list`, or `all`. They run one after another on the same servers.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Runs per side, after one warm-up run.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    runs: u32,
    /// Messages per measurement [default: see `list`].
    #[arg(long, value_parser = clap::value_parser!(u64).range(2..))]
    messages: Option<u64>,
    #[command(flatten)]
    shape: shape::ShapeArgs,
    /// Measure only this incumbent.
    #[arg(long)]
    incumbent: Option<String>,
    /// Another build of this program, to be measured as the incumbent `earlier`.
    #[arg(long, value_name = "PROGRAM")]
    earlier: Option<PathBuf>,
    /// Size of the SDK's send buffer, in bytes.
    #[arg(long)]
    buffer: Option<usize>,
    /// Measure each incumbent against itself, to show this machine's noise.
    #[arg(long)]
    aa: bool,
    /// Use librdkafka's mock cluster instead of a real broker.
    #[arg(long)]
    mock: bool,
    /// Also write all measurements to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

fn main() -> ExitCode {
    match run(Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("bench: {failure}");
            ExitCode::FAILURE
        }
    }
}

fn run(cli: Cli) -> Result<(), Failure> {
    match cli.command {
        None if !cli.bench.names.is_empty() => runner::run(&cli.bench),
        None | Some(Command::List) => {
            print!("{}", report::list(workloads::ALL));
            Ok(())
        }
        Some(Command::Backlog(arguments)) => backlog::run(&arguments),
        Some(Command::BacklogInstance { job }) => backlog::serve(&job),
        Some(Command::Copy(arguments)) => copy::run(&arguments),
        Some(Command::Distance(arguments)) => distance::run(&arguments),
        Some(Command::DistanceInstance { job }) => distance::serve(&job),
        Some(Command::Idle(arguments)) => idle::run(&arguments),
        Some(Command::IdleInstance { job }) => idle::serve(&job),
        Some(Command::Placement(arguments)) => placement::run(&arguments),
        Some(Command::Rocketmq(arguments)) => rocketmq::run(&arguments),
        Some(Command::RocketmqInstance(arguments)) => rocketmq::instance::serve(&arguments),
        Some(Command::Scale(arguments)) => scale::run(&arguments),
        Some(Command::Instance { registry, size }) => scale::serve(&registry, &size),
        Some(Command::Measure { job }) => {
            let job = Job::from_json(&job)?;
            let measure = Workload::named(&job.work)?.measure(&job.side)?;
            println!("{}", measure(&job)?.to_json());
            Ok(())
        }
        Some(Command::MockCluster) => cluster::serve_mock(),
    }
}

#[cfg(test)]
mod tests {
    use zms_integration_tests::documents::command_lines;

    use super::*;

    #[test]
    fn documented_commands_parse() {
        let others = ["migrate", "drain"];
        let mut lines = command_lines("./dev");
        lines.retain(|line| line.words.get(1).is_some_and(|command| command == "bench"));
        lines.retain(|line| line.words.get(2).is_none_or(|name| !others.contains(&name.as_str())));
        assert!(lines.len() > 5, "{lines:?}");
        for line in lines {
            let parsed = Cli::try_parse_from(&line.words[1..]);
            let cli = parsed.unwrap_or_else(|error| panic!("{}: {error}", line.place));
            for name in cli.bench.names.iter().filter(|name| *name != "all") {
                assert!(Workload::named(name).is_ok(), "{}: {name}", line.place);
            }
        }
    }
}
