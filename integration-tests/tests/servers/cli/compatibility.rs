//! Replays command lines recorded with `zmsctl` 0.1.0, and compares exit codes and JSON keys.
//!
//! A transcript has one JSON object per line. `run` executes a command, `poll` repeats one until it matches, `start`
//! runs one in the background, and `interrupt` stops the one started last. `exit`, `stdout` and `stderr` are the
//! recorded results. `znode` creates a node with the given `data`.

use std::{
    fs,
    net::TcpListener,
    process::Child,
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{Exited, Operator, end, interrupt},
    json_keys,
    services::Shared,
};

#[test]
fn registry_commands_keep_their_exit_codes_and_json_keys() {
    replay("registry");
}

#[test]
fn message_commands_keep_their_exit_codes_and_json_keys() {
    replay("messages");
}

#[test]
fn migration_commands_keep_their_exit_codes_and_json_keys() {
    replay("migration");
}

fn replay(transcript: &str) {
    let operator = Operator::new();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let transcript = fs::read_to_string(format!("tests/fixtures/0.1.0/{transcript}.jsonl"))
        .unwrap()
        .replace("../sdk/tests/fixtures", "tests/fixtures")
        .replace("$NAME", &Shared::unique("released"))
        .replace("$KAFKA_A", &Shared::get().a().bootstrap())
        .replace("$KAFKA_B", &Shared::get().b().bootstrap())
        .replace("$SILENT", &silent.local_addr().unwrap().to_string());
    let mut background = Background(Vec::new());
    for line in transcript.lines() {
        let step: Value = serde_json::from_str(line).unwrap();
        if let Some(command) = step.get("start") {
            background.0.push(operator.spawn(&arguments(command)));
            continue;
        }
        if let Some(path) = step["znode"].as_str() {
            operator.create_nodes(&[(path, step["data"].as_str().unwrap())]);
            continue;
        }
        let ended = if let Some(command) = step.get("poll") {
            poll(&operator, &arguments(command), &step)
        } else if step.get("interrupt").is_some() {
            let child = background.0.pop().unwrap();
            interrupt(&child);
            end(child)
        } else {
            operator.run(&arguments(&step["run"]))
        };
        let differences = differences(&step, &ended);
        assert!(differences.is_empty(), "missing: {differences:?}\nreleased: {line}\nnow: {ended:?}");
    }
}

fn arguments(command: &Value) -> Vec<&str> {
    ["--output", "json"].into_iter().chain(command.as_str().unwrap().split(' ')).collect()
}

fn poll(operator: &Operator, arguments: &[&str], step: &Value) -> Exited {
    let deadline = Instant::now() + Duration::from_secs(90);
    loop {
        let ended = operator.run(arguments);
        if differences(step, &ended).is_empty() || Instant::now() > deadline {
            return ended;
        }
        thread::sleep(Duration::from_millis(200));
    }
}

fn differences(step: &Value, ended: &Exited) -> Vec<String> {
    let stdout: Vec<Value> =
        serde_json::Deserializer::from_str(&ended.stdout).into_iter().map(Result::unwrap).collect();
    // Unlike stdout, stderr also carries text for people.
    let stderr: Vec<Value> = ended.stderr.lines().filter_map(|line| line.parse().ok()).collect();
    let released = json!({ "stdout": step["stdout"], "stderr": step["stderr"] });
    let mut missing = json_keys::missing_keys(&released, &json!({ "stdout": stdout, "stderr": stderr }));
    if step["exit"] != ended.code {
        missing.push(format!("exit code {}", step["exit"]));
    }
    missing
}

/// Background commands, which are killed if the test fails.
struct Background(Vec<Child>);

impl Drop for Background {
    fn drop(&mut self) {
        for child in &mut self.0 {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}
