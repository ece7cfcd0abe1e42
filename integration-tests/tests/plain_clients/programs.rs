//! Kafka's own Java clients, on the topic `orders` of two new clusters.

use std::{
    fs,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use tempfile::TempDir;
use zms_integration_tests::{
    cli::{Background, Operator, Repeating, block_on},
    deployment::Deployment,
    java::{connect_command, plain_client_command},
    services::{KafkaBuilder, KafkaCluster},
    wait::{await_that, retry},
};
use zms_sdk::{Message, Zms};

/// A broker that was killed keeps its former members until their sessions expire.
pub(crate) const PATIENCE: Duration = Duration::from_secs(240);
const SINK: &str = "plain.Sink";

pub(crate) fn clusters(adjust: impl Fn(KafkaBuilder) -> KafkaBuilder) -> [KafkaCluster; 2] {
    [(); 2].map(|()| adjust(KafkaCluster::builder()).start().unwrap())
}

pub(crate) fn orders([a, b]: &[KafkaCluster; 2]) -> Deployment {
    let mut fixture = Deployment::between(Operator::new(), a, b);
    "orders".clone_into(&mut fixture.topic);
    fixture.done(&format!("cluster add a --bootstrap {}", a.bootstrap()));
    fixture.done(&format!("cluster add b --bootstrap {}", b.bootstrap()));
    fixture.create(a, "--cluster a --register");
    fixture
}

/// Sends the numbers from 1 upwards through the SDK.
pub(crate) struct Load {
    sender: Repeating,
    sent: Arc<AtomicU64>,
}

impl Load {
    pub(crate) fn start(fixture: &Deployment) -> Self {
        let zms = block_on(Zms::builder().zookeeper(&fixture.operator.registry).without_snapshot().connect())
            .unwrap();
        let sent = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&sent);
        let sender = Repeating::every(Duration::from_millis(50), move || {
            let number = (count.load(SeqCst) + 1).to_string();
            block_on(async { zms.send("orders", Message::new(number.clone()).key(number)).await }).unwrap();
            count.fetch_add(1, SeqCst);
        });
        Self { sender, sent }
    }

    pub(crate) fn await_more(&self) {
        let wanted = self.sent.load(SeqCst) + 20;
        await_that("more messages are sent", || self.sent.load(SeqCst) >= wanted);
    }

    /// Returns the last number.
    pub(crate) fn stop(self) -> u64 {
        drop(self.sender);
        self.sent.load(SeqCst)
    }
}

/// A program that appends one number to its file for each record.
pub(crate) struct Program {
    pub(crate) group: &'static str,
    class: &'static str,
    pub(crate) argument: &'static str,
    directory: TempDir,
    process: Option<Background>,
}

impl Program {
    pub(crate) fn sink() -> Self {
        Self::new("connect-lake", SINK, "")
    }

    pub(crate) fn reader(group: &'static str) -> Self {
        Self::new(group, "plain.Reader", group)
    }

    pub(crate) fn share_reader() -> Self {
        Self::new("workers", "plain.ShareReader", "workers")
    }

    pub(crate) fn counter(protocol: &'static str) -> Self {
        Self::new("counter", "plain.Counter", protocol)
    }

    fn new(group: &'static str, class: &'static str, argument: &'static str) -> Self {
        Self { group, class, argument, directory: TempDir::new().unwrap(), process: None }
    }

    pub(crate) fn restart(&mut self, bootstrap: &str) {
        self.stop();
        let mut command =
            if self.class == SINK { connect_command(SINK) } else { plain_client_command(self.class) };
        command.arg(bootstrap).arg(self.directory.path().join("out")).arg(self.argument);
        self.process = Some(Background::start(command.stdin(Stdio::piped())));
    }

    pub(crate) fn stop(&mut self) {
        if let Some(process) = self.process.take() {
            process.wait().expect(0);
        }
    }

    /// Waits until the file has every number up to `last`, and returns how many lines it has besides.
    pub(crate) fn repeats_up_to(&self, last: u64) -> u64 {
        let read = || {
            let text = fs::read_to_string(self.directory.path().join("out")).unwrap_or_default();
            let numbers: Vec<u64> = text.lines().filter_map(|line| line.parse().ok()).collect();
            (1..=last)
                .find(|number| !numbers.contains(number))
                .map_or_else(|| Ok(numbers.len() as u64 - last), Err)
        };
        retry(PATIENCE, Duration::from_millis(250), read)
            .unwrap_or_else(|first| panic!("{} lacks number {first} of {last}", self.group))
    }
}
