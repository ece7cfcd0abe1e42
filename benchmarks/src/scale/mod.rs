//! Measures the cost of many topics in one process, and how quickly they all follow a change of cluster.
//!
//! `ZooKeeper` is real. The clusters are mocks in separate processes, because a real broker cannot create this many
//! topics in a minute.

mod instance;
mod protocol;
mod size;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;

use self::protocol::{Reached, SendStats, Started};
use crate::{
    Failure,
    child::ChildProcess,
    cluster::Cluster,
    registry::Registry,
    statistics::{Goal, Range},
    workloads::now,
};

pub(crate) use {instance::serve, size::Size};

/// The arguments of `bench scale`.
#[derive(Args)]
pub(crate) struct ScaleArgs {
    #[command(flatten)]
    size: Size,
    /// An earlier build of this program, to run as the first of the two instances.
    #[arg(long, value_name = "PROGRAM")]
    old: Option<PathBuf>,
}

/// A running instance of the service.
struct Instance {
    name: &'static str,
    process: ChildProcess,
    started: Started,
}

/// Starts two instances, then switches every topic to another cluster.
pub(crate) fn run(arguments: &ScaleArgs) -> Result<(), Failure> {
    if !cfg!(target_os = "linux") {
        return Err("this benchmark needs Linux: it counts threads, sockets and memory through /proc".into());
    }
    let size = &arguments.size;
    println!("# {size}");
    let mut clusters =
        (0..size.clusters).map(|_| Cluster::start_mock()).collect::<Result<Vec<_>, Failure>>()?;
    let registry = Registry::start(&clusters.iter().map(Cluster::bootstrap).collect::<Vec<_>>())?;
    let [placements, next] = [0, 1].map(|changes| size.placements(changes));
    for (topic, cluster) in placements.iter().chain(&next) {
        clusters[*cluster].create_topic_named(topic, 1)?;
    }
    registry.add_topics(&placements)?;

    let mut instances = [
        Instance::start("old", arguments.old.as_deref(), size, &registry)?,
        Instance::start("new", None, size, &registry)?,
    ];
    let rerouted = reroute(&mut instances, &registry, &next)?;
    for Instance { name, process, .. } in &mut instances {
        let ended: SendStats = serde_json::from_str(&process.request(protocol::END)?)?;
        println!("instance={name} {ended}");
    }
    let of_each = |figure: fn(&Started) -> f64| instances.iter().map(|it| figure(&it.started)).collect();
    print_verdict("bytes_per_topic", of_each(Started::bytes_per_topic), 2048.0)?;
    print_verdict("threads_by_topics", of_each(Started::threads_by_topics), 0.0)?;
    print_verdict("reroute_seconds", rerouted, 10.0)
}

impl Instance {
    fn start(
        name: &'static str,
        program: Option<&Path>,
        size: &Size,
        registry: &Registry,
    ) -> Result<Self, Failure> {
        let before = registry.watches()?;
        let arguments = size.arguments(&registry.connect_string());
        let mut process = ChildProcess::start(program, arguments.iter().map(String::as_str))?;
        let started: Started = serde_json::from_str(&process.read_response()?)?;
        println!("instance={name} {started}\n  watches={}", registry.watches()? - before);
        Ok(Self { name, process, started })
    }
}

/// Returns, for each instance, the seconds from the first registry change until its last topic had switched.
fn reroute(
    instances: &mut [Instance],
    registry: &Registry,
    placements: &[(String, usize)],
) -> Result<Vec<f64>, Failure> {
    for instance in &mut *instances {
        instance.process.send(protocol::FOLLOW)?;
    }
    let began = now();
    registry.reroute(placements)?;
    println!("changed={} in={:?}", placements.len(), since(began, now()));
    let mut seconds = Vec::new();
    for Instance { name, process, .. } in &mut *instances {
        let took = since(began, process.read_response()?.parse()?);
        println!("instance={name} followed={took:?}");
        seconds.push(took.as_secs_f64());
    }
    reach(instances, began)?;
    Ok(seconds)
}

/// Checks the topics that were never sent to. They are not watched, so their first message must resolve the new route.
fn reach(instances: &mut [Instance], began: u64) -> Result<(), Failure> {
    for Instance { name, process, .. } in instances {
        let asked = now();
        let Reached { topics, elsewhere, at } = serde_json::from_str(&process.request(protocol::REACH)?)?;
        let (took, all) = (since(asked, at), since(began, at));
        println!(
            "instance={name} first_messages_to_others={topics} elsewhere={elsewhere} took={took:?} after={all:?}"
        );
        if elsewhere > 0 {
            return Err(format!("{elsewhere} messages went to clusters that their topics had left").into());
        }
    }
    Ok(())
}

fn since(began: u64, ended: u64) -> Duration {
    Duration::from_nanos(ended.saturating_sub(began))
}

/// Prints a figure's range over the instances, and whether the worse one meets the goal.
fn print_verdict(name: &str, found: Vec<f64>, goal: f64) -> Result<(), Failure> {
    let range = Range::of(found).ok_or("nothing was measured")?;
    let (goal, worst) = (Goal::AtMost(goal), Range::of([range.max]).unwrap_or(range));
    println!("{name}={:.1}..{:.1} goal={goal} {}", range.min, range.max, goal.verdict(worst));
    Ok(())
}
