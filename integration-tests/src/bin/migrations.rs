//! Moves topics between real clusters under load: `./dev bench migrate`, `./dev bench drain` and `./dev chaos`.

use std::error::Error;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand, ValueEnum as _};
use futures_util::{StreamExt as _, stream};
use zms_integration_tests::deployment::Deployment;
use zms_integration_tests::migration::{Kind, Load, Plan, Switch, attack, drain, java_pause, there_and_back};
use zms_integration_tests::multiprocess::{Order, Standstill};
use zms_integration_tests::services::{KafkaCluster, KafkaVersion, Shared};
use zms_sdk::admin::Format;
use zms_sdk::migration::{CoordinatorConfig, Mode};

type Outcome = Result<(), Box<dyn Error>>;

/// Moves topics between two real Kafka clusters, started for the time of the run, and counts.
#[derive(Parser)]
#[command(name = "./dev")]
struct Arguments {
    #[command(subcommand)]
    command: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Moves one topic of 8 partitions there and back: how long do sends and handlers stand still?
    Migrate {
        /// Moves, every second one back.
        #[arg(long, default_value_t = 10)]
        runs: usize,
        /// Messages in a second, from four producers; two groups of two members read them.
        #[arg(long, default_value_t = 10_000)]
        rate: u64,
        /// Measures one Java producer and two Java consumers instead, beside a switch by ZMS's console.
        #[arg(long)]
        java: bool,
    },
    /// Empties a cluster: how long does it take?
    Drain {
        /// Topics on the cluster.
        #[arg(long, default_value_t = 200)]
        topics: usize,
        /// Those of them that are sent to, 200 messages a second each, and read by a group.
        #[arg(long, default_value_t = 20)]
        busy: usize,
    },
    /// Moves topics while clients, whoever runs the move, or the registry fail at random steps. Without a kind, all.
    Chaos {
        /// What fails.
        kind: Option<Kind>,
        /// Runs of each kind.
        #[arg(long, env = "ZMS_RUNS", default_value_t = 50)]
        runs: u64,
        /// The first run's seed, one more for each further run [default: random].
        #[arg(long, env = "ZMS_SEED")]
        seed: Option<u64>,
        /// Runs at a time: they mostly wait.
        #[arg(long, default_value_t = 2)]
        at_once: usize,
    },
    /// What one process does.
    #[command(hide = true)]
    Part {
        /// An order as JSON.
        order: String,
    },
}

#[tokio::main]
async fn main() -> ExitCode {
    let outcome = match Arguments::parse().command {
        Task::Part { order } => part(&order).await,
        Task::Migrate { runs, rate, java: true } => migrate_java(runs, rate).await,
        Task::Migrate { runs, rate, java: false } => migrate(runs, rate).await,
        Task::Drain { topics, busy } => empty(topics, busy).await,
        Task::Chaos { kind, runs, seed, at_once } => {
            let kinds = kind.map_or(Kind::value_variants().to_vec(), |kind| vec![kind]);
            // Small enough to be typed.
            let seed = seed.unwrap_or_else(|| fastrand::u64(..1_000_000));
            chaos(&kinds, seed..seed + runs, at_once).await
        }
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            eprintln!("{problem}");
            ExitCode::FAILURE
        }
    }
}

async fn part(order: &str) -> Outcome {
    serde_json::from_str::<Order>(order)?.carry_out().await
}

/// This program plays the services, too.
fn program() -> std::io::Result<PathBuf> {
    std::env::current_exe()
}

async fn migrate(runs: usize, rate: u64) -> Outcome {
    let deployment = Deployment::shared().await;
    let load = Load { senders: 4, rate, groups: 2, members: 2 };
    let findings = there_and_back(&program()?, &deployment, load, runs).await;
    println!("move  longest send  longest time without a handler call");
    for (number, standstill) in (1..).zip(&findings.moves) {
        println!("{number:4}  {:9} ms  {:9} ms", standstill.send.as_millis(), standstill.gap.as_millis());
    }
    let of = |part: fn(&Standstill) -> Duration| spread(findings.moves.iter().map(part).collect());
    println!("longest send of a move: {}", of(|each| each.send));
    println!("longest time without a handler call: {}", of(|each| each.gap));
    println!("{findings}");
    findings.verdict()?;
    Ok(())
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
        [("4.1", shared.a(), shared.b(), &switches[..]), ("2.2", &old_a?, old_b, &switches[..2])]
    {
        let deployment =
            Deployment::written_as(Format::Properties, shared.zookeeper(), &[("a", a), ("b", b)]).await;
        for (name, switch) in (0..runs).flat_map(|_| switches) {
            let result = java_pause(&deployment, switch.clone(), rate.try_into()?).await;
            println!("Kafka {kafka}  {name:13}  {result}");
            if result.lost > 0 && matches!(switch, Switch::Migration(_)) {
                return Err("a migration lost messages".into());
            }
        }
    }
    Ok(())
}

fn spread(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    let at = |place: usize| times.get(place).map(Duration::as_millis).unwrap_or_default();
    format!("{} ms in the middle, {} to {} ms", at(times.len() / 2), at(0), at(times.len().saturating_sub(1)))
}

async fn empty(topics: usize, busy: usize) -> Outcome {
    let deployment = Deployment::shared().await;
    let drained = drain(&deployment, topics, busy, CoordinatorConfig::default()).await;
    println!("{drained}");
    if drained.left.is_empty() && drained.broken.is_empty() { Ok(()) } else { Err("not clean".into()) }
}

async fn chaos(kinds: &[Kind], seeds: Range<u64>, at_once: usize) -> Outcome {
    let program = program()?;
    let plans = kinds.iter().flat_map(|kind| seeds.clone().map(|seed| (*kind, seed)));
    let attacks = stream::iter(plans).map(|(kind, seed)| {
        let program = program.clone();
        // A task of its own, so that a run that panics does not end the others.
        let run = tokio::spawn(async move { attack(&program, Plan::new(kind, seed)).await });
        async move { (kind, seed, run.await) }
    });
    let mut attacks = attacks.buffer_unordered(at_once);
    let (mut count, mut broken) = (0_u32, 0_u32);
    while let Some((kind, seed, outcome)) = attacks.next().await {
        count += 1;
        let verdict = match outcome {
            Ok(attack) => {
                println!("{count}: {attack}");
                attack.findings.verdict()
            }
            Err(panic) => Err(panic.to_string()),
        };
        if let Err(how) = verdict {
            broken += 1;
            let name = kind.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default();
            println!("BROKEN: {how}\nagain: ./dev chaos {name} --runs 1 --seed {seed}");
        }
    }
    println!("{count} runs, {broken} broken");
    if broken == 0 { Ok(()) } else { Err("guarantees were broken".into()) }
}

#[cfg(test)]
mod tests {
    use zms_integration_tests::documents::command_lines;

    use super::*;

    #[test]
    fn what_the_documents_say_to_type_is_understood() {
        let mut lines = command_lines("./dev");
        for line in &mut lines {
            line.words.retain(|word| word != "bench");
        }
        let ours = ["migrate", "drain", "chaos"];
        lines.retain(|line| line.words.get(1).is_some_and(|task| ours.contains(&task.as_str())));
        assert!(lines.len() >= ours.len(), "{lines:?}");
        for line in lines {
            Arguments::try_parse_from(&line.words).unwrap_or_else(|error| panic!("{}: {error}", line.place));
        }
    }
}
