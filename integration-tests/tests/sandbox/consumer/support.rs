//! A mock cluster with one topic, for subscribers that are created with their route.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::FutureExt;
use tokio::sync::watch;
use zms_core::{
    metadata::{
        ChangeId, ClusterSpec, ConsumeFrom,
        name::{ClusterName, GroupName, TopicName},
    },
    routing::route::{GroupRoute, Source},
};
use zms_integration_tests::{
    engine::produce,
    wait::{TIMEOUT, await_some, eventually},
};
use zms_sdk::{
    Message, Subscriber,
    kafka::KafkaEngine,
    testing::{FAST_GROUP_PROPERTIES, MockCluster},
};
use zms_sdk_client::engine::{ClusterAdmin, Engine, Outcome, ProducerClient, ProducerSpec};

pub(crate) const TOPIC: &str = "orders";

/// A session timeout that a starved member does not exceed, for tests that count every delivery. A rebalance on the
/// mock cluster waits for the whole timeout.
pub(crate) const LONG_SESSION: (&str, &str) = ("session.timeout.ms", "30000");

/// A shorter one, for tests with rebalances.
pub(crate) const STEADY_SESSION: (&str, &str) = ("session.timeout.ms", "6000");

/// A mock cluster with one topic, a producer and an admin client.
pub(crate) struct Kafka {
    pub(crate) mock: MockCluster,
    pub(crate) spec: Arc<ClusterSpec>,
    producer: Arc<dyn ProducerClient>,
    admin: Arc<dyn ClusterAdmin>,
}

impl Kafka {
    pub(crate) fn start(name: &str, partitions: i32) -> Self {
        let mock = MockCluster::start(1).unwrap();
        mock.create_topic(TOPIC, partitions).unwrap();
        let spec = Arc::new(ClusterSpec {
            name: ClusterName::new(name).unwrap(),
            bootstrap: mock.bootstrap().to_owned(),
            kafka_id: None,
            properties: BTreeMap::new(),
            secrets: zms_core::metadata::SecretsMark::default(),
            changed: ChangeId(1),
        });
        let producer = ProducerSpec {
            cluster: Arc::clone(&spec),
            client_id: "test".to_owned(),
            properties: vec![
                ("reconnect.backoff.ms".to_owned(), "10".to_owned()),
                ("reconnect.backoff.max.ms".to_owned(), "200".to_owned()),
            ],
        };
        let producer = KafkaEngine::new().open_producer(&producer).unwrap();
        let admin = KafkaEngine::new().open_admin(&spec).unwrap();
        Self { mock, spec, producer, admin }
    }

    /// Sends the messages and waits for their acknowledgements.
    pub(crate) fn send(&self, messages: impl IntoIterator<Item = Message>) {
        let send = |message: Message| {
            await_some("the producer accepts a message", || {
                produce(&*self.producer, &topic(), message.clone()).ok()
            })
        };
        let sends: Vec<_> = messages.into_iter().map(send).collect();
        for send in sends {
            let outcome = send.recv_timeout(TIMEOUT).expect("a send ends");
            assert!(matches!(outcome, Outcome::Delivered { .. }), "{outcome:?}");
        }
    }

    /// Sends `count` messages to a partition.
    pub(crate) fn fill(&self, partition: i32, count: usize) {
        self.send((0..count).map(|n| Message::new(n.to_string()).partition(partition)));
    }

    /// Returns the group's committed offsets by partition.
    pub(crate) fn committed(&self) -> BTreeMap<i32, i64> {
        let answer = self.admin.committed(&group(), &topic(), TIMEOUT).unwrap();
        answer.into_iter().map(|commit| (commit.partition, commit.offset)).collect()
    }

    pub(crate) fn subscriber(&self) -> Subscriber {
        subscriber(&watch::Sender::new(route(&self.spec)))
    }
}

pub(crate) fn topic() -> TopicName {
    TopicName::new(TOPIC).unwrap()
}

pub(crate) fn group() -> GroupName {
    GroupName::new("billing").unwrap()
}

pub(crate) fn route(cluster: &Arc<ClusterSpec>) -> Arc<GroupRoute> {
    Arc::new(GroupRoute {
        group: group(),
        topic: topic(),
        cluster: Arc::clone(cluster),
        consume_from: ConsumeFrom::Earliest,
        broadcast: false,
        suspended: false,
        consumer: BTreeMap::new(),
        moving: None,
        session: None,
        changed: ChangeId(1),
        source: Source::Registry,
    })
}

pub(crate) fn subscriber(route: &watch::Sender<Arc<GroupRoute>>) -> Subscriber {
    with_properties(route, &FAST_GROUP_PROPERTIES)
}

pub(crate) fn with_properties(
    route: &watch::Sender<Arc<GroupRoute>>,
    properties: &[(&str, &str)],
) -> Subscriber {
    let subscriber = Subscriber::new(group(), Arc::new(KafkaEngine::new()), route.subscribe())
        .workers(2)
        .commit_interval(Duration::from_millis(50));
    properties.iter().fold(subscriber, |subscriber, (name, value)| subscriber.property(*name, *value))
}

/// Waits until the whole group has committed `offset` on each of `partitions` partitions.
pub(crate) async fn until_committed(kafka: &Kafka, partitions: i32, offset: i64) {
    let wanted: BTreeMap<i32, i64> = (0..partitions).map(|p| (p, offset)).collect();
    eventually(&format!("everything is committed up to {offset}"), || kafka.committed() == wanted).await;
}

/// Starts a subscription. Its route is already known, so the future is ready at once.
pub(crate) fn now<T>(begin: impl Future<Output = T>) -> T {
    begin.now_or_never().expect("nothing to wait for")
}
