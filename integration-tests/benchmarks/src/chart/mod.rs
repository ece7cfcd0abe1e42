//! Draws benchmark results as an SVG chart that compares the SDK with rdkafka.

mod rows;
mod svg;
#[cfg(test)]
mod tests;

use std::{fs, path::PathBuf};

use clap::Args;

use self::rows::{Chart, ResultFile};
use crate::Failure;

/// The arguments of `bench chart`.
#[derive(Args)]
pub(crate) struct ChartArgs {
    /// Files written by `--json`. If several have the same workload and options, the last one is drawn.
    #[arg(required = true, value_name = "FILE")]
    results: Vec<PathBuf>,
    /// The SVG file to write.
    #[arg(long, value_name = "FILE")]
    output: PathBuf,
}

/// Writes the chart, and prints its rows and the peers that it leaves out.
pub(crate) fn run(arguments: &ChartArgs) -> Result<(), Failure> {
    let read =
        |path: &PathBuf| -> Result<ResultFile, Failure> { Ok(serde_json::from_slice(&fs::read(path)?)?) };
    let files = arguments.results.iter().map(|path| {
        read(path).map_err(|error| format!("cannot read results from {}: {error}", path.display()))
    });
    let chart = Chart::of(&files.collect::<Result<Vec<_>, _>>()?)?;
    let output = &arguments.output;
    fs::write(output, svg::draw(&chart))
        .map_err(|error| format!("cannot write {}: {error}", output.display()))?;
    for row in &chart.rows {
        println!("{row}");
    }
    if !chart.left_out.is_empty() {
        println!("not a comparison of the SDK with rdkafka: {}", chart.left_out.join(", "));
    }
    Ok(())
}
