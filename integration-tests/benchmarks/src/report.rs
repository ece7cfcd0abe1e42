//! Formats the results as text and as JSON.

use std::{fmt::Write, fs, time::Duration};

use serde_json::{Value, json};

use crate::{
    BenchArgs, Failure,
    runner::Contest,
    settings,
    statistics::{Range, median},
    stopwatch::Sample,
    workloads::{AbsoluteGoal, Incumbent, Metric, OURS, Workload},
};

/// The results of all workloads.
#[derive(Default)]
pub(crate) struct Results {
    pub(crate) standings: Vec<SideResult>,
    pub(crate) comparisons: Vec<Comparison>,
}

/// One side's runs on one workload, for checking its absolute goals.
pub(crate) struct SideResult {
    pub(crate) work: &'static Workload,
    /// The side.
    pub(crate) first: &'static str,
    pub(crate) runs: Vec<Sample>,
}

impl SideResult {
    /// Returns the absolute goals. Only our side has any.
    fn standards(&self) -> &'static [AbsoluteGoal] {
        if self.first == OURS { self.work.standards } else { &[] }
    }

    /// Returns one line per goal, with the median and the verdict.
    pub(crate) fn lines(&self) -> Result<Vec<String>, Failure> {
        let line = |standard: &AbsoluteGoal| {
            let range = self.range(standard)?;
            Ok(format!(
                "work={} side={OURS} {}={:.3} spread={:.3}..{:.3} goal={} {}",
                self.work.name,
                standard.name,
                range.median,
                range.min,
                range.max,
                standard.goal,
                standard.goal.verdict(range),
            ))
        };
        self.standards().iter().map(line).collect()
    }

    fn range(&self, standard: &AbsoluteGoal) -> Result<Range, Failure> {
        Range::of(self.runs.iter().map(standard.of)).ok_or_else(|| "nothing was measured".into())
    }

    fn to_json(&self) -> Result<Value, Failure> {
        let figure = |standard: &AbsoluteGoal| {
            let range = self.range(standard)?;
            Ok(json!({
                "name": standard.name,
                "median": range.median,
                "spread": [range.min, range.max],
                "goal": standard.goal.to_string(),
                "verdict": standard.goal.verdict(range),
            }))
        };
        let figures: Result<Vec<Value>, Failure> = self.standards().iter().map(figure).collect();
        Ok(json!({
            "work": self.work.name,
            "side": self.first,
            "standards": figures?,
            "runs": self.runs.iter().map(|run| run.to_json()).collect::<Vec<_>>(),
        }))
    }
}

/// The alternating runs of two sides on one workload.
pub(crate) struct Comparison {
    pub(crate) work: &'static Workload,
    pub(crate) incumbent: &'static Incumbent,
    /// The first side: ours, or the incumbent in an A/A run.
    pub(crate) first: &'static str,
    /// Pairs of adjacent runs: the first side's and the incumbent's.
    pub(crate) runs: Vec<(Sample, Sample)>,
}

impl Comparison {
    fn ratio(&self) -> Result<Range, Failure> {
        let metric = self.work.metric;
        Range::of_ratios(self.runs.iter().map(|(first, second)| (metric.of(first), metric.of(second))))
            .ok_or_else(|| "nothing was measured".into())
    }

    /// Returns the ratio of CPU time per message. It varies less than the rate on a busy machine.
    fn cpu_ratio(&self) -> Result<Range, Failure> {
        Range::of_ratios(self.runs.iter().map(|(first, second)| (first.cpu_ns(), second.cpu_ns())))
            .ok_or_else(|| "nothing was measured".into())
    }

    /// Returns `ok` or `short`, or `noise` for an A/A run.
    fn verdict(&self) -> Result<&'static str, Failure> {
        let ratio = self.ratio()?;
        Ok(if self.first == OURS { self.incumbent.goal.verdict(ratio) } else { "noise" })
    }

    /// Returns the summary line: both medians and the ratio of adjacent runs.
    pub(crate) fn line(&self) -> Result<String, Failure> {
        let ratio = self.ratio()?;
        let (first, second): (Vec<Sample>, Vec<Sample>) = self.runs.iter().copied().unzip();
        Ok(format!(
            "work={work}/{name} {front}={} {front}_cpu={} incumbent={} incumbent_cpu={} \
             cpu_ratio={:.3}{cpu_goal} ratio={:.3} spread={:.3}..{:.3} goal={} {}",
            figure(self.work.metric, &first),
            nanos(median_of(&first, Sample::cpu_ns)),
            figure(self.work.metric, &second),
            nanos(median_of(&second, Sample::cpu_ns)),
            self.cpu_ratio()?.median,
            ratio.median,
            ratio.min,
            ratio.max,
            self.incumbent.goal,
            self.verdict()?,
            work = self.work.name,
            name = self.incumbent.name,
            front = if self.first == OURS { OURS } else { "again" },
            cpu_goal = self.cpu_goal()?,
        ))
    }

    fn cpu_goal(&self) -> Result<String, Failure> {
        let Some(goal) = self.incumbent.cpu_goal else { return Ok(String::new()) };
        let verdict = if self.first == OURS { goal.verdict(self.cpu_ratio()?) } else { "noise" };
        Ok(format!("(goal={goal} {verdict})"))
    }

    fn to_json(&self) -> Result<Value, Failure> {
        let (ratio, cpu_ratio) = (self.ratio()?, self.cpu_ratio()?);
        let runs = self
            .runs
            .iter()
            .map(|(first, second)| json!({"first": first.to_json(), "incumbent": second.to_json()}));
        Ok(json!({
            "work": self.work.name,
            "first": self.first,
            "incumbent": self.incumbent.name,
            "description": self.incumbent.what,
            "metric": format!("{:?}", self.work.metric).to_lowercase(),
            "settings": describe_settings(self.work),
            "ratio": ratio.median,
            "spread": [ratio.min, ratio.max],
            "cpu_ratio": cpu_ratio.median,
            "cpu_spread": [cpu_ratio.min, cpu_ratio.max],
            "cpu_goal": self.incumbent.cpu_goal.map(|goal| goal.to_string()),
            "goal": self.incumbent.goal.to_string(),
            "verdict": self.verdict()?,
            "runs": runs.collect::<Vec<_>>(),
        }))
    }
}

/// Returns all results and a description of the machine.
pub(crate) fn to_json(results: &Results, arguments: &BenchArgs) -> Result<Value, Failure> {
    let standings: Result<Vec<_>, _> = results.standings.iter().map(SideResult::to_json).collect();
    let comparisons: Result<Vec<_>, _> = results.comparisons.iter().map(Comparison::to_json).collect();
    Ok(json!({
        "machine": machine(),
        "cluster": describe_cluster(arguments),
        "shape": arguments.shape.describe(),
        "mock": arguments.mock,
        "buffer": arguments.buffer,
        "runs": arguments.runs,
        "standings": standings?,
        "comparisons": comparisons?,
    }))
}

/// Lists the workloads with their incumbents and goals.
pub(crate) fn list(workloads: &[Workload]) -> String {
    let mut text = String::new();
    for work in workloads {
        let metric = match work.metric {
            Metric::Rate => "messages per second",
            Metric::Latency => "median latency",
        };
        _ = writeln!(text, "{}: {}", work.name, work.what);
        _ = writeln!(text, "  {} messages, compared by {metric}", work.messages);
        for standard in work.standards {
            _ = writeln!(text, "  by itself: {} {}", standard.name, standard.goal);
        }
        for incumbent in work.incumbents {
            let cpu = incumbent.cpu_goal.map_or_default(|goal| format!(", CPU {goal}"));
            _ = writeln!(text, "  {} {}{cpu}: {}", incumbent.name, incumbent.goal, incumbent.what);
        }
    }
    text
}

/// Returns the heading above a workload's runs.
pub(crate) fn heading(contest: &Contest, arguments: &BenchArgs) -> String {
    let work = contest.work;
    let mut text = format!("\n# {}: {}, on {}\n", work.name, work.what, describe_cluster(arguments));
    for incumbent in &contest.incumbents {
        _ = writeln!(text, "# against {}: {}", incumbent.name, incumbent.what);
    }
    for (incumbent, failure) in &contest.left_out {
        _ = writeln!(text, "# without {}: {failure}", incumbent.name);
    }
    for line in describe_settings(work) {
        _ = writeln!(text, "# all sides: {line}");
    }
    if let Some(flags) = arguments.shape.describe() {
        _ = writeln!(text, "# overridden on all sides: {flags}");
    }
    if let (Some(note), Ok(messages)) = (work.note, work.messages(arguments.messages, arguments.mock)) {
        _ = writeln!(text, "# {}", note(messages));
    }
    text
}

/// Formats one run.
pub(crate) fn run_line(run: u32, side: &str, sample: &Sample) -> String {
    let number = if run == 0 { "warm-up".to_owned() } else { run.to_string() };
    let mut line =
        format!("run={number} side={side} rate={:.0}/s cpu={:.0}ns", sample.rate(), sample.cpu_ns());
    if let Some(latency) = sample.latency {
        _ = write!(line, " p50={} p99={}", micros(latency.p50), micros(latency.p99));
        _ = write!(line, " wake_ups={:.2}", sample.wake_ups_each());
    }
    if sample.effort.is_some() {
        _ = write!(line, " of_the_ideal={:.3} of_nominal={:.3}", sample.of_the_ideal(), sample.of_nominal());
    }
    if let Some(allocations) = sample.allocations {
        _ = write!(line, " allocations={allocations}");
    }
    if let Some(batch_size) = sample.batch_size {
        _ = write!(line, " batch={batch_size:.1}");
    }
    if sample.peak.is_some() {
        _ = write!(line, " rss={:.0}MiB", sample.peak_mib());
    }
    if let Some(traffic) = sample.traffic {
        _ = write!(line, " requests={} request_bytes={}", traffic.requests, traffic.request_bytes);
        _ = write!(line, " response_bytes={}", traffic.response_bytes);
    }
    line
}

fn describe_settings(work: &Workload) -> Vec<String> {
    work.settings.iter().map(|(role, settings)| format!("{role} {}", settings::format(settings))).collect()
}

fn describe_cluster(arguments: &BenchArgs) -> &'static str {
    if arguments.mock { "librdkafka's mock cluster (consumers with fetch.wait.max.ms=5)" } else { "Kafka" }
}

/// Formats the median of the compared metric, with its unit.
fn figure(metric: Metric, samples: &[Sample]) -> String {
    let value = median_of(samples, |sample| metric.of(sample));
    match metric {
        Metric::Rate if samples.iter().all(|sample| sample.effort.is_some()) => {
            let (ideal, nominal) =
                (median_of(samples, Sample::of_the_ideal), median_of(samples, Sample::of_nominal));
            format!("{value:.0}/s(of_the_ideal={ideal:.3},of_nominal={nominal:.3})")
        }
        Metric::Rate => format!("{value:.0}/s"),
        Metric::Latency => {
            let p99 = median_of(samples, |sample| sample.latency.map_or(f64::NAN, |l| l.p99.as_secs_f64()));
            format!("{:.0}us(p99={:.0}us)", value * 1e6, p99 * 1e6)
        }
    }
}

fn median_of(samples: &[Sample], of: impl Fn(&Sample) -> f64) -> f64 {
    median(&samples.iter().map(of).collect::<Vec<_>>()).unwrap_or(f64::NAN)
}

fn nanos(value: f64) -> String {
    format!("{value:.0}ns")
}

fn micros(duration: Duration) -> String {
    format!("{}us", duration.as_micros())
}

/// Describes the machine, since results from different machines are not comparable.
fn machine() -> Value {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let model = read("/proc/cpuinfo").lines().find_map(|line| {
        line.strip_prefix("model name").map(|rest| rest.trim_start_matches([' ', '\t', ':']).to_owned())
    });
    json!({
        "cores": std::thread::available_parallelism().map_or(0, usize::from),
        "processor": model.unwrap_or_default(),
        "kernel": read("/proc/sys/kernel/osrelease").trim(),
    })
}
