//! Migrates topics between real clusters under load: `./dev bench migrate`, `./dev bench drain` and `./dev chaos`.

use std::error::Error;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand, ValueEnum as _, value_parser};
use futures_util::{StreamExt as _, stream};
use zms_integration_tests::deployment::Deployment;
use zms_integration_tests::migration::campaign::{self, Programs};
use zms_integration_tests::migration::{
    ChaosKind, FaultPlan, Load, REGISTRY_ROUND_TRIP, Sickness, Switch, drain, java_pause,
    migrate_back_and_forth, migrate_fleet, reopen_back_and_forth, run_chaos,
};
use zms_integration_tests::multiprocess::{Pauses, ProcessSpec};
use zms_integration_tests::services::{KafkaCluster, KafkaVersion, Shared};
use zms_sdk::{admin::Format, migration::Mode};
use zms_sdk_operator::migration::CoordinatorConfig;

type Outcome = Result<(), Box<dyn Error>>;

/// Starts two Kafka clusters, migrates topics between them, and checks every message.
#[derive(Parser)]
#[command(name = "./dev")]
struct Arguments {
    #[command(subcommand)]
    command: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Migrate a topic of 8 partitions back and forth, and measure how long sends and handlers pause, beside plain
    /// rdkafka clients that close and reopen without a fence.
    Migrate {
        /// Number of migrations, after one in each direction that warms the servers up. Every second one goes back.
        #[arg(long, default_value_t = 10)]
        runs: usize,
        /// Messages per second, from four producers. Two groups of two members consume them. A fleet sends 200
        /// by default, because each of its messages is a request, and 1,000 of those saturate two cores.
        #[arg(long, default_value_t = 1_000, default_value_if("fleet", "true", "200"))]
        rate: u64,
        /// Measure one Java producer and two Java consumers instead, and compare with a switch by ZMS's console.
        #[arg(long)]
        java: bool,
        /// Measure 20 and 200 producers instead, 20 ms from the registry, and then 200 beside a sick one.
        #[arg(long, conflicts_with = "java")]
        fleet: bool,
    },
    /// Drain a cluster and measure how long it takes.
    Drain {
        /// Topics on the cluster.
        #[arg(long, default_value_t = 200)]
        topics: usize,
        /// How many of the topics have a producer and a group.
        #[arg(long, default_value_t = 20)]
        busy: usize,
    },
    /// Migrate topics while clients, the coordinator or the registry fail at random points.
    #[command(args_conflicts_with_subcommands = true)]
    Chaos {
        #[command(subcommand)]
        campaign: Option<Campaign>,
        /// The kind of fault [default: each in turn].
        kind: Option<ChaosKind>,
        /// Runs of each kind.
        #[arg(long, env = "ZMS_RUNS", default_value_t = 50)]
        runs: u64,
        /// Seed of the first run, incremented for each further run [default: random].
        #[arg(long, env = "ZMS_SEED")]
        seed: Option<u64>,
        /// Number of concurrent runs. They mostly wait.
        #[arg(long, default_value_t = 2)]
        at_once: usize,
    },
    /// Run as a child process of a workload.
    #[command(hide = true)]
    Process {
        /// The process's specification as JSON.
        spec: String,
    },
}

/// The campaigns with `zmsctl serve`, which must be in this program's directory.
#[derive(Subcommand)]
enum Campaign {
    /// Kill every broker of a cluster under load, and measure how soon its topics are acknowledged on their standby.
    Failover {
        /// Number of failovers.
        #[arg(long, default_value_t = 20, value_parser = value_parser!(u32).range(1..))]
        runs: u32,
        /// Brokers in each cluster.
        #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..=9))]
        brokers: u8,
    },
    /// Inject the faults that must not cause a failover, then kill the leading controller during one.
    Controller,
    /// Keep topics unwritable beyond the delivery timeout, and compare each send's result with the logs.
    Outage,
    /// Migrate, grow and fail over topics while servers, connections, clients and controllers fail at random.
    All {
        /// How long faults are injected. Start-up and recovery take a few more minutes.
        #[arg(long, default_value_t = 10, value_parser = value_parser!(u32).range(1..=1440))]
        minutes: u32,
        /// Seed of the faults and operations [default: random].
        #[arg(long, env = "ZMS_SEED")]
        seed: Option<u64>,
    },
}

#[tokio::main]
async fn main() -> ExitCode {
    let outcome = match Arguments::parse().command {
        Task::Process { spec } => run_process(&spec).await,
        Task::Migrate { runs, rate, java: true, .. } => migrate_java(runs, rate).await,
        Task::Migrate { runs, rate, fleet: true, .. } => migrate_fleets(runs, rate).await,
        Task::Migrate { runs, rate, .. } => migrate(runs, rate).await,
        Task::Drain { topics, busy } => drain_cluster(topics, busy).await,
        Task::Chaos { campaign: Some(campaign), .. } => run_campaign(campaign).await,
        Task::Chaos { campaign: None, kind, runs, seed, at_once } => {
            let kinds = kind.map_or(ChaosKind::value_variants().to_vec(), |kind| vec![kind]);
            let seed = seed.unwrap_or_else(random_seed);
            chaos(&kinds, seed..seed + runs, at_once).await
        }
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

async fn run_process(spec: &str) -> Outcome {
    serde_json::from_str::<ProcessSpec>(spec)?.run().await
}

/// Returns this program's path. It also runs the child processes.
fn program() -> std::io::Result<PathBuf> {
    std::env::current_exe()
}

/// The first switches are printed, but left out of the medians: the brokers' JVMs load and compile their code in them.
const WARM_UP: usize = 2;

async fn migrate(runs: usize, rate: u64) -> Outcome {
    let deployment = Deployment::shared().await;
    let load = Load { producers: 4, rate, groups: 2, members: 2 };
    let report = migrate_back_and_forth(&program()?, &deployment, load, WARM_UP + runs).await;
    let peer = reopen_back_and_forth(&program()?, &deployment, load, WARM_UP + runs).await;
    println!("The send pause is the longest time from a send to its acknowledgement.");
    println!("The handler pause is the longest time without a handler call in a group.");
    println!("      ordered migration          close and reopen");
    println!("run   send pause  handler pause  send pause  handler pause");
    for (index, (ours, theirs)) in report.migrations.iter().zip(&peer.migrations).enumerate() {
        let number = index.checked_sub(WARM_UP).map_or("cold".to_owned(), |run| (run + 1).to_string());
        let [a, b, c, d] = [ours.send, ours.gap, theirs.send, theirs.gap].map(|pause| pause.as_millis());
        println!("{number:>4}  {a:7} ms  {b:10} ms  {c:7} ms  {d:10} ms");
    }
    for (name, report) in [("ordered migration", &report), ("close and reopen with plain rdkafka", &peer)] {
        let of = |part: fn(&Pauses) -> Duration| {
            median_and_range(report.migrations.iter().skip(WARM_UP).map(part).collect())
        };
        println!("{name}:\n  send pause: {}", of(|each| each.send));
        println!("  handler pause: {}\n  {report}", of(|each| each.gap));
    }
    report.verdict()?;
    Ok(())
}

async fn migrate_fleets(runs: usize, rate: u64) -> Outcome {
    let shared = tokio::task::spawn_blocking(Shared::get).await?;
    let healthy = vec![None; WARM_UP + runs];
    let few = measure_fleet("20 producers", [shared.a(), shared.b()], 20, rate, &healthy).await?;
    let many = measure_fleet("200 producers", [shared.a(), shared.b()], 200, rate, &healthy).await?;
    println!(
        "20 producers pause for {:.1} round trips to the registry",
        few.div_duration_f64(REGISTRY_ROUND_TRIP)
    );
    println!("200 producers pause {:.2} times as long", many.div_duration_f64(few));

    // A producer is cut off at a broker's proxy.
    let start = || [(); 2].map(|()| KafkaCluster::builder().proxied().start());
    let [a, b] = tokio::task::spawn_blocking(start).await?;
    let sick = Sickness::ALL.into_iter().cycle().take(runs).map(Some);
    let sick: Vec<_> = [None; WARM_UP].into_iter().chain(sick).collect();
    measure_fleet("200 producers and a sick one", [&a?, &b?], 200, rate, &sick).await.map(drop)
}

/// Prints the pauses of the healthy producers, and returns their median.
async fn measure_fleet(
    name: &str,
    clusters: [&KafkaCluster; 2],
    producers: u64,
    rate: u64,
    migrations: &[Option<Sickness>],
) -> Result<Duration, Box<dyn Error>> {
    let report = Box::pin(migrate_fleet(&program()?, clusters, producers, rate, migrations)).await;
    let mut pauses: Vec<_> = report.migrations.iter().skip(WARM_UP).map(|each| each.send).collect();
    println!("{name}:\n  send pause: {}\n  {report}", median_and_range(pauses.clone()));
    for (pause, sickness) in pauses.iter().zip(migrations.iter().flatten()) {
        println!("  {sickness:?}: {} ms", pause.as_millis());
    }
    report.verdict()?;
    if report.failed.count + report.unknown.count > 0 {
        return Err("a send of a healthy producer has failed".into());
    }
    pauses.sort_unstable();
    Ok(pauses.get(pauses.len() / 2).copied().unwrap_or_default())
}

async fn migrate_java(runs: usize, rate: u64) -> Outcome {
    let start = || {
        (
            Shared::get(),
            KafkaCluster::builder().version(KafkaVersion::V2_2).brokers(2).start(),
            Shared::oldest(),
        )
    };
    let (shared, old_a, old_b) = tokio::task::spawn_blocking(start).await?;
    let switches = [
        ("console", Switch::Console),
        ("--legacy", Switch::Migration(Mode::Ordered)),
        ("--mode strict", Switch::Migration(Mode::Strict)),
    ];
    // The Kafka 2.2 source is the slowest case: it has two replicas and no fence, so no strict mode either.
    for (kafka, a, b, switches) in
        [("current", shared.a(), shared.b(), &switches[..]), ("2.2", &old_a?, old_b, &switches[..2])]
    {
        let deployment =
            Deployment::with_format(Format::Properties, shared.zookeeper(), &[("a", a), ("b", b)]).await;
        for (name, switch) in (0..runs).flat_map(|_| switches) {
            let result = java_pause(&deployment, switch.clone(), rate.try_into()?).await;
            println!("Kafka {kafka:7}  {name:13}  {result}");
            if result.lost > 0 && matches!(switch, Switch::Migration(_)) {
                return Err("a migration lost messages".into());
            }
        }
    }
    Ok(())
}

fn median_and_range(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    let at = |place: usize| times.get(place).map_or_default(Duration::as_millis);
    format!("median {} ms, range {} to {} ms", at(times.len() / 2), at(0), at(times.len().saturating_sub(1)))
}

async fn drain_cluster(topics: usize, busy: usize) -> Outcome {
    let deployment = Deployment::shared().await;
    let report = drain(&deployment, topics, busy, CoordinatorConfig::default()).await;
    println!("{report}");
    if report.left_behind.is_empty() && report.violations.is_empty() {
        Ok(())
    } else {
        Err("topics were left behind or guarantees were violated".into())
    }
}

/// Returns a seed that is short enough to type.
fn random_seed() -> u64 {
    fastrand::u64(..1_000_000)
}

async fn run_campaign(campaign: Campaign) -> Outcome {
    let programs = Programs::beside(&program()?)?;
    let (command, run): (_, Box<dyn FnOnce() + Send>) = match campaign {
        Campaign::Failover { runs, brokers } => (
            format!("failover --runs {runs} --brokers {brokers}"),
            Box::new(move || campaign::failover(&programs, runs, brokers.into())),
        ),
        Campaign::Controller => ("controller".to_owned(), Box::new(move || campaign::controller(programs))),
        Campaign::Outage => ("outage".to_owned(), Box::new(move || campaign::outage(programs))),
        Campaign::All { minutes, seed } => {
            let seed = seed.unwrap_or_else(random_seed);
            let length = Duration::from_secs(u64::from(minutes) * 60);
            (
                format!("all --minutes {minutes} --seed {seed}"),
                Box::new(move || campaign::all(programs, length, seed)),
            )
        }
    };
    println!("./dev chaos {command}");
    if let Err(failure) = tokio::task::spawn_blocking(run).await {
        let panic = failure.try_into_panic()?;
        let reason = panic.downcast_ref::<String>().map_or("see the panic above", String::as_str);
        return Err(format!("FAILED: {reason}\nrepeat with: ./dev chaos {command}").into());
    }
    println!("passed");
    Ok(())
}

async fn chaos(kinds: &[ChaosKind], seeds: Range<u64>, at_once: usize) -> Outcome {
    let program = program()?;
    let plans = kinds.iter().flat_map(|kind| seeds.clone().map(|seed| (*kind, seed)));
    let runs = stream::iter(plans).map(|(kind, seed)| {
        let program = program.clone();
        // Each run has its own task, so that a panic does not end the others.
        let run = tokio::spawn(async move { run_chaos(&program, FaultPlan::new(kind, seed)).await });
        async move { (kind, seed, run.await) }
    });
    let mut runs = runs.buffer_unordered(at_once);
    let (mut count, mut failed) = (0_u32, 0_u32);
    while let Some((kind, seed, outcome)) = runs.next().await {
        count += 1;
        let verdict = match outcome {
            Ok(result) => {
                println!("{count}: {result}");
                result.report.verdict()
            }
            Err(panic) => Err(panic.to_string()),
        };
        if let Err(violation) = verdict {
            failed += 1;
            let name = kind.to_possible_value().map_or_default(|value| value.get_name().to_owned());
            println!("FAILED: {violation}\nrepeat with: ./dev chaos {name} --runs 1 --seed {seed}");
        }
    }
    println!("{count} runs, {failed} failed");
    if failed == 0 { Ok(()) } else { Err("guarantees were violated".into()) }
}

#[cfg(test)]
mod tests {
    use zms_integration_tests::documents::{command_lines, project};

    use super::*;

    #[test]
    fn documented_commands_parse() {
        let mut lines = command_lines("./dev");
        for line in &mut lines {
            line.words.retain(|word| word != "bench");
        }
        let ours = ["migrate", "drain", "chaos"];
        lines.retain(|line| line.words.get(1).is_some_and(|task| ours.contains(&task.as_str())));
        // The script handles these itself.
        let scripted: [&[&str]; 5] = [
            &["chaos", "planted"],
            &["chaos", "rocketmq"],
            &["chaos", "operations"],
            &["chaos", "operations", "kafka"],
            &["chaos", "operations", "rocketmq"],
        ];
        lines.retain(|line| scripted.iter().all(|words| line.words[1..] != **words));
        assert!(lines.len() >= ours.len(), "{lines:?}");
        for line in lines {
            Arguments::try_parse_from(&line.words).unwrap_or_else(|error| panic!("{}: {error}", line.place));
        }
    }

    #[test]
    fn the_planted_bugs_still_apply() {
        let mut git = std::process::Command::new("git");
        git.current_dir(project()).args(["apply", "--check", "integration-tests/planted-bugs.patch"]);
        let output = git.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}
