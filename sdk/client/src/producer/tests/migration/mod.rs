//! Producers during a migration. Each test plays the coordinator in an in-memory registry, and controls the delivery
//! reports.

mod added_partitions;
mod concurrency;
mod dead_source;
mod denied;
mod phases;

use bytes::Bytes;
use zms_core::migration::{Ack, AckPhase, Phase, Record, Round, registration::RegistrationData};

use super::*;
use crate::{
    registry::{
        MemoryRegistry,
        port::{Op, Registry},
    },
    routing::{Router, RoutingConfig, TopicLease},
    util::wait::eventually_some,
};

const RECORD: &str = "/zms/migration/orders";
const TOPIC: &str = "/zms/topic/orders";

/// A handle that sends to `orders`, and the registry in which the test migrates that topic.
struct MigrationFixture {
    base: Fixture,
    operator: MemoryRegistry,
    session: MemoryRegistry,
    router: Arc<Router>,
    lease: TopicLease,
    producer: Producer,
}

impl MigrationFixture {
    async fn on(cluster: &str) -> Self {
        Self::with(ProducerOptions::new(), cluster, None).await
    }

    async fn with(options: ProducerOptions, cluster: &str, record: Option<String>) -> Self {
        let fixture = Fixture::with(options);
        let operator = MemoryRegistry::new();
        for name in ["a", "b"] {
            put(&operator, &format!("/zms/cluster/{name}"), format!("bootAddr={name}:9092")).await;
        }
        put(&operator, TOPIC, format!("clusterName={cluster}")).await;
        if let Some(record) = record {
            put(&operator, RECORD, record).await;
        }
        let session = operator.connect();
        let config = RoutingConfig {
            reread_every: Duration::from_secs(1 << 30),
            ..RoutingConfig::new("memory", "tests")
        };
        let router = Router::start(session.shared(), config);
        let name = TopicName::new("orders").unwrap();
        let lease = router.topic(&name, fixture.producers.clone()).await.unwrap();
        let producer = fixture.producers.lookup("orders").unwrap();
        Self { base: fixture, operator, session, router, lease, producer }
    }

    fn engine(&self) -> &FakeEngine {
        &self.base.engine
    }

    fn held(&self) -> usize {
        self.base.producers.stats().held
    }

    async fn write(&self, record: String) {
        put(&self.operator, RECORD, record).await;
    }

    /// Writes the topic's znode together with the migration record, as the coordinator does at the cutover.
    async fn cut_over(&self, record: String, cluster: &str) {
        let mut ops = Vec::new();
        if self.operator.read(RECORD).await.unwrap().is_none() {
            put(&self.operator, RECORD, self::record("idle", 0)).await;
        }
        for (path, data) in [(TOPIC, format!("clusterName={cluster}")), (RECORD, record)] {
            let version = self.operator.read(path).await.unwrap().unwrap().version;
            ops.push(Op::Set { path: path.to_owned(), data: data.into(), version });
        }
        self.operator.commit(ops).await.unwrap();
    }

    async fn record(&self) -> (Record, i32) {
        let node = self.operator.read(RECORD).await.unwrap().unwrap();
        (Record::parse(RECORD, &node.data).unwrap().unwrap(), node.version)
    }

    async fn registration(&self) -> Option<RegistrationData> {
        RegistrationData::parse(&self.registration_bytes().await?)
    }

    async fn registration_bytes(&self) -> Option<Bytes> {
        let name = self.operator.children(TOPIC).await.unwrap()?.pop()?;
        let node = self.operator.read(&format!("{TOPIC}/{name}")).await.unwrap()?;
        Some(node.data)
    }

    async fn acknowledges(&self, phase: AckPhase, round: u64) -> RegistrationData {
        let ack = Ack { round: Round { id: "m1".to_owned(), round }, phase };
        self.until_registration(|registration| registration.ack.as_ref() == Some(&ack)).await
    }

    async fn until_registration(&self, matches: impl Fn(&RegistrationData) -> bool) -> RegistrationData {
        eventually_some("the registration matches", async || self.registration().await.filter(&matches)).await
    }

    /// Starts a migration, and waits until the producer is ready.
    async fn prepare(&self) {
        self.write(record("prepare", 0)).await;
        self.acknowledges(AckPhase::Prepare, 0).await;
    }

    /// Starts a fence, and waits until the producer has acknowledged it.
    async fn fence(&self, round: u64) {
        self.write(record("fence", round)).await;
        self.acknowledges(AckPhase::Fence, round).await;
    }

    /// Waits until the topic is released to `cluster`, and asserts that `held` is delivered there.
    async fn releases_to(&self, cluster: &str, held: SendTask) {
        self.sends_to(cluster).await;
        self.base.assert_delivered([held], cluster).await;
    }

    /// Lets all background work finish.
    async fn settle(&self) {
        sleep(Duration::from_secs(3)).await;
    }

    async fn holds(&self) {
        until(|| self.producer.topic.is_held()).await;
    }

    async fn sends_to(&self, cluster: &str) {
        until(|| !self.producer.topic.is_held() && self.producer.cluster().unwrap().as_str() == cluster)
            .await;
    }

    async fn start(&self, text: &str) -> SendTask {
        start(&self.base, &self.producer, text).await
    }
}

async fn put(registry: &MemoryRegistry, path: &str, data: String) {
    let data = Bytes::from(data);
    match registry.read(path).await.unwrap() {
        Some(node) => drop(registry.set(path, data, node.version).await.unwrap()),
        None => registry.create(path, data).await.unwrap(),
    }
}

fn record(phase: &str, round: u64) -> String {
    record_of("ordered", phase, round)
}

fn record_of(mode: &str, phase: &str, round: u64) -> String {
    format!(
        r#"{{"schema":1,"id":"m1","phase":"{phase}","mode":"{mode}","round":{round},"from":"a","to":"b","tail":"a"}}"#
    )
}
