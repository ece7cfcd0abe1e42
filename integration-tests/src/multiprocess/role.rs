//! What the processes of a fleet do.

use std::error::Error;
use std::io::{Read as _, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use zms_core::verify::{Position, Stream, stamp};
use zms_sdk::producer::{ProducerOptions, SendOutcome};
use zms_sdk::registry::ZooKeeperOptions;
use zms_sdk::{Delivery, Message, Outcome, Producer, Receipt, SendError, Zms};

pub use super::coordinator::Errand;
use super::journal::{Entry, Journal, Span, now};
use crate::deployment::CLOSE_TIMEOUT;
use crate::guarantees::Record;
use crate::wait::eventually;

/// The line that a process prints when it is at work.
pub(super) const READY: &str = "ready";

const KEYS: u64 = 64;
const TICK: Duration = Duration::from_millis(10);

/// An order for one process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Order {
    /// The registry's connect string.
    pub connect: String,
    /// The process's name in the registry and in messages.
    pub name: String,
    /// The topic that it is about.
    pub topic: String,
    /// Where it writes down what happens.
    pub journal: PathBuf,
    /// What it does.
    pub part: Part,
}

/// What a process does until its standard input ends.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Part {
    /// Sends numbered messages, with 64 keys.
    Send {
        /// Messages in a second; by the hundred.
        rate: u64,
    },
    /// Is a member of a group, with four workers.
    Handle {
        /// The group.
        group: String,
        /// How long a message takes.
        pace: Duration,
    },
    /// Runs a move of the topic, and ends with it.
    Move(Errand),
}

impl Order {
    /// Does it. Returns when standard input ends, and everything begun has ended.
    ///
    /// # Errors
    /// What the SDK or the system refused.
    pub async fn carry_out(self) -> Result<(), Box<dyn Error>> {
        // To standard error, by `RUST_LOG`.
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
        let end = end_of_input();
        if let Part::Move(errand) = &self.part {
            return errand.run(&self, end).await;
        }
        let journal = Arc::new(Journal::open(&self.journal)?);
        let zms = self.connect().await?;
        match self.part {
            Part::Move(_) => {}
            Part::Send { rate } => {
                let producer = zms.producer(&self.topic).await?;
                Sending { name: self.name, producer, journal, open: Arc::default() }.run(rate, end).await;
            }
            Part::Handle { group, pace } => {
                let handler = move |delivery| handle(delivery, pace, Arc::clone(&journal));
                let members = zms.subscribe(&group).workers(4).property("session.timeout.ms", "10000");
                let subscription = members.handle(handler).await?;
                subscription.ready().await?;
                tell(READY);
                let _ = end.await;
            }
        }
        zms.close(CLOSE_TIMEOUT).await?;
        Ok(())
    }

    async fn connect(&self) -> Result<Zms, zms_sdk::ConnectError> {
        // A busy broker must not be taken for a dead one.
        let producer = ProducerOptions::new().switch_stall(Duration::from_secs(30));
        let registry = ZooKeeperOptions::new(&self.connect);
        let builder = Zms::builder().zookeeper_with(registry).instance(&self.name).producer(producer);
        builder.without_snapshot().connect().await
    }
}

struct Sending {
    name: String,
    producer: Producer,
    journal: Arc<Journal>,
    /// Messages that have no result yet.
    open: Arc<AtomicU64>,
}

impl Sending {
    /// Waits for no result before the next send.
    async fn run(self, rate: u64, mut end: oneshot::Receiver<()>) {
        let mut pace = tokio::time::interval(TICK);
        let each_tick = rate.div_ceil(100);
        let mut next = 0_u64..;
        tell(READY);
        while end.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Empty) {
            pace.tick().await;
            for index in next.by_ref().take(usize::try_from(each_tick).unwrap_or(usize::MAX)) {
                self.send(index % KEYS, index / KEYS).await;
            }
        }
        eventually("each message has its result", || self.open.load(Relaxed) == 0).await;
    }

    async fn send(&self, key: u64, number: u64) {
        let stream = Stream { producer: self.name.clone(), key: format!("key-{key}") };
        let message = Message::new(stamp(&self.name, number)).key(stream.key.clone());
        let (journal, open, called) = (Arc::clone(&self.journal), Arc::clone(&self.open), now());
        open.fetch_add(1, Relaxed);
        let note = move |result| {
            journal.note(&entry(result, called, (stream, number)));
            open.fetch_sub(1, Relaxed);
        };
        self.producer.send_with(message, note).await;
    }
}

fn entry(result: Result<Receipt, SendError>, called: Duration, (stream, number): (Stream, u64)) -> Entry {
    let span = Span::since(called);
    match result {
        Ok(receipt) => {
            // -1: the broker did not tell, as it had the message already.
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
            Entry::Failed { span, outcome: outcome.to_owned(), why: error.to_string() }
        }
    }
}

async fn handle(delivery: Delivery, pace: Duration, journal: Arc<Journal>) -> Outcome {
    let began = now();
    let at = Position {
        cluster: delivery.cluster().to_string(),
        partition: delivery.partition(),
        offset: delivery.offset(),
    };
    let record = Record::read(delivery.payload().unwrap_or_default(), delivery.key(), at);
    if !pace.is_zero() {
        tokio::time::sleep(pace).await;
    }
    let record = record.expect("only numbered messages are sent");
    journal.note(&Entry::Handled { span: Span::since(began), record });
    Outcome::Done
}

/// Ends when standard input does: when whoever started this process wants it to end, or has ended.
fn end_of_input() -> oneshot::Receiver<()> {
    let (ended, end) = oneshot::channel();
    std::thread::spawn(move || {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        let _ = ended.send(());
        // Whoever started this process may have taken the servers along.
        std::thread::sleep(2 * CLOSE_TIMEOUT);
        std::process::exit(1);
    });
    end
}

/// One write for each line, so that a kill cuts off one line at most.
pub(super) fn tell(line: &str) {
    let _ = std::io::stdout().write_all(format!("{line}\n").as_bytes());
}
