//! A handler that records its calls, for tests on the fake engine, on a sandbox and on servers.

mod numbers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::Notify;
use zms_sdk::{ClusterName, Delivery, Subscriber, Subscription, TopicName};

use crate::wait::{eventually, within};

pub use numbers::number_of;

/// A handler that records its calls, and blocks on the messages that the test holds. Clones share their
/// state, so one recorder can serve several members.
///
/// A call is recorded when it starts. The lists are in that order, except for [`finished`](Self::finished).
#[derive(Clone, Debug, Default)]
pub struct Recorder {
    state: Arc<Mutex<State>>,
    released: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    started: Vec<Delivery>,
    finished: Vec<Delivery>,
    /// The partition and offset of each held message.
    held: BTreeSet<(i32, i64)>,
    holds_all: bool,
    running_partitions: BTreeSet<(TopicName, ClusterName, i32)>,
    running_keys: BTreeSet<(TopicName, i32, Vec<u8>)>,
    overlaps: usize,
    key_overlaps: usize,
}

impl Recorder {
    /// Creates a recorder that holds no message.
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts a subscription with this handler, without waiting for its assignment.
    ///
    /// # Panics
    /// If the subscription is refused.
    pub async fn attach(&self, subscriber: Subscriber) -> Subscription {
        let recorder = self.clone();
        let handler = move |delivery: Delivery| {
            let recorder = recorder.clone();
            async move { recorder.call(&delivery).await }
        };
        subscriber.handle(handler).await.expect("the subscription starts")
    }

    /// Like [`attach`](Self::attach), but registers a blocking handler.
    ///
    /// # Panics
    /// If the subscription is refused.
    pub async fn attach_blocking(&self, subscriber: Subscriber) -> Subscription {
        let recorder = self.clone();
        let handler = move |delivery: Delivery| recorder.call_blocking(&delivery);
        subscriber.handle_blocking(handler).await.expect("the subscription starts")
    }

    /// Like [`attach`](Self::attach), and waits for the first assignment.
    ///
    /// # Panics
    /// If the subscription is refused, or is not ready in time.
    pub async fn join(&self, subscriber: Subscriber) -> Subscription {
        let subscription = self.attach(subscriber).await;
        within("the first assignment", subscription.ready()).await.expect("the group can be joined");
        subscription
    }

    /// Like [`attach`](Self::attach), for a subscriber that was created with its route and so starts at once.
    ///
    /// # Panics
    /// If the subscription is refused, or has to wait for its route.
    pub fn subscribe(&self, subscriber: Subscriber) -> Subscription {
        self.attach(subscriber).now_or_never().expect("the route is known")
    }

    /// Like [`subscribe`](Self::subscribe), with a blocking handler, whose calls the SDK cannot cancel.
    ///
    /// # Panics
    /// If the subscription is refused, or has to wait for its route.
    pub fn subscribe_blocking(&self, subscriber: Subscriber) -> Subscription {
        self.attach_blocking(subscriber).now_or_never().expect("the route is known")
    }

    /// Records a call, which returns as soon as its message is not held.
    pub async fn call(&self, delivery: &Delivery) {
        self.state.lock().start(delivery);
        loop {
            // The future is created before the check, so that it sees a release that follows the check.
            let released = self.released.notified();
            if !self.state.lock().holds(delivery) {
                break;
            }
            released.await;
        }
        self.state.lock().finish(delivery);
    }

    /// The blocking form of [`call`](Self::call).
    ///
    /// # Panics
    /// If the message is held and this is called from async code.
    pub fn call_blocking(&self, delivery: &Delivery) {
        let mut call = std::pin::pin!(self.call(delivery));
        if call.as_mut().now_or_never().is_none() {
            tokio::runtime::Builder::new_current_thread().build().expect("a runtime starts").block_on(call);
        }
    }

    /// Records a call that ends at once, even if its message is held.
    pub fn record(&self, delivery: &Delivery) {
        let mut state = self.state.lock();
        state.start(delivery);
        state.finish(delivery);
    }

    /// Makes calls for this message block until it is released.
    pub fn hold(&self, partition: i32, offset: i64) {
        self.state.lock().held.insert((partition, offset));
    }

    /// Makes every call block until [`release_all`](Self::release_all).
    pub fn hold_all(&self) {
        self.state.lock().holds_all = true;
    }

    /// Undoes [`hold`](Self::hold) for one message.
    pub fn release(&self, partition: i32, offset: i64) {
        self.state.lock().held.remove(&(partition, offset));
        self.released.notify_waiters();
    }

    /// Releases every message.
    pub fn release_all(&self) {
        let mut state = self.state.lock();
        state.held.clear();
        state.holds_all = false;
        self.released.notify_waiters();
    }

    /// Waits until at least `count` calls have started, and returns their messages.
    ///
    /// # Panics
    /// If that does not happen in time.
    pub async fn at_least(&self, count: usize) -> Vec<Delivery> {
        eventually(&format!("{count} messages are handled"), || self.count() >= count).await;
        self.deliveries()
    }

    /// Returns the number of calls.
    pub fn count(&self) -> usize {
        self.state.lock().started.len()
    }

    /// Returns the number of calls whose message matches.
    pub fn count_where(&self, matches: impl Fn(&Delivery) -> bool) -> usize {
        self.state.lock().started.iter().filter(|it| matches(it)).count()
    }

    /// Returns the number of different messages that were delivered.
    pub fn distinct(&self) -> usize {
        let state = self.state.lock();
        let places = state.started.iter().map(|it| (it.topic(), it.cluster(), it.partition(), it.offset()));
        places.collect::<BTreeSet<_>>().len()
    }

    /// Returns the message of every call.
    pub fn deliveries(&self) -> Vec<Delivery> {
        self.state.lock().started.clone()
    }

    /// Returns the messages of the calls that have returned, in the order in which they returned.
    pub fn finished(&self) -> Vec<Delivery> {
        self.state.lock().finished.clone()
    }

    /// Returns the offsets of the calls for a partition, on any cluster.
    pub fn started(&self, partition: i32) -> Vec<i64> {
        self.select(|it| (it.partition() == partition).then(|| it.offset()))
    }

    /// Returns the offsets of the calls for a key.
    pub fn started_for_key(&self, key: &str) -> Vec<i64> {
        self.select(|it| (it.key() == Some(key.as_bytes())).then(|| it.offset()))
    }

    /// Returns the cluster and offset of every call.
    pub fn history(&self) -> Vec<(String, i64)> {
        self.select(|it| Some((it.cluster().to_string(), it.offset())))
    }

    /// Returns the offsets of the calls by cluster and partition.
    pub fn offsets(&self) -> BTreeMap<(String, i32), Vec<i64>> {
        let mut offsets = BTreeMap::<_, Vec<i64>>::new();
        for it in &self.state.lock().started {
            offsets.entry((it.cluster().to_string(), it.partition())).or_default().push(it.offset());
        }
        offsets
    }

    /// Returns the number of calls that overlapped another of the same partition. A cancelled call counts as
    /// still running.
    pub fn overlaps(&self) -> usize {
        self.state.lock().overlaps
    }

    /// Returns the number of calls that overlapped another of the same key.
    pub fn key_overlaps(&self) -> usize {
        self.state.lock().key_overlaps
    }

    /// Returns how many clones of this recorder exist, including itself. A subscription from
    /// [`attach`](Self::attach) owns one, and so does each of its calls until the SDK drops it.
    pub fn clones(&self) -> usize {
        Arc::strong_count(&self.state)
    }

    fn select<T>(&self, select: impl Fn(&Delivery) -> Option<T>) -> Vec<T> {
        self.state.lock().started.iter().filter_map(select).collect()
    }
}

impl State {
    fn start(&mut self, delivery: &Delivery) {
        self.started.push(delivery.clone());
        self.overlaps += usize::from(!self.running_partitions.insert(partition_of(delivery)));
        if let Some(key) = key_of(delivery) {
            self.key_overlaps += usize::from(!self.running_keys.insert(key));
        }
    }

    fn holds(&self, delivery: &Delivery) -> bool {
        self.holds_all || self.held.contains(&(delivery.partition(), delivery.offset()))
    }

    fn finish(&mut self, delivery: &Delivery) {
        self.finished.push(delivery.clone());
        self.running_partitions.remove(&partition_of(delivery));
        if let Some(key) = key_of(delivery) {
            self.running_keys.remove(&key);
        }
    }
}

fn partition_of(delivery: &Delivery) -> (TopicName, ClusterName, i32) {
    (delivery.topic().clone(), delivery.cluster().clone(), delivery.partition())
}

fn key_of(delivery: &Delivery) -> Option<(TopicName, i32, Vec<u8>)> {
    Some((delivery.topic().clone(), delivery.partition(), delivery.key()?.to_vec()))
}
