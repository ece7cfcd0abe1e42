//! The stored data of each release. A release wrote its own fixtures; never regenerate them.

#![allow(clippy::unwrap_used, reason = "a failure in a helper function fails the test")]

mod added_fields;
mod commit_metadata;
mod entries;
mod every_form;
mod migration;
mod ownership;
mod plain_groups;
mod registrations;
mod retry_topic;
mod settings;

use serde_json::Value;

/// The releases that have every kind of znode. Later ones have only the kinds that they changed.
const RELEASES: [&str; 2] = ["0.1.0", "0.1.1"];

/// Returns the path and data of every recorded znode write, oldest first.
fn znodes(release: &str) -> Vec<(String, String)> {
    pairs(release, "znodes.jsonl", "path", "data")
}

/// Returns the data of the last recorded write to a znode.
fn znode(release: &str, path: &str) -> String {
    znodes(release).into_iter().rfind(|(written, _)| written == path).unwrap().1
}

/// Reads two string fields from each line of a fixture.
fn pairs(release: &str, name: &str, first: &str, second: &str) -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    fixture(release, name).iter().map(|line| (text(&line[first]), text(&line[second]))).collect()
}

fn fixture(release: &str, name: &str) -> Vec<Value> {
    let lines = std::fs::read_to_string(format!("tests/fixtures/{release}/{name}")).unwrap();
    lines.lines().map(|line| line.parse().unwrap()).collect()
}
