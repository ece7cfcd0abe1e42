//! Numbered messages of many keys, and whoever handles them.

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

/// Sends until told to stop, each key's messages one after the other.
pub(crate) struct Flow {
    stop: Arc<AtomicBool>,
    sent: Arc<AtomicU64>,
    tasks: Vec<JoinHandle<u64>>,
}

impl Flow {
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

    /// Some more sends of everybody have ended.
    pub(crate) async fn goes_on(&self) {
        let before = self.sent.load(SeqCst);
        until("sends go on", || async { self.sent.load(SeqCst) > before + 20 * KEYS as u64 }).await;
    }

    /// How many messages of each key there are.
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

/// What the members of a group have handled, in the order of the calls.
#[derive(Clone, Default)]
pub(crate) struct Handled {
    /// By others, earlier.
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
                // An error would be the end of the test.
                let _ = calls.held.subscribe().wait_for(|held| !held).await;
                calls.note(&delivery);
            }
        };
        subscriber.workers(2).commit_interval(Duration::from_millis(50)).handle(handler).await.unwrap()
    }

    /// Has handlers wait from now on, or go on.
    pub(crate) fn hold(&self, held: bool) {
        self.held.send_replace(held);
    }

    pub(crate) fn note(&self, delivery: &Delivery) {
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

    /// What both have handled: first this one, then the other, which may still be at it.
    pub(crate) fn and(&self, later: &Self) -> Self {
        Self { before: self.calls(), ..later.clone() }
    }

    /// Waits until everything is handled, and judges it: each message once, and in the order of its key.
    pub(crate) async fn are_all(&self, sent: &[u64]) {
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

    /// The longest time without a call.
    pub(crate) fn longest_gap(&self) -> Duration {
        let calls = self.calls();
        calls.windows(2).map(|two| two[1].at - two[0].at).max().unwrap_or_default()
    }
}
