//! Producers and consumers of both releases on one topic, and the check of what they have exchanged.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::Write,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use serde_json::{Value, json};
use tempfile::NamedTempFile;
use zms_integration_tests::{
    cli::{Background, Repeating},
    deployment::Deployment,
    wait::await_that,
};

use crate::release::Release;

const KEYS_PER_PRODUCER: u64 = 8;

/// The numbers of the messages with each key, in the order of sending or printing.
pub(crate) type Numbers = BTreeMap<String, Vec<u64>>;

/// One `zmsctl produce` of each release, each with keys of its own.
pub(crate) struct Producers(Vec<Producer>);

struct Producer {
    release: Release,
    feeder: Repeating,
    process: Background,
    count: Arc<AtomicU64>,
}

impl Producers {
    pub(crate) fn start(deployment: &Deployment) -> Self {
        let start = |release: Release| {
            let mut command = release.command(deployment, "produce $T --input json");
            let mut process = Background::start(command.stdin(Stdio::piped()));
            let mut input = process.input();
            let count = Arc::new(AtomicU64::new(0));
            let next = Arc::clone(&count);
            let feeder = Repeating::every(Duration::from_millis(20), move || {
                let number = next.fetch_add(1, SeqCst);
                let message = json!({ "key": key(release, number), "payload": number.to_string() });
                writeln!(input, "{message}").unwrap();
            });
            Producer { release, feeder, process, count }
        };
        Self(Release::BOTH.map(start).into())
    }

    /// Ends the input, and returns what was sent. Every message must have been acknowledged.
    pub(crate) fn finish(self) -> Numbers {
        let mut sent = Numbers::new();
        for Producer { release, feeder, process, count } in self.0 {
            drop(feeder);
            process.wait().expect(0);
            for number in 0..count.load(SeqCst) {
                sent.entry(key(release, number)).or_default().push(number);
            }
        }
        sent
    }
}

fn key(release: Release, number: u64) -> String {
    format!("{release:?}-{}", number % KEYS_PER_PRODUCER)
}

/// The `zmsctl consume` processes of one group.
pub(crate) struct Group {
    name: String,
    members: Vec<Background>,
    outputs: Vec<NamedTempFile>,
}

impl Group {
    /// Starts the first member of a registered group.
    pub(crate) fn start(deployment: &Deployment, name: &str, release: Release) -> Self {
        let mut group = Self { name: deployment.expand(name), members: Vec::new(), outputs: Vec::new() };
        group.add_member(deployment, release);
        group
    }

    /// Starts a member, and waits until it owns a partition.
    pub(crate) fn add_member(&mut self, deployment: &Deployment, release: Release) {
        let output = NamedTempFile::new().unwrap();
        let mut command = release.command(deployment, &format!("consume {} -o json", self.name));
        self.members.push(Background::start(command.stdout(output.reopen().unwrap())));
        self.outputs.push(output);
        self.await_members(deployment);
    }

    /// Stops the member that started first, and waits until it has left. What it has printed still counts.
    pub(crate) fn stop_oldest_member(&mut self, deployment: &Deployment) {
        self.members.remove(0).stop().expect(0);
        self.await_members(deployment);
    }

    fn await_members(&self, deployment: &Deployment) {
        await_that("every member has a partition", || {
            let lag = Release::Current.done(deployment, &format!("group lag {} -o json", self.name)).json();
            let owners = lag.as_array().unwrap().iter().filter_map(|partition| partition["member"].as_str());
            owners.collect::<BTreeSet<_>>().len() == self.members.len()
        });
    }

    /// Waits until every member has printed a message from `cluster` as its latest, so that all of them take
    /// part on that cluster.
    pub(crate) fn await_messages_from(&self, cluster: &str) {
        await_that(&format!("each member of {} consumes from {cluster}", self.name), || {
            self.outputs
                .iter()
                .all(|output| printed(output).last().is_some_and(|it| it["cluster"] == cluster))
        });
    }

    /// Asserts that the group has printed every message once, and each member those of a key in order. The
    /// order between two members is unknown, because they print to separate files.
    pub(crate) fn finish(self, sent: &Numbers) {
        let total: usize = sent.values().map(Vec::len).sum();
        await_that(&format!("{} has printed all {total} messages", self.name), || {
            self.outputs.iter().map(|output| printed(output).len()).sum::<usize>() >= total
        });
        for member in self.members {
            member.stop().expect(0);
        }
        let mut all = Numbers::new();
        for output in &self.outputs {
            for (key, numbers) in by_key(&printed(output)) {
                assert!(numbers.is_sorted(), "{} has reordered the key {key}: {numbers:?}", self.name);
                all.entry(key).or_default().extend(numbers);
            }
        }
        for numbers in all.values_mut() {
            numbers.sort_unstable();
        }
        assert_eq!(all, *sent, "{} has lost or repeated messages", self.name);
    }
}

/// Returns the messages whose lines are complete.
fn printed(output: &NamedTempFile) -> Vec<Value> {
    let text = fs::read_to_string(output).unwrap();
    text.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(|line| line.parse().unwrap()).collect()
}

fn by_key(messages: &[Value]) -> Numbers {
    let mut numbers = Numbers::new();
    for message in messages {
        let number = message["payload"].as_str().unwrap().parse().unwrap();
        numbers.entry(message["key"].as_str().unwrap().to_owned()).or_default().push(number);
    }
    numbers
}
