//! Measures the cost of many topics in one process, and how quickly they all follow a change of cluster.
//!
//! `ZooKeeper` is real. The clusters are mocks in separate processes, because a real broker cannot create this many
//! topics in a minute. A mock searches its topics linearly, so it has the same topics in every run, and
//! its CPU time is reported separately.

mod cost;
mod instance;
mod protocol;
mod size;

use std::{
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use clap::{Args, builder::RangedU64ValueParser};

use self::{
    cost::{Cost, cpu_time, growth, resident},
    instance::SEND_INTERVAL,
    protocol::{Reached, SendStats, Started, now},
};
use crate::{
    Failure,
    child::ChildProcess,
    cluster::Cluster,
    registry::Registry,
    statistics::{Goal, Range},
};

pub(crate) use {instance::serve, size::Size};

/// The arguments of `bench scale`.
#[derive(Args)]
pub(crate) struct ScaleArgs {
    /// Topics that each instance sends to. Each number is one run.
    #[arg(long, value_delimiter = ',', default_value = "1000,10000", value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    busy: Vec<usize>,
    /// Topics that it knows, including those [default: only those].
    #[arg(long)]
    topics: Option<usize>,
    /// Clusters that the topics are spread over.
    #[arg(long, default_value_t = 4, value_parser = RangedU64ValueParser::<usize>::new().range(2..=16))]
    clusters: usize,
    /// An earlier build of this program, to run as the first of the two instances.
    #[arg(long, value_name = "PROGRAM")]
    old: Option<PathBuf>,
}

impl ScaleArgs {
    /// Returns the size of each run, smallest first.
    fn sizes(&self) -> Result<Vec<Size>, Failure> {
        let size = |busy: &usize| Size {
            topics: self.topics.unwrap_or(*busy),
            busy: *busy,
            clusters: self.clusters,
        };
        let mut sizes: Vec<_> = self.busy.iter().map(size).collect();
        if sizes.iter().any(|size| size.topics < size.busy.max(size.clusters)) {
            return Err("the number of topics must be at least --busy and --clusters".into());
        }
        sizes.sort_by_key(|size| size.busy);
        Ok(sizes)
    }
}

/// The servers that all runs share.
struct Servers {
    registry: Registry,
    clusters: Vec<Cluster>,
}

/// A running instance of the service.
struct Instance {
    name: &'static str,
    process: ChildProcess,
    started: Started,
    cost: Cost,
}

/// Measures each number of busy topics, and compares the cost per topic.
pub(crate) fn run(arguments: &ScaleArgs) -> Result<(), Failure> {
    if !cfg!(target_os = "linux") {
        return Err("this benchmark needs Linux: it counts threads, sockets and memory through /proc".into());
    }
    let sizes = arguments.sizes()?;
    let servers = Servers::start(sizes.last().ok_or("--busy needs a number")?)?;
    let (mut runs, mut previous) = (Vec::new(), None);
    for size in &sizes {
        if let Some(previous) = previous.replace(size) {
            servers.registry.reroute(&previous.placements(0))?;
        }
        println!("# {size}");
        runs.push(measure(size, arguments.old.as_deref(), &servers)?);
    }
    println!("# the cost of each busy topic");
    for (index, name) in INSTANCES.iter().enumerate() {
        for line in growth(&runs.iter().map(|costs| costs[index]).collect::<Vec<_>>()) {
            println!("instance={name} {line}");
        }
    }
    Ok(())
}

const INSTANCES: [&str; 2] = ["old", "new"];

/// Starts two instances, then switches every topic to another cluster.
fn measure(size: &Size, old: Option<&Path>, servers: &Servers) -> Result<[Cost; 2], Failure> {
    let registry = &servers.registry;
    let mut instances = [
        Instance::start(INSTANCES[0], old, size, registry)?,
        Instance::start(INSTANCES[1], None, size, registry)?,
    ];
    // Only the busy topics are timed, so that the registry's work is proportional to their number too.
    let placements = size.placements(1);
    let (unused, busy) = placements.split_at(size.in_use().start);
    registry.reroute(unused)?;
    reroute(&mut instances, servers, busy)?;
    send_to_each(&mut instances, size)?;
    reach(&mut instances)?;
    for Instance { name, process, .. } in &mut instances {
        let ended: SendStats = serde_json::from_str(&process.request(protocol::END)?)?;
        println!("instance={name} {ended}");
        if ended.failed > 0 {
            return Err(format!("{} sends failed", ended.failed).into());
        }
    }
    let of_each = |figure: fn(&Instance) -> f64| instances.iter().map(figure).collect();
    if !unused.is_empty() {
        print_verdict("bytes_per_unused_topic", of_each(|it| it.started.bytes_per_topic()), 2048.0)?;
    }
    print_verdict("reroute_seconds", of_each(|it| it.cost.reroute.as_secs_f64()), 10.0)?;
    Ok(instances.map(|instance| instance.cost))
}

impl Servers {
    fn start(size: &Size) -> Result<Self, Failure> {
        let mut clusters =
            (0..size.clusters).map(|_| Cluster::start_mock()).collect::<Result<Vec<_>, Failure>>()?;
        let registry = Registry::start(&clusters.iter().map(Cluster::bootstrap).collect::<Vec<_>>())?;
        let [placements, next] = [0, 1].map(|changes| size.placements(changes));
        // A mock searches its topics in the order of their creation, which must not favour the busy topics of any run.
        let mut topics: Vec<_> = placements.iter().chain(&next).collect();
        fastrand::Rng::with_seed(1).shuffle(&mut topics);
        for (topic, cluster) in topics {
            clusters[*cluster].create_topic_named(topic, 1)?;
        }
        registry.add_topics(&placements)?;
        Ok(Self { registry, clusters })
    }

    fn mocks_cpu(&self) -> Result<Duration, Failure> {
        self.clusters.iter().filter_map(Cluster::mock_process).map(cpu_time).sum()
    }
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
        println!("instance={name} {started}\n  watches={}", registry.watches()?.saturating_sub(before));
        let cost = Cost::of_start(&started, size.busy)?;
        Ok(Self { name, process, started, cost })
    }

    fn cpu(&self) -> Result<Duration, Failure> {
        cpu_time(self.process.id())
    }
}

/// Changes the registry, and waits until the last topic of each instance has switched.
fn reroute(
    instances: &mut [Instance],
    servers: &Servers,
    placements: &[(String, usize)],
) -> Result<(), Failure> {
    for instance in &mut *instances {
        instance.process.send(protocol::FOLLOW)?;
    }
    let cpu_before = instances.iter().map(Instance::cpu).collect::<Result<Vec<_>, _>>()?;
    let (mocks_before, began) = (servers.mocks_cpu()?, now());
    servers.registry.reroute(placements)?;
    println!("changed={} in={:?}", placements.len(), since(began, now()));
    for Instance { name, process, cost, .. } in &mut *instances {
        cost.reroute = since(began, process.read_response()?.parse()?);
        println!("instance={name} followed={:?}", cost.reroute);
    }
    let mocks_cpu = servers.mocks_cpu()?.saturating_sub(mocks_before);
    for (instance, before) in instances.iter_mut().zip(cpu_before) {
        instance.cost.reroute_cpu = instance.cpu()?.saturating_sub(before);
        instance.cost.reroute_mocks_cpu = mocks_cpu;
    }
    Ok(())
}

/// Lets the instances send for as long as one message to each busy topic takes them.
fn send_to_each(instances: &mut [Instance], size: &Size) -> Result<(), Failure> {
    let cpu_before = instances.iter().map(Instance::cpu).collect::<Result<Vec<_>, _>>()?;
    thread::sleep(SEND_INTERVAL * u32::try_from(size.busy)?);
    for (instance, before) in instances.iter_mut().zip(cpu_before) {
        instance.cost.next_send_cpu = instance.cpu()?.saturating_sub(before);
        let added = resident(instance.process.id())?.saturating_sub(instance.started.used.resident);
        instance.cost.memory_rerouted = instance.cost.memory + added;
    }
    Ok(())
}

/// Checks the topics that were never sent to. They are not watched, so their first message must resolve the new route.
fn reach(instances: &mut [Instance]) -> Result<(), Failure> {
    for Instance { name, process, .. } in instances {
        let asked = now();
        let Reached { topics, elsewhere, at } = serde_json::from_str(&process.request(protocol::REACH)?)?;
        let took = since(asked, at);
        println!("instance={name} first_messages_to_others={topics} elsewhere={elsewhere} took={took:?}");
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
