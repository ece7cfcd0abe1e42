//! Numbered messages over many keys, and a handler that records them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use tokio::{sync::watch, task::JoinHandle};
use zms_sdk::{Delivery, Message, Subscriber, Subscription, Zms};

use super::fixture::until;

const KEYS: usize = 16;

/// Sends until it is stopped, one message at a time per key.
pub(crate) struct Traffic {
    stop: Arc<AtomicBool>,
    sent: Arc<AtomicU64>,
    tasks: Vec<JoinHandle<u64>>,
}

impl Traffic {
    pub(crate) fn start(zms: &Zms) -> Self {
        let (stop, sent) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let tasks = (0..KEYS).map(|key| {
            let (zms, stop, sent) = (zms.clone(), stop.clone(), sent.clone());
            tokio::spawn(async move {
                let mut number = 0;
                while !stop.load(SeqCst) {
                    let message = Message::new(number.to_string()).key(key.to_string());
                    zms.send("orders", message).await.unwrap();
                    number += 1;
                    sent.fetch_add(1, SeqCst);
                    tokio::time::sleep(Duration::from_millis(2)).await;
                }
                number
            })
        });
        let tasks = tasks.collect();
        Self { stop, sent, tasks }
    }

    /// Waits until more sends have completed.
    pub(crate) async fn until_progress(&self) {
        let before = self.sent.load(SeqCst);
        until("sends continue", || async { self.sent.load(SeqCst) > before + 20 * KEYS as u64 }).await;
    }

    /// Stops sending, and returns the number of messages of each key.
    pub(crate) async fn end(self) -> Vec<u64> {
        self.stop.store(true, SeqCst);
        let mut counts = Vec::new();
        for task in self.tasks {
            counts.push(task.await.unwrap());
        }
        counts
    }
}

/// One call of a handler.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) cluster: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) key: String,
    pub(crate) number: u64,
    pub(crate) at: Instant,
}

/// The handler calls of a group's members, in order.
#[derive(Clone, Default)]
pub(crate) struct Handled {
    /// Calls of an earlier consumer.
    before: Vec<Call>,
    calls: Arc<Mutex<Vec<Call>>>,
    held: Arc<watch::Sender<bool>>,
}

impl Handled {
    pub(crate) async fn subscribe(&self, zms: &Zms, group: &str) -> Subscription {
        self.handle(zms.subscribe(group)).await
    }

    pub(crate) async fn handle(&self, subscriber: Subscriber) -> Subscription {
        let calls = self.clone();
        let handler = move |delivery: Delivery| {
            let calls = calls.clone();
            async move {
                // This fails only when the test is over.
                let _ = calls.held.subscribe().wait_for(|held| !held).await;
                calls.record(&delivery);
            }
        };
        subscriber.workers(2).commit_interval(Duration::from_millis(50)).handle(handler).await.unwrap()
    }

    /// Blocks or releases the handlers.
    pub(crate) fn hold(&self, held: bool) {
        self.held.send_replace(held);
    }

    pub(crate) fn record(&self, delivery: &Delivery) {
        let text = |bytes: Option<&[u8]>| String::from_utf8(bytes.unwrap_or_default().to_vec()).unwrap();
        self.calls.lock().unwrap().push(Call {
            cluster: delivery.cluster().to_string(),
            partition: delivery.partition(),
            offset: delivery.offset(),
            key: text(delivery.key()),
            number: text(delivery.payload()).parse().unwrap(),
            at: Instant::now(),
        });
    }

    pub(crate) fn calls(&self) -> Vec<Call> {
        [&self.before[..], &self.calls.lock().unwrap()[..]].concat()
    }

    /// Returns this consumer's calls followed by those of `later`, which may still be running.
    pub(crate) fn and(&self, later: &Self) -> Self {
        Self { before: self.calls(), ..later.clone() }
    }

    /// Waits until everything is handled, and asserts that each message was handled once and in key order.
    pub(crate) async fn assert_all_once(&self, sent: &[u64]) {
        let all: u64 = sent.iter().sum();
        let all = usize::try_from(all).unwrap();
        until("everything is handled", || async {
            self.before.len() + self.calls.lock().unwrap().len() >= all
        })
        .await;
        let calls = self.calls();
        let mut places = BTreeSet::new();
        let again: Vec<_> = calls
            .iter()
            .filter(|call| !places.insert((call.cluster.clone(), call.partition, call.offset)))
            .collect();
        assert!(again.is_empty(), "{} messages were handled again: {again:?}", again.len());
        let mut numbers: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for call in calls {
            numbers.entry(call.key).or_default().push(call.number);
        }
        for (key, count) in sent.iter().enumerate() {
            let handled = numbers.remove(&key.to_string()).unwrap_or_default();
            assert_eq!(handled, (0..*count).collect::<Vec<_>>(), "key {key}");
        }
    }

    /// Returns the longest interval between two calls.
    pub(crate) fn longest_gap(&self) -> Duration {
        let calls = self.calls();
        calls.windows(2).map(|two| two[1].at - two[0].at).max().unwrap_or_default()
    }
}
