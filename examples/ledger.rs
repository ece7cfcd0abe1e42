//! Counts sent and handled messages, so that an example can report loss, duplicates and reordering.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::Notify,
    time::{Instant, MissedTickBehavior, interval},
};
use zms_sdk::{
    Delivery, Message, Producer, Receipt, SendError,
    testing::verify::{Checker, Position, Stream, read_stamp, stamp},
};

/// The number of distinct message keys.
const KEYS: u64 = 64;

/// Sends messages at a fixed rate, numbered consecutively per key. Returns the number sent once
/// [`Ledger::stop_sending`] is called.
pub async fn send_steadily(producer: Producer, ledger: Arc<Ledger>, per_second: u64) -> u64 {
    let (started, mut sent) = (Instant::now(), 0);
    let mut ticks = interval(Duration::from_millis(10));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    while !ledger.is_stopped.load(Ordering::Relaxed) {
        ticks.tick().await;
        let elapsed = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        while sent < elapsed * per_second / 1000 {
            let (key, number) = (format!("customer-{}", sent % KEYS), sent / KEYS);
            let message = Message::new(stamp(&ledger.run, number)).key(key.clone());
            let (ledger, sent_at) = (Arc::clone(&ledger), Instant::now());
            producer
                .send_with(message, move |result| ledger.acknowledged(&key, number, sent_at, result))
                .await;
            sent += 1;
        }
    }
    sent
}

/// The counts of one run, shared by the producer and all members.
pub struct Ledger {
    /// The producer name in each payload, which distinguishes this run's messages from others in the topic.
    run: String,
    is_stopped: AtomicBool,
    counts: Mutex<Counts>,
    changed: Notify,
}

#[derive(Default)]
struct Counts {
    checker: Checker,
    acknowledged: BTreeMap<String, u64>,
    handled: BTreeMap<String, u64>,
    by_member: BTreeMap<usize, u64>,
    failed: u64,
    first_failure: Option<String>,
    foreign: u64,
    slowest_send: Duration,
    last_handled: Option<Instant>,
    longest_gap: Duration,
}

impl Default for Ledger {
    fn default() -> Self {
        let run = format!("run-{}", std::process::id());
        Self { run, is_stopped: AtomicBool::new(false), counts: Mutex::default(), changed: Notify::new() }
    }
}

impl Ledger {
    /// Records the result of a send.
    fn acknowledged(&self, key: &str, number: u64, sent_at: Instant, result: Result<Receipt, SendError>) {
        let mut counts = self.counts();
        match result {
            Ok(receipt) => {
                counts.checker.acknowledged(&stream(&self.run, key), number);
                *counts.acknowledged.entry(receipt.cluster.to_string()).or_default() += 1;
                counts.slowest_send = counts.slowest_send.max(sent_at.elapsed());
            }
            Err(error) => {
                counts.failed += 1;
                counts.first_failure.get_or_insert_with(|| error.to_string());
            }
        }
    }

    /// Makes [`send_steadily`] return.
    pub fn stop_sending(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Records that a member handled a message.
    pub fn handled(&self, member: usize, delivery: &Delivery) {
        let key = String::from_utf8_lossy(delivery.key().unwrap_or_default());
        let mut counts = self.counts();
        let own = delivery.payload().and_then(read_stamp).filter(|(run, _)| *run == self.run);
        let Some((producer, number)) = own else {
            counts.foreign += 1;
            return;
        };
        let at = Position {
            cluster: delivery.cluster().to_string(),
            partition: delivery.partition(),
            offset: delivery.offset(),
        };
        counts.checker.handled(&stream(producer, &key), number, &at);
        *counts.handled.entry(at.cluster).or_default() += 1;
        *counts.by_member.entry(member).or_default() += 1;
        let now = Instant::now();
        if let Some(last) = counts.last_handled.replace(now) {
            counts.longest_gap = counts.longest_gap.max(now - last);
        }
        drop(counts);
        self.changed.notify_one();
    }

    /// Waits until `sent` sends have completed and every acknowledged message is handled.
    pub async fn until_all_handled(&self, sent: u64) {
        while !self.is_all_handled(sent) {
            // The timeout covers a change between the check and the wait.
            let _ = tokio::time::timeout(Duration::from_millis(100), self.changed.notified()).await;
        }
    }

    fn is_all_handled(&self, sent: u64) -> bool {
        let counts = self.counts();
        let completed = counts.acknowledged.values().sum::<u64>() + counts.failed;
        completed == sent && counts.checker.outstanding() == 0
    }

    /// Returns the current counts as one line.
    pub fn progress(&self) -> String {
        let counts = self.counts();
        format!("sent {}   handled {}", by_cluster(&counts.acknowledged), by_cluster(&counts.handled))
    }

    /// Returns `true` if no send failed and no message was lost, duplicated or reordered.
    pub fn is_clean(&self) -> bool {
        let counts = self.counts();
        counts.failed == 0 && counts.checker.report().is_clean()
    }

    /// Prints the final counts.
    pub fn print_summary(&self) {
        let counts = self.counts();
        let report = counts.checker.report();
        for (member, count) in &counts.by_member {
            println!("member {member} handled {count}");
        }
        println!(
            "slowest send {:.0?}, longest pause of the group {:.0?}",
            counts.slowest_send, counts.longest_gap
        );
        if counts.foreign > 0 {
            println!("messages from other producers: {}", counts.foreign);
        }
        if let Some(failure) = &counts.first_failure {
            println!("first failed send: {failure}");
        }
        for anomalies in [&report.lost, &report.redelivered, &report.copied, &report.reordered] {
            anomalies.examples.iter().for_each(|example| println!("example: {example}"));
        }
        println!("\nsent          {}", by_cluster(&counts.acknowledged));
        println!("handled       {}", by_cluster(&counts.handled));
        println!("failed sends  {}", counts.failed);
        println!("lost          {}", report.lost.count);
        println!("duplicates    {}", report.redelivered.count + report.copied.count);
        println!("out of order  {}", report.reordered.count);
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn stream(producer: &str, key: &str) -> Stream {
    Stream { producer: producer.to_owned(), key: key.to_owned() }
}

fn by_cluster(counts: &BTreeMap<String, u64>) -> String {
    let total: u64 = counts.values().sum();
    let parts: Vec<String> = counts.iter().map(|(cluster, count)| format!("{cluster}: {count}")).collect();
    format!("{total} ({})", parts.join(", "))
}
