//! The write fences, against real brokers and real transactional and Java producers.

mod acl;
mod config;
mod java;
mod released;
mod unfenced;

use std::{collections::BTreeMap, process::Child, sync::LazyLock};

use rdkafka::{
    ClientConfig,
    admin::{AdminClient, AdminOptions, ConfigSource, ResourceSpecifier},
    client::DefaultClientContext,
    error::RDKafkaErrorCode,
    producer::{FutureProducer, FutureRecord},
};
use serde_json::Value;
use tokio::runtime::Runtime;
use zms_integration_tests::{
    services::{KafkaCluster, Shared},
    wait::{TIMEOUT, await_that},
};
use zms_sdk::{
    registry::{ZooKeeper, ZooKeeperOptions},
    spi::Registry,
};

use crate::operator::{Ended, Operator, end};

const QUICK: &str = "--replica-lag 1s --linger 1s";
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

/// A topic with one partition on cluster `a`, and a registry that also knows cluster `b`.
struct Fixture<'a> {
    operator: Operator,
    registry: ZooKeeper,
    source: &'a KafkaCluster,
    topic: String,
    /// The operator's user on a source with an authorizer.
    user: Option<String>,
}

impl<'a> Fixture<'a> {
    fn new(source: &'a KafkaCluster, settings: &[(&str, &str)]) -> Self {
        Self::as_user(None, source, settings)
    }

    fn as_user(user: Option<String>, source: &'a KafkaCluster, settings: &[(&str, &str)]) -> Self {
        let (operator, topic) = (Operator::new(), Shared::unique("fenced"));
        source.create_topic_with(&topic, 1, settings).unwrap();
        let add = |name, bootstrap: String| {
            operator.done(&["cluster", "add", name, "--bootstrap", &bootstrap, "--format", "properties"])
        };
        add("b", Shared::get().b().bootstrap());
        match &user {
            Some(user) => operator.add_cluster_as(user, "a", source),
            None => drop(add("a", source.direct_bootstrap())),
        }
        operator.done(&["topic", "add", &topic, "--cluster", "a", "--format", "properties"]);
        let registry =
            RUNTIME.block_on(ZooKeeper::connect(ZooKeeperOptions::new(&operator.registry))).unwrap();
        Self { operator, registry, source, topic, user }
    }

    /// Starts a command in which `TOPIC` stands for the topic.
    fn spawn(&self, command: &str) -> Child {
        self.operator.spawn(&command.replace("TOPIC", &self.topic).split_whitespace().collect::<Vec<_>>())
    }

    fn run(&self, command: &str) -> Ended {
        end(self.spawn(command))
    }

    fn start_migration(&self, flags: &str) -> Child {
        self.spawn(&format!("topic migrate TOPIC {QUICK} -o json {flags}"))
    }

    /// Returns the fence that the report names, and waives the pause before the next migration.
    #[track_caller]
    fn migrate(&self, flags: &str) -> Value {
        let report = end(self.start_migration(flags)).expect(0).json(&[]);
        self.waive_pause();
        report["fence"].clone()
    }

    fn waive_pause(&self) {
        let mut record: Value = self.node("").parse().unwrap();
        for past in record["history"].as_array_mut().unwrap() {
            past["at"] = 0.into();
        }
        self.set_record(&record);
    }

    /// Returns the results of one preflight check, a line each.
    #[track_caller]
    fn check(&self, name: &str, flags: &str) -> String {
        let plan = self.run(&format!("topic migrate TOPIC --plan -o json {flags}")).json(&[]);
        let checks = plan["checks"].as_array().unwrap().iter().filter(|check| check["name"] == name);
        let line = |check: &Value| {
            ["status", "detail", "remedy"].map(|key| check[key].as_str().unwrap_or("")).join(": ")
        };
        checks.map(line).collect::<Vec<_>>().join("\n")
    }

    /// Waits until the migration's status contains `text`, and returns the status.
    #[track_caller]
    fn await_status(&self, text: &str) -> String {
        let mut status = String::new();
        await_that(text, || {
            status = self.run("migrate status TOPIC").stdout;
            status.contains(text)
        });
        status
    }

    /// Runs the `zmsctl` command in `output` that starts with `start`.
    #[track_caller]
    fn run_remedy(&self, output: &str, start: &str) -> Ended {
        assert_contains(output, &format!("zmsctl {start}"));
        self.run(output[output.find(start).unwrap()..].split(['`', '\n']).next().unwrap()).expect(0)
    }

    /// The data of the migration record, or of a node below it.
    fn node(&self, suffix: &str) -> String {
        let node = RUNTIME.block_on(self.registry.read(&format!("/zms/migration/{}{suffix}", self.topic)));
        node.unwrap().map(|node| String::from_utf8(node.data.to_vec()).unwrap()).unwrap_or_default()
    }

    fn set_record(&self, record: &Value) {
        let path = format!("/zms/migration/{}", self.topic);
        let data = record.to_string().into();
        match RUNTIME.block_on(self.registry.read(&path)).unwrap() {
            Some(node) => drop(RUNTIME.block_on(self.registry.set(&path, data, node.version)).unwrap()),
            None => RUNTIME.block_on(self.registry.create(&path, data)).unwrap(),
        }
    }

    /// Whether the guard node has a schema that version 0.1.0 refuses.
    fn is_guarded(&self) -> bool {
        self.node("/g-upgrade-zmsctl-to-migrate-this-topic").contains(r#""schema":2"#)
    }

    /// Registers a producer that does nothing, and returns its node.
    fn register_producer(&self, data: &'static str) -> String {
        let path = format!("/zms/topic/{}/127.0.0.1||idle-service||2.0.0||2020-01-01T00:00||1", self.topic);
        RUNTIME.block_on(self.registry.register(&path, data.into())).unwrap();
        path
    }

    /// A client of the source that bypasses the registry. It is a super user where there is an authorizer.
    fn client(&self) -> ClientConfig {
        ClientConfig::new().set("bootstrap.servers", self.source.direct_bootstrap()).clone()
    }

    fn write_directly(&self) -> Result<(), RDKafkaErrorCode> {
        send(&self.client().create().unwrap(), &self.topic, Some("direct"))
    }

    /// The topic's own settings on the source, as `name=value` in order.
    fn settings(&self) -> Vec<String> {
        let admin: AdminClient<DefaultClientContext> = self.client().create().unwrap();
        let resources = [ResourceSpecifier::Topic(&self.topic)];
        let described = admin.describe_configs(&resources, &AdminOptions::new());
        let entries = RUNTIME.block_on(described).unwrap().remove(0).unwrap().entries.into_iter();
        let own = entries.filter(|entry| entry.source == ConfigSource::DynamicTopic);
        let own: BTreeMap<_, _> = own.map(|entry| (entry.name, entry.value.unwrap())).collect();
        own.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }
}

const FENCE_SETTINGS: [&str; 2] = ["compression.type=gzip", "max.message.bytes=78"];

fn send(producer: &FutureProducer, topic: &str, payload: Option<&str>) -> Result<(), RDKafkaErrorCode> {
    let record = FutureRecord { payload, ..FutureRecord::<(), str>::to(topic) };
    RUNTIME
        .block_on(producer.send(record, TIMEOUT))
        .map(drop)
        .map_err(|(error, _)| error.rdkafka_error_code().unwrap())
}

fn kill(mut child: Child) {
    child.kill().unwrap();
    child.wait().unwrap();
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in:\n{text}");
}
