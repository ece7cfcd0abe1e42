//! A producer that sends at a steady rate, and keeps the outcome of each send.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Write},
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering::SeqCst},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use zms_integration_tests::{
    child::Background,
    deployment::Deployment,
    java,
    kafka::read_topic,
    services::{KafkaCluster, KafkaVersion, Shared},
    wait::{await_that, block_on, retry},
};
use zms_sdk::{Message, admin::Format};

/// The time in which a producer must recover. It exceeds the delivery timeout.
const RECOVERY_LIMIT: Duration = Duration::from_secs(45);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Client {
    Sdk,
    Java,
}

/// The topic has the name of the client's id.
pub(super) struct Side {
    pub(super) topic: String,
    state: Arc<State>,
    sender: JoinHandle<()>,
}

#[derive(Default)]
struct State {
    partitions: AtomicI32,
    sent: AtomicUsize,
    is_stopped: AtomicBool,
    /// Whether each finished send has succeeded, by its number.
    outcomes: Mutex<BTreeMap<usize, bool>>,
}

#[derive(Debug)]
pub(super) struct Counts {
    pub(super) sent: usize,
    pub(super) failed: usize,
    pub(super) copies: usize,
    /// How often the most frequent message is stored.
    pub(super) most_stored: usize,
    /// The confirmed sends that the log lacks.
    pub(super) lost: usize,
}

type Send = Box<dyn FnMut(usize, i32) + std::marker::Send>;

impl Side {
    /// Sends `rate` messages a second to the partitions in turn, through the address `bootstrap`.
    pub(super) fn start(
        client: Client,
        cluster: &KafkaCluster,
        bootstrap: &str,
        topic: String,
        (partitions, rate): (i32, u32),
    ) -> Self {
        let state = Arc::new(State { partitions: partitions.into(), ..State::default() });
        let mut send = match client {
            Client::Sdk => sdk(cluster, bootstrap, &topic, Arc::clone(&state)),
            Client::Java => java(bootstrap, &topic, Arc::clone(&state)),
        };
        state.sent.store(1, SeqCst);
        send(0, 0);
        await_that("the first send has ended", || !state.outcomes.lock().is_empty());
        let shared = Arc::clone(&state);
        let sender = thread::spawn(move || {
            let start = Instant::now();
            for number in (1..).take_while(|_| !shared.is_stopped.load(SeqCst)) {
                thread::sleep(
                    (start + Duration::from_secs(1) * number / rate)
                        .saturating_duration_since(Instant::now()),
                );
                let partition = number.cast_signed() % shared.partitions.load(SeqCst);
                send(shared.sent.fetch_add(1, SeqCst), partition);
            }
            await_that("every send has ended", || shared.outcomes.lock().len() == shared.sent.load(SeqCst));
        });
        Self { topic, state, sender }
    }

    pub(super) fn use_partitions(&self, count: i32) {
        self.state.partitions.store(count, SeqCst);
    }

    /// Waits until `count` further sends have begun.
    pub(super) fn await_sends(&self, count: usize) {
        let end = self.state.sent.load(SeqCst) + count;
        await_that("the sends have begun", || self.state.sent.load(SeqCst) >= end);
    }

    /// Returns whether the next `count` sends all succeed.
    pub(super) fn succeeds(&self, count: usize) -> bool {
        let first = self.state.sent.load(SeqCst);
        let outcomes = || {
            let ended: Vec<bool> =
                self.state.outcomes.lock().range(first..first + count).map(|it| *it.1).collect();
            if ended.len() == count { Ok(ended) } else { Err(()) }
        };
        retry(RECOVERY_LIMIT, Duration::from_millis(100), outcomes).is_ok_and(|ended| !ended.contains(&false))
    }

    pub(super) fn finish(self, cluster: &KafkaCluster) -> Counts {
        self.state.is_stopped.store(true, SeqCst);
        self.sender.join().unwrap();
        let mut stored = BTreeMap::<usize, usize>::new();
        for record in read_topic(cluster, &self.topic).into_values().flatten() {
            *stored
                .entry(String::from_utf8(record.payload.unwrap()).unwrap().parse().unwrap())
                .or_default() += 1;
        }
        let outcomes = self.state.outcomes.lock();
        Counts {
            sent: outcomes.len(),
            failed: outcomes.values().filter(|succeeded| !**succeeded).count(),
            copies: stored.values().map(|times| times - 1).sum(),
            most_stored: stored.values().copied().max().unwrap_or(0),
            lost: outcomes
                .iter()
                .filter(|(number, succeeded)| **succeeded && !stored.contains_key(number))
                .count(),
        }
    }
}

fn sdk(cluster: &KafkaCluster, bootstrap: &str, topic: &str, state: Arc<State>) -> Send {
    let zms = block_on(async {
        let deployment = Deployment::on(Shared::get().zookeeper(), &[("a", cluster)]).await;
        let (admin, home) = (deployment.admin(), "a".parse().unwrap());
        admin.set_cluster(&home, |entry| bootstrap.clone_into(&mut entry.bootstrap)).await.unwrap();
        admin.add_topic(&topic.parse().unwrap(), Format::Json, &home, |_| ()).await.unwrap();
        deployment.open(topic).await
    });
    let topic = topic.to_owned();
    Box::new(move |number, partition| {
        let state = Arc::clone(&state);
        let message = Message::new(number.to_string()).key("key").partition(partition);
        block_on(zms.send_with(&topic, message, move |result| {
            state.outcomes.lock().insert(number, result.is_ok());
        }));
    })
}

fn java(bootstrap: &str, topic: &str, state: Arc<State>) -> Send {
    let mut command = java::command(KafkaVersion::Current, "LineProducer");
    let mut process =
        Background::start(command.args([bootstrap, topic]).stdin(Stdio::piped()).stdout(Stdio::piped()));
    let (mut input, output) = (process.input(), process.child().stdout.take().unwrap());
    thread::spawn(move || {
        for line in BufReader::new(output).lines().map_while(Result::ok) {
            let (number, outcome) = line.split_once(' ').unwrap();
            state.outcomes.lock().insert(number.parse().unwrap(), outcome == "true");
        }
    });
    Box::new(move |number, partition| {
        let _is_running = &process;
        writeln!(input, "{number} {partition}").unwrap();
    })
}
