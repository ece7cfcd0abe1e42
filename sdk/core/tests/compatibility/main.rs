//! The interface and the stored data of version 0.1.0. That version wrote the fixtures; never regenerate them.

#![allow(clippy::unwrap_used, reason = "a failure in a helper function fails the test")]

mod commit_metadata;
mod entries;
mod migration;
mod paths;

/// Returns the path and data of every recorded znode write.
fn znodes() -> impl Iterator<Item = (String, String)> {
    pairs(include_str!("../fixtures/0.1.0/znodes.jsonl"), "path", "data")
}

/// Reads two string fields from each line of JSON.
fn pairs(lines: &str, first: &str, second: &str) -> impl Iterator<Item = (String, String)> {
    lines.lines().map(move |line| {
        let line: serde_json::Value = line.parse().unwrap();
        (line[first].as_str().unwrap().to_owned(), line[second].as_str().unwrap().to_owned())
    })
}
