//! Many topics in one process: what they cost, and how soon all of them follow the registry to other clusters.
//!
//! `ZooKeeper` is real, the clusters are librdkafka's mocks in processes of their own: so many topics are beyond what a real
//! broker creates in a minute.

mod instance;
mod letters;
mod orders;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;

use self::letters::{Ended, Reached, Started};
use crate::{
    Failure,
    child::Servant,
    cluster::Cluster,
    registry::Registry,
    statistics::{Goal, Range},
    works::now,
};

pub(crate) use {instance::serve, orders::Orders};

/// How many topics, and who runs them.
#[derive(Args)]
pub(crate) struct ScaleArgs {
    #[command(flatten)]
    orders: Orders,
    /// An earlier build of this program: it plays the older one of the two instances.
    #[arg(long, value_name = "PROGRAM")]
    old: Option<PathBuf>,
}

/// A running instance of the service.
struct Instance {
    name: &'static str,
    process: Servant,
    started: Started,
}

/// Starts an instance, then a newer one beside it, and gives each topic another cluster under both.
pub(crate) fn run(arguments: &ScaleArgs) -> Result<(), Failure> {
    if !cfg!(target_os = "linux") {
        return Err("this benchmark needs Linux: it counts threads, sockets and memory through /proc".into());
    }
    let orders = &arguments.orders;
    println!("# {orders}");
    let mut clusters =
        (0..orders.clusters).map(|_| Cluster::start_mock()).collect::<Result<Vec<_>, Failure>>()?;
    let registry = Registry::start(&clusters.iter().map(Cluster::bootstrap).collect::<Vec<_>>())?;
    let [homes, next] = [0, 1].map(|changes| orders.homes(changes));
    for (topic, cluster) in homes.iter().chain(&next) {
        clusters[*cluster].create_topic_named(topic, 1)?;
    }
    registry.add_topics(&homes)?;

    let mut instances = [
        Instance::start("old", arguments.old.as_deref(), orders, &registry)?,
        Instance::start("new", None, orders, &registry)?,
    ];
    let rerouted = reroute(&mut instances, &registry, &next)?;
    for Instance { name, process, .. } in &mut instances {
        let ended: Ended = serde_json::from_str(&process.ask(letters::END)?)?;
        println!("instance={name} {ended}");
    }
    let of_each = |figure: fn(&Started) -> f64| instances.iter().map(|it| figure(&it.started)).collect();
    judge("bytes_per_topic", of_each(Started::bytes_per_topic), 2048.0)?;
    judge("threads_by_topics", of_each(Started::threads_by_topics), 0.0)?;
    judge("reroute_seconds", rerouted, 10.0)
}

impl Instance {
    fn start(
        name: &'static str,
        program: Option<&Path>,
        orders: &Orders,
        registry: &Registry,
    ) -> Result<Self, Failure> {
        let before = registry.watches()?;
        let arguments = orders.arguments(&registry.connect_string());
        let mut process = Servant::start(program, arguments.iter().map(String::as_str))?;
        let started: Started = serde_json::from_str(&process.answer()?)?;
        println!("instance={name} {started}\n  watches={}", registry.watches()? - before);
        Ok(Self { name, process, started })
    }
}

/// Seconds from the first change in the registry until the last topic of each instance had followed.
fn reroute(
    instances: &mut [Instance],
    registry: &Registry,
    homes: &[(String, usize)],
) -> Result<Vec<f64>, Failure> {
    for instance in &mut *instances {
        instance.process.tell(letters::FOLLOW)?;
    }
    let began = now();
    registry.reroute(homes)?;
    println!("changed={} in={:?}", homes.len(), since(began, now()));
    let mut seconds = Vec::new();
    for Instance { name, process, .. } in &mut *instances {
        let took = since(began, process.answer()?.parse()?);
        println!("instance={name} followed={took:?}");
        seconds.push(took.as_secs_f64());
    }
    reach(instances, began)?;
    Ok(seconds)
}

/// Topics that nobody has sent to are not followed: their first messages have to find them.
fn reach(instances: &mut [Instance], began: u64) -> Result<(), Failure> {
    for Instance { name, process, .. } in instances {
        let asked = now();
        let Reached { topics, elsewhere, at } = serde_json::from_str(&process.ask(letters::REACH)?)?;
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

/// Prints a figure of the instances, and whether the worse one meets the goal.
fn judge(name: &str, found: Vec<f64>, goal: f64) -> Result<(), Failure> {
    let range = Range::of(found).ok_or("nothing was measured")?;
    let (goal, worst) = (Goal::AtMost(goal), Range::of([range.max]).unwrap_or(range));
    println!("{name}={:.1}..{:.1} goal={goal} {}", range.min, range.max, goal.verdict(worst));
    Ok(())
}
