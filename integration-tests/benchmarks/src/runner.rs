//! Runs the sides of a comparison in turn, each in its own process.

use std::{collections::BTreeMap, iter, time::Duration};

use crate::{
    BenchArgs, Failure, child,
    cluster::Cluster,
    job::Job,
    registry::Registry,
    report::{self, Comparison, Results, SideResult},
    shape::Flag,
    stopwatch::Sample,
    workloads::{self, EARLIER, Incumbent, OURS, Preparation, TopicSetup, Workload},
};

/// The timeout for one measurement.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(300);

/// Runs the selected benchmarks and prints the results.
pub(crate) fn run(arguments: &BenchArgs) -> Result<(), Failure> {
    let contests = selected(arguments)?;
    let mut runner = Runner { arguments, servers: None, filled: BTreeMap::new(), groups: 0 };
    let mut results = Results::default();
    for contest in contests {
        print!("{}", report::heading(&contest, arguments));
        let rounds = runner.rounds(&contest)?;
        let (standing, comparisons) = contest.results(&rounds);
        for line in standing.lines()? {
            println!("{line}");
        }
        for comparison in &comparisons {
            println!("{}", comparison.line()?);
        }
        results.standings.push(standing);
        results.comparisons.extend(comparisons);
        // After each workload, so that a later failure does not lose these results.
        if let Some(file) = &arguments.json {
            std::fs::write(file, format!("{:#}\n", report::to_json(&results, arguments)?))?;
        }
    }
    Ok(())
}

/// The sides that are compared on one workload.
pub(crate) struct Contest {
    pub(crate) work: &'static Workload,
    /// The side that the others are compared with: ours, or an incumbent in an A/A run.
    pub(crate) first: &'static str,
    pub(crate) incumbents: Vec<&'static Incumbent>,
    /// Incumbents that cannot be measured here, and why.
    pub(crate) left_out: Vec<(&'static Incumbent, Failure)>,
}

impl Contest {
    fn sides(&self) -> impl Iterator<Item = &'static str> {
        iter::once(self.first).chain(self.incumbents.iter().map(|incumbent| incumbent.name))
    }

    /// Summarises rounds that each have one sample per side.
    fn results(&self, rounds: &[Vec<Sample>]) -> (SideResult, Vec<Comparison>) {
        let (work, first) = (self.work, self.first);
        let standing = SideResult { work, first, runs: rounds.iter().map(|round| round[0]).collect() };
        let comparisons = self.incumbents.iter().zip(1..).map(|(incumbent, column)| Comparison {
            work,
            incumbent,
            first,
            runs: rounds.iter().map(|round| (round[0], round[column])).collect(),
        });
        (standing, comparisons.collect())
    }
}

/// Returns the selected workloads and incumbents. Errors are reported before anything is measured.
fn selected(arguments: &BenchArgs) -> Result<Vec<Contest>, Failure> {
    if arguments.mock {
        arguments.shape.refuse(&[Flag::RoundTrip, Flag::Replicas], "the mock cluster")?;
    }
    let mut workloads: Vec<&Workload> = Vec::new();
    for name in &arguments.names {
        match name.as_str() {
            "all" => workloads.extend(workloads::ALL),
            name => workloads.push(Workload::named(name)?),
        }
    }
    let mut contests = Vec::new();
    for work in workloads {
        arguments.shape.refuse(work.unsupported, &format!("the workload {}", work.name))?;
        work.messages(arguments.messages, arguments.mock)?;
        let wanted =
            |incumbent: &&Incumbent| arguments.incumbent.as_ref().is_none_or(|name| name == incumbent.name);
        let earlier = arguments.earlier.is_some().then_some(&EARLIER);
        let wanted: Vec<&Incumbent> = work.incumbents.iter().chain(earlier).filter(wanted).collect();
        if arguments.aa {
            contests.extend(wanted.into_iter().map(|incumbent| contest(arguments, work, vec![incumbent])));
        } else if arguments.incumbent.is_none() || !wanted.is_empty() {
            contests.push(contest(arguments, work, wanted));
        }
    }
    if contests.is_empty() {
        return Err("no such incumbent; `bench list` shows them".into());
    }
    Ok(contests)
}

fn contest(arguments: &BenchArgs, work: &'static Workload, wanted: Vec<&'static Incumbent>) -> Contest {
    let preparation = Preparation { mock: arguments.mock };
    let (mut incumbents, mut left_out) = (Vec::new(), Vec::new());
    for incumbent in wanted {
        match incumbent.prepare.map_or(Ok(()), |prepare| prepare(&preparation)) {
            Ok(()) => incumbents.push(incumbent),
            Err(failure) => left_out.push((incumbent, failure)),
        }
    }
    let first = match incumbents.first() {
        Some(incumbent) if arguments.aa => incumbent.name,
        _ => OURS,
    };
    Contest { work, first, incumbents, left_out }
}

/// Runs measurements, and owns the servers and topics that they need.
struct Runner<'a> {
    arguments: &'a BenchArgs,
    /// Started for the first workload that needs them.
    servers: Option<Servers>,
    /// The filled topic of each workload.
    filled: BTreeMap<&'static str, String>,
    /// The number of groups created so far.
    groups: u32,
}

struct Servers {
    registry: Registry,
    cluster: Cluster,
}

impl Servers {
    fn start(arguments: &BenchArgs) -> Result<Self, Failure> {
        let cluster =
            if arguments.mock { Cluster::start_mock()? } else { Cluster::start_kafka(&arguments.shape)? };
        Ok(Self { registry: Registry::start(&[cluster.bootstrap()])?, cluster })
    }
}

impl Runner<'_> {
    /// Runs the rounds. Each takes one sample of every side.
    fn rounds(&mut self, contest: &Contest) -> Result<Vec<Vec<Sample>>, Failure> {
        let mut rounds = Vec::new();
        for run in 0..=self.arguments.runs {
            // The sides take turns to go first, because a run leaves work for the broker and the disk.
            let mut sides: Vec<_> = contest.sides().collect();
            let turn = usize::try_from(run)? % sides.len();
            sides.rotate_left(turn);
            let round: Result<Vec<Sample>, Failure> =
                sides.into_iter().map(|side| self.measure(contest.work, run, side)).collect();
            let mut round = round?;
            round.rotate_right(turn);
            // The first round warms up caches and the broker, and is not counted.
            if run > 0 {
                rounds.push(round);
            }
        }
        Ok(rounds)
    }

    fn measure(&mut self, work: &'static Workload, run: u32, side: &str) -> Result<Sample, Failure> {
        let job = self.job(work, side)?;
        let program = self.arguments.earlier.as_deref().filter(|_| side == EARLIER.name);
        let before = self.servers()?.cluster.traffic();
        let process = child::spawn_of(program, ["measure", &job.to_json().to_string()])?;
        let output = child::output_within(process, TIMEOUT)?;
        let mut sample = Sample::from_json(&output)?;
        let after = self.servers()?.cluster.traffic();
        sample.traffic = after.zip(before).map(|(after, before)| after.since(&before).total());
        if matches!(work.stage, TopicSetup::Fresh { .. }) {
            let cluster = &self.servers()?.cluster;
            sample.batch_size = cluster.batch_size(&job.topic)?;
            cluster.delete_topic(&job.topic)?;
        }
        if let Some(output) = &job.output {
            self.servers()?.cluster.delete_topic(output)?;
        }
        println!("{}", report::run_line(run, side, &sample));
        Ok(sample)
    }

    /// Creates the topic and the group for one measurement.
    fn job(&mut self, work: &'static Workload, side: &str) -> Result<Job, Failure> {
        self.groups += 1;
        let shape = &self.arguments.shape;
        let mut job = Job {
            work: work.name.to_owned(),
            output: None,
            side: if side == EARLIER.name { OURS } else { side }.to_owned(),
            bootstrap: String::new(),
            registry: None,
            topic: String::new(),
            group: format!("bench-{}-{}", work.name, self.groups),
            messages: work.messages(self.arguments.messages, self.arguments.mock)?,
            mock: self.arguments.mock,
            buffer: self.arguments.buffer,
            compression: shape.compression.map(|codec| codec.name().to_owned()),
            handler_time: shape.handler_time.map(Duration::from_millis),
        };
        match work.stage {
            TopicSetup::Fresh { partitions } => {
                self.connect(&mut job)?;
                job.topic = self.create_topic(work, shape.partitions.unwrap_or(partitions))?;
                self.add_group(&job)?;
            }
            TopicSetup::Filled { partitions, keys } | TopicSetup::Piped { partitions, keys } => {
                let partitions = shape.partitions.unwrap_or(partitions);
                self.connect(&mut job)?;
                job.topic = match self.filled.get(work.name) {
                    Some(topic) => topic.clone(),
                    None => self.create_topic(work, partitions)?,
                };
                if self.filled.insert(work.name, job.topic.clone()).is_none() {
                    let bootstrap = self.servers()?.cluster.direct_bootstrap();
                    workloads::fill(&Job { bootstrap, ..job.clone() }, partitions, keys)?;
                }
                if matches!(work.stage, TopicSetup::Piped { .. }) {
                    job.output = Some(self.create_topic(work, partitions)?);
                }
                self.add_group(&job)?;
            }
        }
        Ok(job)
    }

    fn servers(&mut self) -> Result<&mut Servers, Failure> {
        if self.servers.is_none() {
            self.servers = Some(Servers::start(self.arguments)?);
        }
        self.servers.as_mut().ok_or_else(|| "no servers".into())
    }

    fn connect(&mut self, job: &mut Job) -> Result<(), Failure> {
        let servers = self.servers()?;
        job.bootstrap = servers.cluster.bootstrap();
        job.registry = Some(servers.registry.connect_string());
        Ok(())
    }

    fn create_topic(&mut self, work: &Workload, partitions: i32) -> Result<String, Failure> {
        let mut producer = vec![("profile", work.profile)];
        producer.extend(self.arguments.shape.compression.map(|codec| ("compression", codec.name())));
        let servers = self.servers()?;
        let topic = servers.cluster.create_topic(work.name, partitions)?;
        servers.registry.add_topic(&topic, &producer)?;
        Ok(topic)
    }

    fn add_group(&mut self, job: &Job) -> Result<(), Failure> {
        self.servers()?.registry.add_group(&job.group, &job.topic)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Cli;

    #[test]
    fn several_workloads_run_in_the_order_of_their_names() {
        let select = |words: &[&str]| selected(&Cli::parse_from(words).bench);
        let contests = select(&["bench", "consume", "produce", "--runs", "1"]).unwrap();
        assert_eq!(contests.iter().map(|it| it.work.name).collect::<Vec<_>>(), ["consume", "produce"]);
        assert!(select(&["bench", "consume", "nothing"]).is_err());
    }
}
