//! The adapter against the in-process mock cluster.

mod admin_requests;
mod block;
mod commits;
mod coordinator_lookup;
mod delivery;
mod fenced_brokers;
mod groups;
mod identity;
mod linger;
mod metadata_errors;
mod migration;
mod outage;
mod prefetch;
mod rotation;
mod round_trip;
mod seeks;
mod send_results;
mod settings;
mod undecodable;
mod unknown_codes;
mod wakeups;
mod widening;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use crossbeam_channel::{Receiver, Sender, bounded};
use parking_lot::Mutex;
use zms_core::metadata::{
    ChangeId, ClusterSpec,
    name::{ClusterName, GroupName, TopicName},
};

use self::block::{TestBlock, produce};
use super::KafkaEngine;
use crate::{
    engine::{
        AssignmentListener, ClusterAdmin, CommittedOffset, ConsumerClient, ConsumerControl, ConsumerSpec,
        Engine, EngineError, FailureKind, Membership, OpenError, Outcome, OwnRecord, ProducerClient,
        ProducerSpec, Records, Start,
    },
    message::Message,
    testing::{Api, BrokerError, FAST_GROUP_PROPERTIES, MockCluster},
};

/// Far longer than any step takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

fn cluster_with(topic: &str, partitions: i32) -> MockCluster {
    let cluster = MockCluster::start(1).unwrap();
    cluster.create_topic(topic, partitions).unwrap();
    cluster
}

/// Starts a cluster with `count` records in each partition of `orders`.
fn filled(partitions: i32, count: usize) -> MockCluster {
    let cluster = cluster_with("orders", partitions);
    for partition in 0..partitions {
        fill(&cluster, partition, 0..count);
    }
    cluster
}

fn with_producer(partitions: i32, properties: &[(&str, &str)]) -> (MockCluster, Arc<dyn ProducerClient>) {
    let cluster = cluster_with("orders", partitions);
    let producer = producer(&cluster, properties);
    (cluster, producer)
}

/// Starts a cluster with a member that holds every partition.
fn with_member(partitions: u8) -> (MockCluster, Member) {
    let cluster = cluster_with("orders", partitions.into());
    let mut member = Member::join(&cluster, Listener::passive());
    member.hold(partitions.into());
    (cluster, member)
}

fn at(partition: i32, offset: i64) -> CommittedOffset {
    CommittedOffset { partition, offset, metadata: String::new() }
}

/// Returns the fast group properties, followed by `more`.
fn fast_and(more: &[(&'static str, &'static str)]) -> Vec<(&'static str, &'static str)> {
    [&FAST_GROUP_PROPERTIES[..], more].concat()
}

pub(super) fn spec(cluster: &MockCluster) -> Arc<ClusterSpec> {
    Arc::new(ClusterSpec {
        name: ClusterName::new("mock").unwrap(),
        bootstrap: cluster.bootstrap().to_owned(),
        kafka_id: None,
        properties: BTreeMap::new(),
        secrets: zms_core::metadata::SecretsMark::default(),
        changed: ChangeId::default(),
    })
}

fn topic(name: &str) -> TopicName {
    TopicName::new(name).unwrap()
}

fn group() -> GroupName {
    GroupName::new("billing").unwrap()
}

fn owned(properties: &[(&str, &str)]) -> Vec<(String, String)> {
    properties.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn producer(cluster: &MockCluster, properties: &[(&str, &str)]) -> Arc<dyn ProducerClient> {
    let mut all = owned(&[("reconnect.backoff.ms", "10"), ("reconnect.backoff.max.ms", "200")]);
    all.extend(owned(properties));
    KafkaEngine::new().open_producer(&producer_spec(spec(cluster), all)).unwrap()
}

/// Every rebalance revokes all partitions.
fn eager() -> Vec<(&'static str, &'static str)> {
    fast_and(&[("partition.assignment.strategy", "range")])
}

fn producer_spec(cluster: Arc<ClusterSpec>, properties: Vec<(String, String)>) -> ProducerSpec {
    ProducerSpec { cluster, client_id: "test".to_owned(), properties }
}

fn consumer_spec(cluster: Arc<ClusterSpec>, to: &str, properties: Vec<(String, String)>) -> ConsumerSpec {
    let (client_id, membership) = ("test".to_owned(), Membership::Group);
    ConsumerSpec { cluster, client_id, group: group(), topic: topic(to), membership, properties }
}

fn admin(cluster: &MockCluster) -> Arc<dyn ClusterAdmin> {
    KafkaEngine::new().open_admin(&spec(cluster)).unwrap()
}

/// Collects outcomes by record number.
struct Outcomes {
    sender: Sender<(usize, Outcome)>,
    receiver: Receiver<(usize, Outcome)>,
}

impl Outcomes {
    fn new() -> Self {
        let (sender, receiver) = bounded(100_000);
        Self { sender, receiver }
    }

    /// Returns the callback for the record with this number.
    fn report(&self, number: usize) -> impl Fn(Outcome) + Send + Sync + use<> {
        let sender = self.sender.clone();
        move |outcome| {
            sender
                .try_send((number, outcome))
                .expect("the test collects fewer outcomes than it has room for");
        }
    }

    /// Produces `count` records to `orders`, numbered from 0.
    fn of(producer: &dyn ProducerClient, count: usize) -> Self {
        let outcomes = Self::new();
        for number in 0..count {
            produce(producer, "orders", Message::new("x"), outcomes.report(number)).unwrap();
        }
        outcomes
    }

    fn next(&self) -> Outcome {
        self.receiver.recv_timeout(TIMEOUT).expect("every record has an outcome").1
    }

    /// Waits for exactly `count` outcomes.
    fn all(&self, count: usize) -> BTreeMap<usize, Outcome> {
        let mut outcomes = BTreeMap::new();
        while outcomes.len() < count {
            let (number, outcome) = self.receiver.recv_timeout(TIMEOUT).expect("every record has an outcome");
            assert!(outcomes.insert(number, outcome).is_none(), "record {number} ended twice");
        }
        assert!(self.receiver.is_empty(), "more outcomes than records");
        outcomes
    }

    fn assert_delivered(&self, count: usize) {
        for (number, outcome) in self.all(count) {
            assert!(matches!(outcome, Outcome::Delivered { .. }), "record {number}: {outcome:?}");
        }
    }

    /// Returns the outcomes received so far.
    fn taken(&self) -> BTreeMap<usize, Outcome> {
        self.all(self.receiver.len())
    }
}

/// Sends and waits for the acknowledgement of each.
fn send_all(producer: &dyn ProducerClient, messages: Vec<Message>) {
    let outcomes = Outcomes::new();
    let count = messages.len();
    for (number, message) in messages.into_iter().enumerate() {
        produce(producer, "orders", message, outcomes.report(number)).unwrap();
    }
    outcomes.assert_delivered(count);
}

fn numbered(partition: i32, numbers: std::ops::Range<usize>) -> Vec<Message> {
    numbers.map(|number| Message::new(number.to_string()).partition(partition)).collect()
}

fn fill(cluster: &MockCluster, partition: i32, numbers: std::ops::Range<usize>) {
    let producer = producer(cluster, &[]);
    send_all(&*producer, numbered(partition, numbers));
    producer.close(TIMEOUT);
}

#[derive(Default)]
struct Log {
    held: BTreeSet<i32>,
    assignments: usize,
}

type OnAssign = Box<dyn Fn(&dyn ConsumerControl, &[i32]) -> Vec<(i32, Start)> + Send + Sync>;
type OnRevoke = Box<dyn Fn(&dyn ConsumerControl, &[i32], bool) + Send + Sync>;

/// Starts at the committed offset, or else at the earliest.
fn as_committed(control: &dyn ConsumerControl, partitions: &[i32]) -> Vec<(i32, Start)> {
    let committed = control.committed(partitions, Duration::from_secs(30)).unwrap();
    let start = |partition: &i32| {
        let position = committed.iter().find(|position| position.partition == *partition);
        (*partition, position.map_or(Start::Earliest, |position| Start::At(position.offset)))
    };
    partitions.iter().map(start).collect()
}

/// Records the assignment and runs a test's callbacks.
struct Listener {
    log: Mutex<Log>,
    on_assign: OnAssign,
    on_revoke: OnRevoke,
}

impl Listener {
    fn passive() -> Arc<Self> {
        Self::with(Box::new(as_committed), Box::new(|_, _, _| ()))
    }

    fn starting(on_assign: OnAssign) -> Arc<Self> {
        Self::with(on_assign, Box::new(|_, _, _| ()))
    }

    fn with(on_assign: OnAssign, on_revoke: OnRevoke) -> Arc<Self> {
        Arc::new(Self { log: Mutex::default(), on_assign, on_revoke })
    }

    fn held(&self) -> BTreeSet<i32> {
        self.log.lock().held.clone()
    }

    fn assignments(&self) -> usize {
        self.log.lock().assignments
    }
}

impl AssignmentListener for Listener {
    fn assigned(&self, control: &dyn ConsumerControl, partitions: &[i32]) -> Vec<(i32, Start)> {
        let mut log = self.log.lock();
        for partition in partitions {
            assert!(log.held.insert(*partition), "{partition} was given twice");
        }
        log.assignments += 1;
        drop(log);
        (self.on_assign)(control, partitions)
    }

    fn revoked(&self, control: &dyn ConsumerControl, partitions: &[i32], lost: bool) {
        (self.on_revoke)(control, partitions, lost);
        let mut log = self.log.lock();
        for partition in partitions {
            assert!(log.held.remove(partition), "{partition} was taken but not held");
        }
    }
}

/// A consumer with the records and errors that it has returned.
struct Member {
    client: Box<dyn ConsumerClient>,
    listener: Arc<Listener>,
    records: Vec<OwnRecord>,
    errors: Vec<EngineError>,
}

impl Member {
    fn join(cluster: &MockCluster, listener: Arc<Listener>) -> Self {
        Self::join_with(cluster, listener, &FAST_GROUP_PROPERTIES)
    }

    /// Joins, and polls until `count` records have arrived.
    fn receiving(cluster: &MockCluster, count: usize) -> Self {
        let mut member = Self::join(cluster, Listener::passive());
        member.receive(count);
        member
    }

    /// Joins with a long session, so that a busy machine cannot evict the member. Slow unless it is the only one.
    fn join_steady(cluster: &MockCluster, listener: Arc<Listener>) -> Self {
        Self::join_with(cluster, listener, &fast_and(&[("session.timeout.ms", "30000")]))
    }

    fn join_with(cluster: &MockCluster, listener: Arc<Listener>, properties: &[(&str, &str)]) -> Self {
        let mut all = owned(&[("auto.offset.reset", "earliest")]);
        all.extend(owned(properties));
        let spec = consumer_spec(spec(cluster), "orders", all);
        let client = KafkaEngine::new().open_consumer(&spec, Arc::clone(&listener) as _).unwrap();
        Self { client, listener, records: Vec::new(), errors: Vec::new() }
    }

    fn poll(&mut self) {
        let mut polled = Vec::new();
        if let Err(error) = self.client.poll(Duration::from_millis(20), 1000, &mut polled) {
            self.errors.push(error);
        }
        self.records.extend(polled.iter().flat_map(Records::iter).map(OwnRecord::from));
    }

    fn poll_until(&mut self, what: &str, reached: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !reached(self) {
            assert!(
                Instant::now() < deadline,
                "{what}: got {} records, {:?}",
                self.records.len(),
                self.errors
            );
            self.poll();
        }
    }

    fn receive(&mut self, count: usize) {
        self.poll_until("receive", |member| member.records.len() >= count);
    }

    fn hold(&mut self, count: usize) {
        self.poll_until("hold partitions", |member| member.listener.held().len() == count);
    }

    fn texts(&self) -> Vec<String> {
        self.records.iter().map(text).collect()
    }
}

fn text(record: &OwnRecord) -> String {
    String::from_utf8(record.payload.clone().unwrap_or_default().to_vec()).unwrap()
}

/// Polls two members until a condition on both holds.
fn poll_both(
    first: &mut Member,
    second: &mut Member,
    what: &str,
    reached: impl Fn(&Member, &Member) -> bool,
) {
    let deadline = Instant::now() + TIMEOUT;
    while !reached(first, second) {
        assert!(
            Instant::now() < deadline,
            "{what}: first holds {:?}, second {:?}",
            first.listener.held(),
            second.listener.held()
        );
        first.poll();
        second.poll();
    }
}
