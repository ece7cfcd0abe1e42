//! Compares the JSON keys and the metrics of `zmsctl serve` with the responses of version 0.1.1.

use std::{collections::BTreeSet, fs};

use serde_json::Value;
use zms_integration_tests::{
    json_keys::missing_keys,
    wait::{TIMEOUT, retry},
};

use super::server::{POLL, Server};
use crate::cli::compatibility::replay;

#[test]
fn responses_keep_their_json_keys_and_metrics() {
    // The transcript leaves clients and a migration running.
    let replayed = replay("0.1.1", "serve");
    let server = Server::start(&replayed.operator);

    for line in fixture("serve-responses.jsonl").lines() {
        let released: Value = line.parse().unwrap();
        let path = released["get"].as_str().unwrap();
        await_nothing_missing(path, || missing_keys(&released["body"], &server.get(path).json()));
    }
    let released = metrics(&fixture("serve-metrics.txt"));
    await_nothing_missing("/metrics", || {
        released.difference(&metrics(&server.get("/metrics").body)).cloned().collect()
    });
}

fn fixture(name: &str) -> String {
    fs::read_to_string(format!("tests/fixtures/0.1.1/{name}")).unwrap()
}

#[track_caller]
fn await_nothing_missing(path: &str, missing: impl Fn() -> Vec<String>) {
    let outcome = retry(TIMEOUT, POLL, || Some(missing()).filter(|it| !it.is_empty()).map_or(Ok(()), Err));
    assert_eq!(outcome, Ok(()), "{path} lacks these");
}

/// Returns each metric's type, and its name with each of its labels.
fn metrics(text: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for line in text.lines().filter(|line| !line.starts_with("# HELP")) {
        if line.starts_with("# TYPE") {
            found.insert(line.to_owned());
        } else if let Some((name, labels)) = line.split_once('{') {
            let labels = labels.split(',').filter_map(|label| label.split_once('='));
            found.extend(labels.map(|(label, _)| format!("{name} {label}")));
        }
    }
    found
}
