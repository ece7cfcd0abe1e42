//! Charts of results as the runner writes them.

use std::time::Duration;

use clap::Parser;
use serde_json::Value;

use super::{rows::Row, *};
use crate::{
    Cli,
    report::{self, Comparison, Results},
    stopwatch::{Sample, Stopwatch},
    workloads::{OURS, Workload},
};

/// Returns a comparison in which the SDK takes 100 ms of wall, CPU and latency time, and the peer the given times.
fn comparison(work: &str, peer: &str, walls: &[u64], cpu: u64) -> Comparison {
    let sample = |wall, cpu| {
        let (wall, cpu) = (Duration::from_millis(wall), Duration::from_millis(cpu));
        Sample { wall, cpu, ..Stopwatch::start().stop(1_000) }.with_latencies(vec![wall])
    };
    let work = Workload::named(work).unwrap();
    let incumbent = work.incumbents.iter().find(|incumbent| incumbent.name == peer).unwrap();
    let runs = walls.iter().map(|wall| (sample(100, 100), sample(*wall, cpu))).collect();
    Comparison { work, incumbent, first: OURS, runs }
}

fn file(options: &[&str], comparisons: Vec<Comparison>) -> Value {
    let cli = Cli::parse_from(["bench", "all"].iter().chain(options));
    report::to_json(&Results { standings: Vec::new(), comparisons }, &cli.bench).unwrap()
}

fn chart(files: &[Value]) -> Result<Chart, Failure> {
    let files: Vec<_> = files.iter().map(|file| serde_json::from_value(file.clone()).unwrap()).collect();
    Chart::of(&files)
}

fn rows(files: &[Value]) -> Vec<String> {
    chart(files).unwrap().rows.iter().map(Row::to_string).collect()
}

#[test]
fn each_measure_is_compared_with_the_rdkafka_peer_that_is_better_in_it() {
    let comparisons = vec![
        comparison("produce", "threaded", &[70, 80, 90], 200),
        comparison("produce", "base", &[120], 125),
        comparison("produce", "java", &[10], 10),
        comparison("roundtrip", "rdkafka", &[50, 200, 400], 100),
        comparison("waits", "parallel-consumer", &[10], 10),
    ];
    let files = [file(&[], comparisons)];
    assert_eq!(
        rows(&files),
        [
            "produce: rate 0.80 (0.70 to 0.90) of threaded, CPU 0.80 (0.80 to 0.80) of base",
            "roundtrip (1/latency): rate 2.00 (0.50 to 4.00) of rdkafka, CPU 1.00 (1.00 to 1.00) of rdkafka",
        ]
    );
    assert_eq!(chart(&files).unwrap().left_out, ["produce/java", "waits/parallel-consumer"]);
}

#[test]
fn a_later_file_replaces_a_workload_unless_its_options_differ() {
    let run = |options, wall| file(options, vec![comparison("consume", "base", &[wall], 100)]);
    let rows = rows(&[run(&[], 50), run(&["--buffer", "67108864"], 70), run(&[], 90)]);
    assert_eq!(rows.len(), 2);
    assert!(rows[0].starts_with("consume: rate 0.90"), "{rows:?}");
    assert!(rows[1].starts_with("consume (64 MiB buffer): rate 0.70"), "{rows:?}");
}

#[test]
fn results_without_an_rdkafka_peer_or_with_a_zero_ratio_are_refused() {
    let against_itself = Comparison { first: "base", ..comparison("consume", "base", &[100], 100) };
    assert!(chart(&[file(&[], vec![against_itself])]).is_err());
    for (key, value) in [("incumbent", Value::from("floor")), ("ratio", Value::from(0.0))] {
        let mut file = file(&[], vec![comparison("consume", "base", &[100], 100)]);
        file["comparisons"][0][key] = value;
        assert!(chart(&[file]).is_err(), "{key}");
    }
}

#[test]
fn an_unknown_workload_is_drawn_with_its_shortfall_marked() {
    let mut file = file(&[], vec![comparison("consume", "base", &[50], 200)]);
    file["comparisons"][0]["work"] = "new <workload>".into();
    let svg = svg::draw(&chart(&[file]).unwrap());
    assert!(svg.contains(">new &lt;workload&gt;</text>"), "{svg}");
    // The legend has one marker of each shape. Half the rate is a shortfall, and half the CPU time is not.
    assert_eq!((svg.matches("<path").count(), svg.matches("<circle").count()), (2, 2), "{svg}");
    assert!(svg.find("<path") < svg.find("<circle"), "{svg}");
}
