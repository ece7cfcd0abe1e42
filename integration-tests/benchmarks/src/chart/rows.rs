//! Selects what the chart shows: for each workload, the SDK's ratios to the better rdkafka peer.

use std::fmt;

use serde::Deserialize;

use crate::{Failure, statistics::Range, workloads::OURS};

/// Peers that are not rdkafka clients, whatever their descriptions mention.
const OTHER_PEERS: [&str; 2] = ["floor", "java"];

/// The part of a `--json` file that the chart needs.
#[derive(Deserialize)]
pub(super) struct ResultFile {
    machine: Machine,
    mock: bool,
    buffer: Option<f64>,
    runs: u32,
    comparisons: Vec<Comparison>,
}

#[derive(Deserialize)]
struct Machine {
    cores: usize,
    processor: String,
}

#[derive(Deserialize)]
struct Comparison {
    work: String,
    metric: String,
    first: String,
    incumbent: String,
    description: String,
    ratio: f64,
    spread: [f64; 2],
    cpu_ratio: f64,
    cpu_spread: [f64; 2],
}

impl Comparison {
    fn is_with_rdkafka(&self) -> bool {
        self.first == OURS
            && self.description.contains("rdkafka")
            && !OTHER_PEERS.contains(&self.incumbent.as_str())
    }

    /// Any other metric than the rate is a cost, and is inverted so that higher is better in every row.
    fn rate(&self) -> Ratio {
        let (median, [min, max]) = (self.ratio, self.spread);
        let range = if self.metric == "rate" {
            Range { median, min, max }
        } else {
            Range { median: median.recip(), min: max.recip(), max: min.recip() }
        };
        Ratio { peer: self.incumbent.clone(), range }
    }

    fn cpu(&self) -> Ratio {
        let (median, [min, max]) = (self.cpu_ratio, self.cpu_spread);
        Ratio { peer: self.incumbent.clone(), range: Range { median, min, max } }
    }

    /// Names the workload, and the options that set this run of it apart.
    fn label(&self, file: &ResultFile) -> String {
        let notes = [
            (self.metric != "rate").then(|| format!("1/{}", self.metric)),
            file.buffer.map(|bytes| format!("{:.0} MiB buffer", bytes / 1_048_576.0)),
            file.mock.then(|| "mock".to_owned()),
        ];
        let notes: Vec<_> = notes.into_iter().flatten().collect();
        if notes.is_empty() { self.work.clone() } else { format!("{} ({})", self.work, notes.join(", ")) }
    }
}

/// The SDK's figure divided by a peer's.
pub(super) struct Ratio {
    pub(super) peer: String,
    pub(super) range: Range,
}

/// One workload. Each ratio is to the peer that is better in that measure, so the two peers may differ.
pub(super) struct Row {
    pub(super) label: String,
    pub(super) rate: Ratio,
    pub(super) cpu: Ratio,
}

/// The contents of the chart.
#[derive(Default)]
pub(super) struct Chart {
    pub(super) rows: Vec<Row>,
    /// The distinct numbers of runs and machines.
    pub(super) conditions: Vec<String>,
    /// The comparisons that are not drawn, as `workload/peer`.
    pub(super) left_out: Vec<String>,
}

impl Chart {
    pub(super) fn of(files: &[ResultFile]) -> Result<Self, Failure> {
        let mut chart = Self::default();
        for file in files {
            for workload in file.comparisons.chunk_by(|a, b| a.work == b.work) {
                chart.add(file, workload)?;
            }
        }
        if chart.rows.is_empty() {
            return Err("the results have no comparison of the SDK with an rdkafka peer".into());
        }
        Ok(chart)
    }

    fn add(&mut self, file: &ResultFile, workload: &[Comparison]) -> Result<(), Failure> {
        let (peers, others): (Vec<_>, Vec<_>) = workload.iter().partition(|it| it.is_with_rdkafka());
        self.left_out.extend(others.iter().map(|it| format!("{}/{}", it.work, it.incumbent)));
        let by_median = |a: &Ratio, b: &Ratio| a.range.median.total_cmp(&b.range.median);
        let rate = peers.iter().map(|it| it.rate()).min_by(by_median);
        let cpu = peers.iter().map(|it| it.cpu()).max_by(by_median);
        let Some((rate, cpu)) = rate.zip(cpu) else { return Ok(()) };
        let row = Row { label: peers[0].label(file), rate, cpu };
        let mut ends = [row.rate.range, row.cpu.range].into_iter().flat_map(|it| [it.min, it.median, it.max]);
        if !ends.all(|ratio| ratio.is_finite() && ratio > 0.0) {
            return Err(format!("a ratio is not a positive number in {row}").into());
        }
        match self.rows.iter_mut().find(|earlier| earlier.label == row.label) {
            Some(earlier) => *earlier = row,
            None => self.rows.push(row),
        }
        let Machine { cores, processor } = &file.machine;
        let condition = format!("Median and range of {} runs on {cores} cores of {processor}", file.runs);
        if !self.conditions.contains(&condition) {
            self.conditions.push(condition);
        }
        Ok(())
    }
}

impl fmt::Display for Ratio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Range { median, min, max } = self.range;
        write!(f, "{median:.2} ({min:.2} to {max:.2}) of {}", self.peer)
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: rate {}, CPU {}", self.label, self.rate, self.cpu)
    }
}
