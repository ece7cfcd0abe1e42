//! The fixture for tests on the fake engine.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use futures_util::FutureExt;
use tokio::sync::{Notify, watch};
use zms_core::{
    metadata::{
        ChangeId, ClusterSpec, ConsumeFrom, GroupMeta,
        name::{ClusterName, GroupName, TopicName},
    },
    migration::{ActiveMigration, CutoverOffsets, GroupRecord, Record, Versioned},
    routing::route::{GroupRoute, Source},
};
use zms_sdk::{
    Delivery, Subscriber, Subscription,
    status::{Counts, PartitionView},
};

use crate::fake::{FakeCluster, FakeEngine};

/// Only a failing test reaches this timeout.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn route(cluster: &str) -> GroupRoute {
    GroupRoute {
        group: GroupName::new("billing").unwrap(),
        topic: TopicName::new("orders").unwrap(),
        cluster: Arc::new(ClusterSpec {
            name: ClusterName::new(cluster).unwrap(),
            bootstrap: format!("{cluster}:9092"),
            kafka_id: None,
            properties: BTreeMap::new(),
            secrets: zms_core::metadata::SecretsMark::default(),
            changed: ChangeId(1),
        }),
        consume_from: ConsumeFrom::Earliest,
        broadcast: false,
        suspended: false,
        consumer: BTreeMap::new(),
        moving: None,
        session: None,
        changed: ChangeId(1),
        source: Source::Registry,
    }
}

/// A fake engine, and the route of one group.
pub(crate) struct Fixture {
    pub(crate) engine: Arc<FakeEngine>,
    pub(crate) route: watch::Sender<Arc<GroupRoute>>,
}

impl Fixture {
    /// Creates the engine with one cluster, `a`.
    pub(crate) fn new(partitions: i32) -> (Self, Arc<FakeCluster>) {
        let engine = Arc::new(FakeEngine::default());
        let cluster = engine.cluster("a", partitions);
        (Self { engine, route: watch::Sender::new(Arc::new(route("a"))) }, cluster)
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut GroupRoute)) {
        self.route.send_modify(|route| change(Arc::make_mut(route)));
    }

    pub(crate) fn switch_to(&self, cluster: &str) {
        self.change(|present| present.cluster = route(cluster).cluster);
    }

    /// Publishes a migration from `a` to `b` in `phase`, with the group's current entry.
    pub(crate) fn set_migration(&self, phase: &str, marks: &CutoverOffsets) {
        let moving = self.moving(phase, marks);
        self.change(|route| route.moving = Some(Arc::new(moving)));
    }

    /// Like [`set_migration`](Self::set_migration), for a standalone consumer whose route already points to `b`.
    pub(crate) fn set_standalone_migration(&self, phase: &str, marks: &CutoverOffsets) {
        let moving = ActiveMigration { part: None, node: None, ..self.moving(phase, marks) };
        self.change(|present| {
            present.cluster = route("b").cluster;
            present.moving = Some(Arc::new(moving));
        });
    }

    fn moving(&self, phase: &str, marks: &CutoverOffsets) -> ActiveMigration {
        let record = format!(
            r#"{{"schema":1,"id":"{}","phase":"{phase}","mode":"ordered","round":1,"from":"a","to":"b","tail":"a"}}"#,
            marks.id
        );
        let part = format!(
            r#"{{"schema":1,"id":"{}","kind":"sdk","startAt":{:?},"fromAt":[],"state":"draining"}}"#,
            marks.id, marks.base_start
        );
        let cluster = self.route.borrow().cluster.name.clone();
        let node = format!(r#"{{"schema":1,"topic":"orders","cluster":"{cluster}"}}"#);
        ActiveMigration {
            record: Versioned::new(Record::parse("record", record.as_bytes()).unwrap().unwrap(), 1),
            marks: Some(marks.clone()),
            history: None,
            part: Some(Versioned::new(GroupRecord::parse("part", part.as_bytes()).unwrap().unwrap(), 1)),
            node: Some(Versioned::new(GroupMeta::parse("node", node.as_bytes()).unwrap().unwrap(), 1)),
            specs: vec![route("a").cluster, route("b").cluster],
        }
    }

    pub(crate) fn subscriber(&self) -> Subscriber {
        let engine = Arc::clone(&self.engine);
        Subscriber::new(GroupName::new("billing").unwrap(), engine, self.route.subscribe())
            .workers(2)
            .commit_interval(Duration::from_millis(20))
            .drain_limit(Duration::from_secs(30))
    }
}

/// A handler that records its calls, and blocks on the messages that the test holds.
#[derive(Debug, Default)]
pub(crate) struct ScriptedHandler {
    state: Mutex<Calls>,
    released: Notify,
}

#[derive(Debug, Default)]
struct Calls {
    held: BTreeSet<(i32, i64)>,
    started: Vec<(String, i32, i64)>,
    running: BTreeSet<(String, i32)>,
    overlaps: usize,
    running_keys: BTreeSet<(i32, Vec<u8>)>,
    key_overlaps: usize,
    keys: Vec<(Vec<u8>, i64)>,
}

impl ScriptedHandler {
    pub(crate) fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Makes calls for this message block until it is released.
    pub(crate) fn hold(&self, partition: i32, offset: i64) {
        self.state.lock().unwrap().held.insert((partition, offset));
    }

    pub(crate) fn release(&self, partition: i32, offset: i64) {
        self.state.lock().unwrap().held.remove(&(partition, offset));
        self.released.notify_waiters();
    }

    pub(crate) async fn call(&self, delivery: &Delivery) {
        let at = (delivery.partition(), delivery.offset());
        let cluster = delivery.cluster().to_string();
        let key = delivery.key().map(<[u8]>::to_vec);
        {
            let mut state = self.state.lock().unwrap();
            state.started.push((cluster.clone(), at.0, at.1));
            let alone = state.running.insert((cluster.clone(), at.0));
            state.overlaps += usize::from(!alone);
            if let Some(key) = &key {
                state.keys.push((key.clone(), at.1));
                let alone = state.running_keys.insert((at.0, key.clone()));
                state.key_overlaps += usize::from(!alone);
            }
        }
        loop {
            let released = self.released.notified();
            tokio::pin!(released);
            released.as_mut().enable();
            if !self.state.lock().unwrap().held.contains(&at) {
                break;
            }
            released.await;
        }
        let mut state = self.state.lock().unwrap();
        state.running.remove(&(cluster, at.0));
        if let Some(key) = key {
            state.running_keys.remove(&(at.0, key));
        }
    }

    pub(crate) fn subscribe(self: &Arc<Self>, subscriber: Subscriber) -> Subscription {
        let script = Arc::clone(self);
        let handler = move |delivery: Delivery| {
            let script = Arc::clone(&script);
            async move { script.call(&delivery).await }
        };
        now(subscriber.handle(handler)).unwrap()
    }

    /// Returns the offsets of the calls started for a partition, on any cluster.
    pub(crate) fn started(&self, partition: i32) -> Vec<i64> {
        self.state.lock().unwrap().started.iter().filter(|c| c.1 == partition).map(|c| c.2).collect()
    }

    /// Returns the cluster and offset of every call, in order.
    pub(crate) fn history(&self) -> Vec<(String, i64)> {
        self.state.lock().unwrap().started.iter().map(|c| (c.0.clone(), c.2)).collect()
    }

    pub(crate) fn calls(&self) -> usize {
        self.state.lock().unwrap().started.len()
    }

    /// Returns the number of calls that overlapped another of the same partition.
    pub(crate) fn overlaps(&self) -> usize {
        self.state.lock().unwrap().overlaps
    }

    /// Returns the offsets of the calls started for a key.
    pub(crate) fn started_for_key(&self, key: &str) -> Vec<i64> {
        let state = self.state.lock().unwrap();
        state.keys.iter().filter(|(of, _)| of == key.as_bytes()).map(|(_, offset)| *offset).collect()
    }

    /// Returns the number of calls that overlapped another of the same key.
    pub(crate) fn key_overlaps(&self) -> usize {
        self.state.lock().unwrap().key_overlaps
    }

    /// The blocking form of [`call`](Self::call).
    pub(crate) fn call_blocking(&self, delivery: &Delivery) {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(self.call(delivery));
    }
}

/// Waits until `condition` holds, and panics with `what` on timeout.
pub(crate) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "not within {TIMEOUT:?}: {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

pub(crate) fn counts(subscription: &Subscription) -> Counts {
    subscription.inspect().counts
}

pub(crate) fn partition(subscription: &Subscription, partition: i32) -> PartitionView {
    let found = subscription.inspect().partitions.into_iter().find(|view| view.partition == partition);
    found.unwrap_or_else(|| panic!("partition {partition} is not held"))
}

/// Starts a subscription. Its route is already known, so the future is ready at once.
pub(crate) fn now<T>(begin: impl Future<Output = T>) -> T {
    begin.now_or_never().expect("nothing to wait for")
}
