//! Replays command lines recorded with a release's `zmsctl`, and compares exit codes and JSON keys.
//!
//! A transcript has one JSON object per line. `run` executes a command, with `stdin` as its input. `poll`
//! repeats one until it matches, `start` runs one in the background, and `interrupt` stops the one started last.
//! `exit`, `stdout` and `stderr` are the recorded results, and with `exact` the values in `stdout` count too.
//! `znode` creates a node with the given `data`, and `statistics` registers the statistics topics. `commit`
//! names a group without the SDK, which commits `offset` `on` a cluster.

use std::{fs, net::TcpListener, time::Duration};

use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{Background, Exited, Operator, add_statistics_topics},
    json_keys,
    kafka::commit,
    services::Shared,
    wait::retry,
};

/// The values that a `poll` waits for, because the steps after it depend on them.
const AWAITED: [&str; 2] = ["/stdout/0/0/lag", "/stdout/0/phase"];

/// The registry of a transcript, and the commands that it has left running.
pub(super) struct Replayed {
    pub(super) operator: Operator,
    name: String,
    silent: TcpListener,
    background: Vec<Background>,
}

/// Replays a transcript, named by its path among the fixtures, in a new registry.
pub(super) fn replay(transcript: &str) -> Replayed {
    let mut replayed = Replayed {
        operator: Operator::new(),
        name: Shared::unique("released"),
        silent: TcpListener::bind("127.0.0.1:0").unwrap(),
        background: Vec::new(),
    };
    replayed.continue_with(transcript);
    replayed
}

impl Replayed {
    /// Reads a fixture, and fills in its placeholders.
    pub(super) fn fixture(&self, file: &str) -> String {
        fs::read_to_string(format!("tests/fixtures/{file}"))
            .unwrap()
            .replace("$NAME", &self.name)
            .replace("$KAFKA_A", &Shared::get().a().bootstrap())
            .replace("$KAFKA_B", &Shared::get().b().bootstrap())
            .replace("$SILENT", &self.silent.local_addr().unwrap().to_string())
    }

    /// Replays a transcript in this registry.
    pub(super) fn continue_with(&mut self, transcript: &str) {
        let operator = &self.operator;
        for line in self.fixture(&format!("{transcript}.jsonl")).lines() {
            let step: Value = serde_json::from_str(line).unwrap();
            if let Some(command) = step.get("start") {
                self.background.push(operator.background(&arguments(command)));
                continue;
            }
            if let Some(path) = step["znode"].as_str() {
                operator.create_nodes(&[(path, step["data"].as_str().unwrap())]);
                continue;
            }
            if let Some(group) = step["commit"].as_str() {
                let cluster = if step["on"] == "a" { Shared::get().a() } else { Shared::get().b() };
                commit(cluster, group, &self.name, step["offset"].as_i64().unwrap());
                continue;
            }
            if step.get("statistics").is_some() {
                add_statistics_topics(operator);
                continue;
            }
            let ended = if let Some(command) = step.get("poll") {
                poll(operator, &arguments(command), &step)
            } else if step.get("interrupt").is_some() {
                self.background.pop().unwrap().stop()
            } else {
                operator.feed(&arguments(&step["run"]), step["stdin"].as_str().unwrap_or_default())
            };
            let differences = differences(&step, &ended);
            assert!(differences.is_empty(), "missing: {differences:?}\n{transcript}: {line}\nnow: {ended:?}");
        }
    }
}

fn arguments(command: &Value) -> Vec<&str> {
    ["--output", "json"].into_iter().chain(command.as_str().unwrap().split(' ')).collect()
}

fn poll(operator: &Operator, arguments: &[&str], step: &Value) -> Exited {
    let outcome = retry(Duration::from_secs(90), Duration::from_millis(200), || {
        let ended = operator.run(arguments);
        if differences(step, &ended).is_empty() { Ok(ended) } else { Err(ended) }
    });
    outcome.unwrap_or_else(|last| last)
}

fn differences(step: &Value, ended: &Exited) -> Vec<String> {
    let stdout: Vec<Value> =
        serde_json::Deserializer::from_str(&ended.stdout).into_iter().map(Result::unwrap).collect();
    // Unlike stdout, stderr also carries text for people.
    let stderr: Vec<Value> = ended.stderr.lines().filter_map(|line| line.parse().ok()).collect();
    let released = json!({ "stdout": step["stdout"], "stderr": step["stderr"] });
    let current = json!({ "stdout": stdout, "stderr": stderr });
    let mut missing = json_keys::missing_keys(&released, &current);
    if step.get("poll").is_some() {
        let differs =
            |path: &&str| released.pointer(path).is_some_and(|it| current.pointer(path) != Some(it));
        missing
            .extend(AWAITED.into_iter().filter(differs).map(|path| format!("the recorded value of {path}")));
    }
    if step["exact"] == true {
        missing
            .extend((!contains(&json!(stdout), &step["stdout"])).then(|| "the recorded values".to_owned()));
    }
    if step["exit"] != ended.code {
        missing.push(format!("exit code {}", step["exit"]));
    }
    missing
}

/// Whether `current` equals `released`, apart from added keys.
fn contains(current: &Value, released: &Value) -> bool {
    match (current, released) {
        (Value::Object(_), Value::Object(fields)) => {
            fields.iter().all(|(key, field)| contains(&current[key], field))
        }
        (Value::Array(ours), Value::Array(theirs)) => {
            ours.len() == theirs.len() && ours.iter().zip(theirs).all(|(ours, theirs)| contains(ours, theirs))
        }
        _ => current == released,
    }
}
