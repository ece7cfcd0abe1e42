//! Compares the JSON keys of `zmsctl serve` with the responses of each release.

use serde_json::Value;
use zms_integration_tests::{
    cli::{Server, http::POLL},
    json_keys::missing_keys,
    wait::{TIMEOUT, retry},
};

use crate::cli::compatibility::{Replayed, replay};

#[test]
fn responses_keep_their_json_keys() {
    // The first transcript leaves clients and a migration running. The second adds a pool and a dead letter.
    let mut replayed = replay("0.1.1", "serve");
    let server = Server::spawn(Server::command(&replayed.operator).arg("--show-payloads"));
    compare(&server, &replayed, "0.1.1");
    replayed.continue_with("0.1.2", "serve");
    compare(&server, &replayed, "0.1.2");
}

#[test]
fn retries_dead_letters_and_finished_migrations_keep_their_json_keys() {
    let replayed = replay("0.1.3", "serve");
    let server = Server::spawn(Server::command(&replayed.operator).arg("--show-payloads"));
    compare(&server, &replayed, "0.1.3");
}

#[test]
fn plain_groups_keep_their_json_keys() {
    let replayed = replay("0.1.4", "serve");
    compare(&Server::spawn(&mut Server::command(&replayed.operator)), &replayed, "0.1.4");
}

fn compare(server: &Server, replayed: &Replayed, release: &str) {
    for line in replayed.fixture(release, "serve-responses.jsonl").lines() {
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
