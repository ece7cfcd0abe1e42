//! The code that runs inside a child process.

use std::error::Error;
use std::io::Read as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use zms_core::verify::{Position, Stream, stamp};
use zms_sdk::consumer::Ordering;
use zms_sdk::producer::{ProducerOptions, SendOutcome};
use zms_sdk::registry::ZooKeeperOptions;
use zms_sdk::{Delivery, Message, Outcome, Producer, Receipt, SendError, Subscriber, Subscription, Zms};

use super::coordinator::MigrationTask;
use super::journal::{Entry, Journal, Span, now};
use super::process::{READY, print_line};
use super::service::Service;
use crate::deployment::CLOSE_TIMEOUT;
use crate::guarantees::Record;

pub(super) const KEYS: u64 = 64;
pub(super) const TICK: Duration = Duration::from_millis(10);

/// Returns the number of messages that a producer has sent after `ticks`.
pub(super) fn sends_due(rate: u64, ticks: u32) -> u64 {
    (rate * u64::from(ticks)).div_ceil(100)
}

/// The specification of one child process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProcessSpec {
    /// The registry's connect string.
    pub connect: String,
    /// The process's name in the registry and in messages.
    pub name: String,
    /// The topic. Empty for a [`Service`], which names its own.
    pub topic: String,
    /// The path of its journal. For a [`Service`], a directory with one journal per topic or group.
    pub journal: PathBuf,
    /// Its role.
    pub role: Role,
}

/// The work of a child process, until its standard input closes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Role {
    /// Sends numbered messages over 64 keys.
    Produce {
        /// Messages per second.
        rate: u64,
    },
    /// Stands for several producers with default settings, each with its own session and connections.
    ProduceMany {
        /// The number of producers.
        instances: u64,
        /// Messages per second of each, over two keys.
        rate: u64,
    },
    /// Consumes as a group member with four workers.
    Consume {
        /// The group.
        group: String,
        /// The handler time per message.
        handler_time: Duration,
    },
    /// Consumes with 16 workers in key order. Every 40th message takes seconds, so that later messages with
    /// other keys complete before it.
    ConsumeUnevenly {
        /// The group.
        group: String,
    },
    /// Produces to several topics, or consumes in several groups.
    Service(Service),
    /// Coordinates a migration, and exits when it ends.
    Coordinate(MigrationTask),
    /// Like [`Produce`](Self::Produce), with a plain rdkafka producer that reopens when the topic's entry changes.
    PlainProduce {
        /// Messages per second.
        rate: u64,
    },
    /// Consumes with a plain rdkafka consumer that reopens when the group's entry changes.
    PlainConsume {
        /// The group.
        group: String,
    },
}

impl Role {
    /// Returns the group of a consumer.
    pub(super) fn group(&self) -> Option<&str> {
        match self {
            Self::Consume { group, .. } | Self::ConsumeUnevenly { group } | Self::PlainConsume { group } => {
                Some(group)
            }
            Self::Produce { .. }
            | Self::ProduceMany { .. }
            | Self::PlainProduce { .. }
            | Self::Coordinate(_)
            | Self::Service(_) => None,
        }
    }
}

impl ProcessSpec {
    /// Runs the role. Returns once standard input has closed and outstanding work has completed.
    ///
    /// # Errors
    /// Returns any SDK or I/O error.
    pub async fn run(self) -> Result<(), Box<dyn Error>> {
        // The log goes to standard error, filtered by `RUST_LOG`.
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
        let stop = end_of_input();
        if let Role::Coordinate(task) = &self.role {
            return task.run(&self.connect, &self.name, &self.topic, stop).await;
        }
        if let Role::Service(service) = &self.role {
            return service.run(&self, stop).await;
        }
        if let Role::PlainProduce { .. } | Role::PlainConsume { .. } = self.role {
            return super::plain::run(self, stop).await;
        }
        let journal = Arc::new(Journal::open(&self.journal)?);
        if let Role::ProduceMany { instances, rate } = self.role {
            return self.produce_many(instances, rate, &journal, stop).await;
        }
        let zms = self.connect().await?;
        match self.role {
            Role::Coordinate(_)
            | Role::Service(_)
            | Role::ProduceMany { .. }
            | Role::PlainProduce { .. }
            | Role::PlainConsume { .. } => {}
            Role::Produce { rate } => {
                let producer = zms.producer(&self.topic).await?;
                print_line(READY);
                SendLoop::new(&self.name, producer, journal).run(rate, KEYS, 1, stop).await;
            }
            Role::Consume { group, handler_time } => {
                let _member = join(zms.subscribe(&group).workers(4), move |_| handler_time, journal).await?;
                print_line(READY);
                let _ = stop.await;
            }
            Role::ConsumeUnevenly { group } => {
                let subscriber = zms.subscribe(&group).workers(16).ordering(Ordering::Key);
                let _member = join(subscriber, uneven_handler_time, journal).await?;
                print_line(READY);
                let _ = stop.await;
            }
        }
        zms.close(CLOSE_TIMEOUT).await?;
        Ok(())
    }

    async fn produce_many(
        &self,
        instances: u64,
        rate: u64,
        journal: &Arc<Journal>,
        stop: oneshot::Receiver<()>,
    ) -> Result<(), Box<dyn Error>> {
        let stride = u32::try_from(100 / rate)?.max(1);
        let mut running = Vec::new();
        let mut producers = JoinSet::new();
        for number in 0..instances {
            let name = format!("{}-{number}", self.name);
            let zms =
                Zms::builder().zookeeper(&self.connect).instance(&name).without_snapshot().connect().await?;
            let sends = SendLoop::new(&name, zms.producer(&self.topic).await?, Arc::clone(journal));
            let (runs, stopped) = oneshot::channel();
            running.push(runs);
            producers.spawn(async move {
                sends.run(rate, 2, stride, stopped).await;
                zms.close(CLOSE_TIMEOUT).await
            });
        }
        print_line(READY);
        let _ = stop.await;
        drop(running);
        for closed in producers.join_all().await {
            closed?;
        }
        Ok(())
    }

    async fn connect(&self) -> Result<Zms, zms_sdk::ConnectError> {
        // A busy broker must not count as dead.
        let producer = ProducerOptions::new().switch_stall(Duration::from_secs(30));
        let registry = ZooKeeperOptions::new(&self.connect);
        let builder = Zms::builder().zookeeper_with(registry).instance(&self.name).producer(producer);
        builder.without_snapshot().connect().await
    }
}

pub(super) struct SendLoop {
    name: String,
    producer: Producer,
    journal: Arc<Journal>,
    /// The number of sends without a result.
    in_flight: Arc<AtomicU64>,
}

impl SendLoop {
    pub(super) fn new(name: &str, producer: Producer, journal: Arc<Journal>) -> Self {
        Self { name: name.to_owned(), producer, journal, in_flight: Arc::default() }
    }

    /// Sends every `stride` ticks without waiting for results, and returns once every send has one.
    pub(super) async fn run(self, rate: u64, keys: u64, stride: u32, mut stop: oneshot::Receiver<()>) {
        let mut ticks = tokio::time::interval(TICK * stride);
        let mut tick = 0;
        while stop.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Empty) {
            ticks.tick().await;
            tick += stride;
            for index in sends_due(rate, tick - stride)..sends_due(rate, tick) {
                self.send(index % keys, index / keys).await;
            }
        }
        // `end_of_input` limits this wait.
        while self.in_flight.load(Relaxed) > 0 {
            tokio::time::sleep(TICK).await;
        }
    }

    async fn send(&self, key: u64, number: u64) {
        let stream = Stream { producer: self.name.clone(), key: format!("key-{key}") };
        let message = Message::new(stamp(&self.name, number)).key(stream.key.clone());
        let (journal, in_flight, called) = (Arc::clone(&self.journal), Arc::clone(&self.in_flight), now());
        in_flight.fetch_add(1, Relaxed);
        let note = move |result| {
            journal.append(&entry(result, called, stream, number));
            in_flight.fetch_sub(1, Relaxed);
        };
        self.producer.send_with(message, note).await;
    }
}

fn entry(result: Result<Receipt, SendError>, called: Duration, stream: Stream, number: u64) -> Entry {
    let span = Span::since(called);
    match result {
        Ok(receipt) => {
            // The broker returns no offset for a duplicate.
            let offset = receipt.offset.unwrap_or(-1);
            let stored =
                Position { cluster: receipt.cluster.to_string(), partition: receipt.partition, offset };
            Entry::Acknowledged { span, record: Record { stream, number, at: stored } }
        }
        Err(error) => {
            let outcome = match error.outcome() {
                SendOutcome::NotSent => "not-sent",
                SendOutcome::Unknown => "unknown",
            };
            Entry::Failed { span, outcome: outcome.to_owned(), number, stream, error: error.to_string() }
        }
    }
}

/// Joins a group with a short session, and waits for an assignment. `handler_time` receives each offset.
pub(super) async fn join(
    subscriber: Subscriber,
    handler_time: impl Fn(i64) -> Duration + Send + Sync + 'static,
    journal: Arc<Journal>,
) -> Result<Subscription, Box<dyn Error>> {
    let handler = move |delivery: Delivery| {
        let handler_time = handler_time(delivery.offset());
        handle(delivery, handler_time, Arc::clone(&journal))
    };
    let subscription = subscriber.property("session.timeout.ms", "10000").handle(handler).await?;
    subscription.ready().await?;
    Ok(subscription)
}

fn uneven_handler_time(offset: i64) -> Duration {
    if offset % 40 == 7 { Duration::from_secs(3) } else { Duration::from_millis(5) }
}

pub(super) async fn handle(delivery: Delivery, handler_time: Duration, journal: Arc<Journal>) -> Outcome {
    let began = now();
    let at = Position {
        cluster: delivery.cluster().to_string(),
        partition: delivery.partition(),
        offset: delivery.offset(),
    };
    let record = Record::read(delivery.payload().unwrap_or_default(), delivery.key(), at);
    if !handler_time.is_zero() {
        tokio::time::sleep(handler_time).await;
    }
    let record = record.expect("only numbered messages are sent");
    journal.append(&Entry::Handled { span: Span::since(began), record });
    Outcome::Done
}

/// Returns a receiver that fires when standard input closes: the parent has stopped this process, or has died.
fn end_of_input() -> oneshot::Receiver<()> {
    let (ended, stop) = oneshot::channel();
    std::thread::spawn(move || {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        let _ = ended.send(());
        // The servers may have died with the parent, and then a close would hang.
        std::thread::sleep(2 * CLOSE_TIMEOUT);
        std::process::exit(1);
    });
    stop
}
