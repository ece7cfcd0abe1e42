//! A task that sends numbered messages until it is stopped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;
use zms_core::verify::{Position, Stream, stamp};
use zms_sdk::{Message, Producer, Receipt, SendError};

use crate::guarantees::{Guarantees, Record};
use crate::wait::eventually;

const KEYS: u64 = 16;
const TICK: Duration = Duration::from_millis(20);
const SENDS_PER_TICK: u64 = 2;
/// The backlog above which the producer slows down, so that a busy machine does not build one that outlasts the test.
const MAX_BACKLOG: u64 = 1_000;
const SLOW_TICK: Duration = Duration::from_millis(200);

/// The results of a producer's sends.
#[derive(Clone, Debug, Default)]
pub struct SendStats {
    /// Messages handed to the SDK.
    pub started: u64,
    /// Acknowledged messages by cluster.
    pub by_cluster: BTreeMap<String, u64>,
    /// The error of each failed send.
    pub failed: Vec<String>,
    /// The number of failed sends whose outcome is unknown.
    pub unknown: u64,
    /// The longest time from the call to the acknowledgement.
    pub longest: Duration,
    /// The longest time from the call to an error.
    pub longest_failure: Duration,
}

impl SendStats {
    /// Returns the number of acknowledged messages.
    pub fn acknowledged(&self) -> u64 {
        self.by_cluster.values().sum()
    }

    fn completed(&self) -> u64 {
        self.acknowledged() + self.failed.len() as u64
    }
}

/// A task that sends about 100 messages a second, numbered within each of 16 keys, or 10 a second while the group lags.
/// It does not wait for a result before the next send.
#[derive(Debug)]
pub struct LoadProducer {
    name: String,
    stats: Arc<Mutex<SendStats>>,
    stop: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl LoadProducer {
    pub(super) fn start(name: &str, producer: Producer, guarantees: &Guarantees) -> Self {
        let (stats, stop) = (Arc::new(Mutex::new(SendStats::default())), Arc::new(AtomicBool::new(false)));
        let work = SendLoop {
            name: name.to_owned(),
            producer,
            guarantees: guarantees.clone(),
            stats: Arc::clone(&stats),
            stop: Arc::clone(&stop),
        };
        Self { name: name.to_owned(), stats, stop, task: tokio::spawn(work.run()) }
    }

    /// Returns the results so far.
    pub fn sent(&self) -> SendStats {
        self.stats.lock().clone()
    }

    /// Stops sending and waits for the result of every send.
    ///
    /// # Panics
    /// If a result does not arrive in time.
    pub async fn finish(self) -> SendStats {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("sending does not panic");
        let stats = &self.stats;
        eventually(&format!("each message of {} has its result", self.name), || {
            let sent = stats.lock();
            sent.completed() == sent.started
        })
        .await;
        stats.lock().clone()
    }
}

struct SendLoop {
    name: String,
    producer: Producer,
    guarantees: Guarantees,
    stats: Arc<Mutex<SendStats>>,
    stop: Arc<AtomicBool>,
}

impl SendLoop {
    async fn run(self) {
        let mut ticks = tokio::time::interval(TICK);
        // Missed ticks are not made up.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for index in 0_u64.. {
            if index % SENDS_PER_TICK == 0 {
                ticks.tick().await;
                if self.guarantees.outstanding() > MAX_BACKLOG {
                    tokio::time::sleep(SLOW_TICK).await;
                }
            }
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            self.send(index % KEYS, index / KEYS).await;
        }
    }

    async fn send(&self, key: u64, number: u64) {
        let stream = Stream { producer: self.name.clone(), key: format!("key-{key}") };
        let message = Message::new(stamp(&self.name, number)).key(stream.key.clone());
        let (guarantees, stats, sent_at) = (self.guarantees.clone(), Arc::clone(&self.stats), Instant::now());
        self.stats.lock().started += 1;
        let callback = move |result| record_result(result, stream, number, sent_at, &guarantees, &stats);
        self.producer.send_with(message, callback).await;
    }
}

fn record_result(
    result: Result<Receipt, SendError>,
    stream: Stream,
    number: u64,
    sent_at: Instant,
    guarantees: &Guarantees,
    stats: &Mutex<SendStats>,
) {
    match result {
        Ok(receipt) => {
            let cluster = receipt.cluster.to_string();
            // The broker returns no offset for a duplicate.
            let offset = receipt.offset.unwrap_or(-1);
            let at = Position { cluster: cluster.clone(), partition: receipt.partition, offset };
            // Update the checkers before the statistics: a test waits on the statistics and then reads the checkers.
            guarantees.acknowledged(&Record { stream, number, at });
            let mut sent = stats.lock();
            *sent.by_cluster.entry(cluster).or_default() += 1;
            sent.longest = sent.longest.max(sent_at.elapsed());
        }
        Err(error) => {
            let mut sent = stats.lock();
            sent.longest_failure = sent.longest_failure.max(sent_at.elapsed());
            sent.unknown += u64::from(matches!(error, SendError::Unknown { .. }));
            sent.failed.push(error.to_string());
        }
    }
}
