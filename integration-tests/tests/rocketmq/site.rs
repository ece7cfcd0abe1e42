//! A registry with one cluster, and a service's view of it.

use std::{
    sync::{Arc, OnceLock},
    thread,
    time::Duration,
};

use serde_json::{Value, json};
use zms_core::metadata::ClusterSpec;
use zms_integration_tests::{
    cli::{Operator, block_on},
    recorder::Recorder,
    services::{KafkaVersion, RocketMqCluster, RocketMqVersion, Shared, confine_to_loopback},
    wait::TIMEOUT,
};
use zms_sdk::{
    ClusterName, GroupName, Message, Receipt, Subscriber, Subscription, TopicName, Zms,
    migration::{MigrationOptions, MigrationOutcome, Mode, Risk},
};
use zms_sdk_client::engine::{ClusterAdmin, Engine, Engines};
use zms_sdk_operator::{
    admin::Admin,
    migration::{CoordinatorConfig, Migrator},
};

/// Moves this process into its network namespace. Every test calls this first.
pub(crate) fn prepare() {
    let mut versions = RocketMqVersion::tested();
    // Some tests of the slow target need these releases, which cannot be fetched from inside the namespace.
    if env!("CARGO_CRATE_NAME") == "rocketmq" {
        versions.extend([RocketMqVersion::V5_1, RocketMqVersion::Current]);
        KafkaVersion::V4_1.class_path().unwrap();
    }
    confine_to_loopback(&versions);
}

/// Returns the cluster that the tests share. That of 4.1 has two brokers with ZMS's size limit.
pub(crate) fn shared(version: RocketMqVersion) -> &'static RocketMqCluster {
    static CLUSTERS: [OnceLock<RocketMqCluster>; 5] = [const { OnceLock::new() }; 5];
    CLUSTERS[version as usize].get_or_init(|| {
        match version {
            RocketMqVersion::V4_1 => {
                RocketMqCluster::builder(version).brokers(2).setting("maxMessageSize", "65536").start()
            }
            _ => RocketMqCluster::builder(version).start(),
        }
        .unwrap()
    })
}

/// Runs `test` for each tested version, in parallel.
pub(crate) fn on_each_version(test: impl Fn(RocketMqVersion) + Sync) {
    prepare();
    thread::scope(|scope| {
        for version in RocketMqVersion::tested() {
            let test = &test;
            thread::Builder::new()
                .name(format!("RocketMQ {version}"))
                .spawn_scoped(scope, move || test(version))
                .unwrap();
        }
    });
}

/// Runs `test` on Kafka, and then on each tested version of `RocketMQ`.
pub(crate) fn on_each_engine(test: impl Fn(&Site) + Sync) {
    prepare();
    test(&Site::new("kafka", &Shared::get().a().bootstrap()));
    on_each_version(|version| test(&Site::on(shared(version))));
}

/// A registry with the cluster `r`, a topic of six partitions, and a group of the same name.
pub(crate) struct Site {
    pub(crate) operator: Operator,
    pub(crate) name: String,
    pub(crate) admin: Arc<dyn ClusterAdmin>,
}

impl Site {
    pub(crate) fn on(cluster: &RocketMqCluster) -> Self {
        Self::new("rocketmq", &cluster.bootstrap())
    }

    pub(crate) fn new(broker: &str, bootstrap: &str) -> Self {
        let (operator, name) = (Operator::new(), Shared::unique("orders"));
        operator.done(&["cluster", "add", "r", "--broker", broker, "--bootstrap", bootstrap]);
        let site = Self { admin: admin_of(&operator, "r"), operator, name };
        site.create(&site.name, 6);
        site.operator.done(&["group", "add", &site.name, "--topic", &site.name]);
        site
    }

    pub(crate) fn create(&self, topic: &str, partitions: u32) {
        let line =
            format!("topic create {topic} --cluster r --partitions {partitions} --register --wait 60s");
        self.operator.run_line(&line).expect(0);
    }

    pub(crate) fn topic(&self) -> TopicName {
        TopicName::new(&self.name).unwrap()
    }

    pub(crate) fn group(&self) -> GroupName {
        GroupName::new(&self.name).unwrap()
    }

    pub(crate) async fn connect(&self) -> Zms {
        let builder = Zms::builder().zookeeper(&self.operator.registry);
        builder.without_snapshot().resolve_timeout(TIMEOUT).connect().await.unwrap()
    }

    /// Runs `service` with a handle, and closes that.
    pub(crate) fn serve<T>(&self, service: impl AsyncFnOnce(&Zms) -> T) -> T {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let zms = self.connect().await;
            let result = service(&zms).await;
            zms.close(TIMEOUT).await.unwrap();
            result
        })
    }

    /// Sends these numbers with the tag `paid` on 16 keys, and expects each to be acknowledged.
    pub(crate) async fn send(&self, zms: &Zms, numbers: std::ops::Range<usize>) -> Vec<Receipt> {
        zms.send_batch(&self.name, numbers.map(numbered).collect())
            .await
            .into_iter()
            .map(Result::unwrap)
            .collect()
    }

    /// Sends these numbers to one partition, and expects each to be acknowledged.
    pub(crate) async fn fill(&self, zms: &Zms, partition: i32, numbers: std::ops::Range<usize>) {
        let messages = numbers.map(|number| numbered(number).partition(partition)).collect();
        zms.send_batch(&self.name, messages).await.into_iter().for_each(|sent| drop(sent.unwrap()));
    }

    /// Returns the sum of the group's offsets.
    pub(crate) fn committed(&self) -> i64 {
        self.admin.committed(&self.group(), &self.topic(), TIMEOUT).unwrap().iter().map(|it| it.offset).sum()
    }

    /// Returns the number of partitions of each member, according to the brokers.
    pub(crate) fn shares(&self) -> Vec<usize> {
        let members = self.admin.members(&self.group(), &self.topic(), TIMEOUT).unwrap();
        members.iter().map(|member| member.partitions.len()).collect()
    }
}

/// Migrates without the cooldown that `zmsctl` keeps between two migrations.
pub(crate) fn migrate(operator: &Operator, topic: &TopicName, to: &str) {
    migrate_in(Mode::Ordered, operator, topic, to);
}

pub(crate) fn migrate_in(mode: Mode, operator: &Operator, topic: &TopicName, to: &str) {
    let (lag, zero) = (Duration::from_secs(1), Duration::ZERO);
    let settings = CoordinatorConfig { lag, linger: zero, rest: zero, ..CoordinatorConfig::default() };
    let options = MigrationOptions::to(to.parse().unwrap()).mode(mode).accept(Risk::SmallerMessageLimit);
    let migrator = Migrator::with(Arc::new(operator.connect()), settings);
    let report =
        block_on(async { tokio::time::timeout(TIMEOUT * 2, migrator.start(topic, options).end()).await });
    assert_eq!(
        report.expect("the migration ends").unwrap().ending,
        MigrationOutcome::Moved(to.parse().unwrap())
    );
}

pub(crate) fn add_rocketmq(operator: &Operator, name: &str, cluster: &RocketMqCluster) {
    operator.done(&["cluster", "add", name, "--broker", "rocketmq", "--bootstrap", &cluster.bootstrap()]);
}

pub(crate) fn admin_of(operator: &Operator, cluster: &str) -> Arc<dyn ClusterAdmin> {
    let (engines, spec) = spec_of(operator, cluster);
    engines.open_admin(&spec).unwrap()
}

pub(crate) fn spec_of(operator: &Operator, cluster: &str) -> (Engines, ClusterSpec) {
    let (name, engines) = (ClusterName::new(cluster).unwrap(), Engines::default());
    let entry = block_on(Admin::new(Arc::new(operator.connect())).cluster(&name)).unwrap();
    let spec = engines.resolve(&name, &entry).unwrap();
    (engines, spec)
}

/// Sends to the first queue of the first broker without the SDK, and returns the header of the response.
pub(crate) fn send_with_properties(
    cluster: &RocketMqCluster,
    topic: &str,
    number: usize,
    properties: &str,
) -> Value {
    const SEND: i32 = 310;
    let fields = json!({
        "a": "stray", "b": topic, "c": topic, "d": "1", "e": "0", "f": "0", "g": "1", "h": "0", "i": properties,
    });
    cluster.brokers()[0].request(SEND, &fields, number.to_string().as_bytes()).unwrap().0
}

pub(crate) fn numbered(number: usize) -> Message {
    Message::new(number.to_string()).key(format!("key-{}", number % 16)).tag("paid").header("trace", "7f")
}

/// Starts a member that commits often, and waits for its assignment. A member may first have to wait for the
/// locks of a killed one to expire, which takes as long as the usual timeout.
pub(crate) async fn join(handled: &Recorder, subscriber: Subscriber) -> Subscription {
    let subscription = handled.attach_blocking(subscriber.commit_interval(Duration::from_millis(100))).await;
    tokio::time::timeout(TIMEOUT * 2, subscription.ready()).await.expect("the group is joined").unwrap();
    subscription
}
