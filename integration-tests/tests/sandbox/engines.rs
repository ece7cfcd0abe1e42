//! The engine is selected by each cluster's broker kind.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::time::timeout;
use zms_core::metadata::{BrokerKind, ClusterSpec, name::TopicName};
use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually_async},
};
use zms_sdk::{
    Message, ResolveError, consumer::ConsumeFrom, kafka::KafkaEngine, migration::MigrationOptions,
    testing::Sandbox,
};
use zms_sdk_client::{
    engine::{
        AssignmentListener, ClusterAdmin, ConsumerClient, ConsumerSpec, Engine, EngineError, Engines,
        GroupDescription, OpenError, Partitioner, ProducerClient, ProducerSpec,
        migration::{HistoryCopier, MigrationClient, MigrationEngine},
    },
    registry::port::SharedRegistry,
};
use zms_sdk_operator::migration::{CoordinatorConfig, Migrator};

/// Records which clients it opens, and delegates to Kafka.
#[derive(Debug, Default)]
struct RecordingEngine {
    kafka: KafkaEngine,
    opened: Mutex<BTreeSet<String>>,
}

impl RecordingEngine {
    fn record(&self, role: &str, cluster: &ClusterSpec) -> &KafkaEngine {
        self.opened.lock().unwrap().insert(format!("{role} on {}", cluster.name));
        &self.kafka
    }

    fn opened(&self) -> Vec<String> {
        self.opened.lock().unwrap().iter().cloned().collect()
    }
}

impl Engine for RecordingEngine {
    fn open_producer(&self, spec: &ProducerSpec) -> Result<Arc<dyn ProducerClient>, OpenError> {
        self.record("producer", &spec.cluster).open_producer(spec)
    }

    fn open_consumer(
        &self,
        spec: &ConsumerSpec,
        listener: Arc<dyn AssignmentListener>,
    ) -> Result<Box<dyn ConsumerClient>, OpenError> {
        self.record("consumer", &spec.cluster).open_consumer(spec, listener)
    }

    fn open_admin(&self, cluster: &ClusterSpec) -> Result<Arc<dyn ClusterAdmin>, OpenError> {
        self.record("admin", cluster).open_admin(cluster)
    }

    fn open_producer_with_partitioner(
        &self,
        spec: &ProducerSpec,
        partitioner: Partitioner,
    ) -> Result<Arc<dyn ProducerClient>, OpenError> {
        self.kafka.open_producer_with_partitioner(spec, partitioner)
    }

    fn check_producer_properties(&self, properties: &[(String, String)]) -> Result<(), String> {
        self.kafka.check_producer_properties(properties)
    }

    fn check_consumer_properties(&self, properties: &[(String, String)]) -> Result<(), String> {
        self.kafka.check_consumer_properties(properties)
    }

    fn missing_feature(&self, property: &str, value: &str) -> Option<&'static str> {
        self.kafka.missing_feature(property, value)
    }

    fn probe_consumer(&self, spec: &ConsumerSpec, timeout: Duration) -> Result<(), EngineError> {
        self.kafka.probe_consumer(spec, timeout)
    }

    fn describe_group(
        &self,
        spec: &ConsumerSpec,
        timeout: Duration,
    ) -> Result<Option<GroupDescription>, EngineError> {
        self.kafka.describe_group(spec, timeout)
    }

    fn with_registry(&self, _: &SharedRegistry) -> Option<Arc<dyn Engine>> {
        None
    }
}

impl MigrationEngine for RecordingEngine {
    fn open_for_moves(&self, cluster: &ClusterSpec) -> Result<Arc<dyn MigrationClient>, OpenError> {
        self.record("migration", cluster).open_for_moves(cluster)
    }

    fn history_copier(
        &self,
        topic: &TopicName,
        source: &ClusterSpec,
        target: &ClusterSpec,
    ) -> Result<Option<Box<dyn HistoryCopier>>, OpenError> {
        self.kafka.history_copier(topic, source, target)
    }

    fn with_registry(&self, _: &SharedRegistry) -> Option<Arc<dyn MigrationEngine>> {
        None
    }
}

fn other_kind() -> BrokerKind {
    BrokerKind::Other("pulsar".to_owned())
}

async fn set_kind(sandbox: &Sandbox, cluster: &str, kind: BrokerKind) {
    let name = cluster.parse().unwrap();
    sandbox.admin().set_cluster(&name, |meta| meta.broker = kind.clone()).await.unwrap();
}

/// Starts Kafka cluster `a` and cluster `b` of another kind, each with a topic and a group of the cluster's name.
async fn two_kinds() -> Sandbox {
    let sandbox = Sandbox::start(["a", "b"]).await.unwrap();
    for name in ["a", "b"] {
        sandbox.topic(name, 1, name).await.unwrap();
        sandbox.group(name, name).await.unwrap();
    }
    set_kind(&sandbox, "b", BrokerKind::Other("Pulsar".to_owned())).await;
    sandbox
}

#[tokio::test(flavor = "multi_thread")]
async fn one_handle_produces_and_consumes_through_two_engines() {
    let sandbox = two_kinds().await;
    let [kafka, other] = [(); 2].map(|()| Arc::new(RecordingEngine::default()));
    let engines = Engines::default().with(other_kind(), Arc::clone(&other) as _);
    let zms = sandbox.builder().engines(engines).engine(Arc::clone(&kafka) as _).connect().await.unwrap();
    for name in ["a", "b"] {
        assert_eq!(zms.send(name, Message::new(name)).await.unwrap().cluster.as_str(), name);
        let received = Recorder::new();
        let subscription = received.attach(zms.subscribe(name).consume_from(ConsumeFrom::Earliest)).await;
        assert_eq!(received.at_least(1).await[0].payload(), Some(name.as_bytes()));
        subscription.shutdown(TIMEOUT).await.unwrap();
    }
    assert_eq!(kafka.opened(), ["consumer on a", "producer on a"]);
    assert_eq!(other.opened(), ["consumer on b", "producer on b"]);

    // A change of the kind alone replaces the client.
    set_kind(&sandbox, "a", other_kind()).await;
    eventually_async("the other engine opens a producer", async || {
        zms.send("a", Message::new("again")).await.unwrap();
        other.opened().contains(&"producer on a".to_owned())
    })
    .await;
    zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kind_without_an_engine_is_refused() {
    let sandbox = two_kinds().await;
    let engine = Arc::new(RecordingEngine::default());
    let engines = Engines::default().with(BrokerKind::RocketMq, Arc::clone(&engine) as _);
    let builder = sandbox.builder().engines(engines).engine(Arc::clone(&engine) as _);
    let zms = builder.resolve_timeout(TIMEOUT).connect().await.unwrap();
    // The refusal does not wait for the resolve timeout.
    let error = timeout(TIMEOUT / 2, zms.producer("b")).await.unwrap().unwrap_err();
    assert!(matches!(error, ResolveError::UnsupportedBroker { .. }), "{error}");
    assert_eq!(engine.opened(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_migrator_opens_each_cluster_with_the_engine_of_its_kind() {
    let sandbox = two_kinds().await;
    let plan = async |engines| {
        let migrator = Migrator::with_engines(
            sandbox.registry().connect().shared(),
            engines,
            CoordinatorConfig::default(),
        );
        let plan = migrator.plan(&"a".parse().unwrap(), &MigrationOptions::to("b".parse().unwrap())).await;
        format!("{plan:?}")
    };
    let [kafka, other] = [(); 2].map(|()| Arc::new(RecordingEngine::default()));
    let engines = Engines::default().with_migration(BrokerKind::Kafka, Arc::clone(&kafka) as _);
    let (refused, accepted) = tokio::join!(
        plan(engines.clone()),
        plan(engines.with_migration(other_kind(), Arc::clone(&other) as _))
    );
    assert!(refused.contains("is of type Pulsar"), "{refused}");
    assert!(!accepted.contains("is of type Pulsar"), "{accepted}");
    assert_eq!(kafka.opened(), ["migration on a"]);
    assert_eq!(other.opened(), ["migration on b"]);
}
