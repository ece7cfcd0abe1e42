//! Compares the JSON keys of `zmsctl serve` with the responses of the previous release.

use serde_json::Value;
use zms_integration_tests::{
    cli::{Server, http::POLL},
    json_keys::missing_keys,
    wait::{TIMEOUT, retry},
};

use crate::cli::transcript::{Replayed, replay};

#[test]
fn responses_keep_their_json_keys() {
    // The first transcript leaves clients and a migration running. The second adds a pool and a dead letter.
    let mut replayed = replay("json_keys/serve");
    let server = Server::spawn(Server::command(&replayed.operator).arg("--show-payloads"));
    compare(&server, &replayed, "serve");
    replayed.continue_with("json_keys/serve-pool");
    compare(&server, &replayed, "serve-pool");
}

#[test]
fn retries_dead_letters_and_finished_migrations_keep_their_json_keys() {
    let replayed = replay("json_keys/serve-retries");
    let server = Server::spawn(Server::command(&replayed.operator).arg("--show-payloads"));
    compare(&server, &replayed, "serve-retries");
}

#[test]
fn plain_groups_keep_their_json_keys() {
    let replayed = replay("json_keys/serve-plain-groups");
    compare(&Server::spawn(&mut Server::command(&replayed.operator)), &replayed, "serve-plain-groups");
}

fn compare(server: &Server, replayed: &Replayed, transcript: &str) {
    for line in replayed.fixture(&format!("json_keys/{transcript}-responses.jsonl")).lines() {
        let released: Value = line.parse().unwrap();
        let path = released["get"].as_str().unwrap();
        await_nothing_missing(path, || missing_keys(&released["body"], &server.get(path).json()));
    }
}

#[track_caller]
fn await_nothing_missing(path: &str, missing: impl Fn() -> Vec<String>) {
    let outcome = retry(TIMEOUT, POLL, || Some(missing()).filter(|it| !it.is_empty()).map_or(Ok(()), Err));
    assert_eq!(outcome, Ok(()), "{path} lacks these");
}
