//! Changes and inspects a deployment through `zmsctl`. These calls block.
//!
//! In command lines, znode paths and ACLs, `$T` stands for the deployment's topic and `$U` for its user.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a failure in a helper fails the test")]

use std::collections::BTreeMap;

use rdkafka::admin::{AdminOptions, AlterConfig, ConfigSource, ResourceSpecifier};
use serde_json::{Value, json};

use super::Deployment;
use crate::{
    child::{Background, Exited},
    cli::{Operator, QUICK},
    kafka::{REQUEST_TIMEOUT, admin},
    proxy::Proxy,
    services::{KafkaCluster, Shared},
    wait::{await_that, block_on},
};

impl Deployment {
    /// Registers both clusters, and creates and registers the topic. `options` are those of `topic create`.
    pub fn new(a: &KafkaCluster, b: &KafkaCluster, options: &str) -> Self {
        let fixture = Self::between(Operator::new(), a, b);
        fixture.done(&format!("cluster add a --bootstrap {}", a.direct_bootstrap()));
        fixture.done(&format!("cluster add b --bootstrap {}", b.direct_bootstrap()));
        fixture.create(a, &format!("--cluster a --register {options}"));
        fixture
    }

    /// The operator's user on clusters with an authorizer.
    pub fn user(&self) -> &str {
        self.user.get_or_init(Shared::unique_user)
    }

    /// Replaces `$T` and `$U` in `text`.
    pub fn expand(&self, text: &str) -> String {
        let text = text.replace("$T", &self.topic);
        if text.contains("$U") { text.replace("$U", self.user()) } else { text }
    }

    /// Returns the data of a znode, or `None` if it does not exist.
    pub fn node(&self, path: &str) -> Option<String> {
        let node = block_on(self.registry().read(&self.expand(path))).unwrap()?;
        Some(String::from_utf8(node.data.to_vec()).unwrap())
    }

    /// Creates or replaces the registration of a client that is not running.
    pub fn register(&self, path: &str, data: &str) {
        block_on(self.registry().register(&self.expand(path), data.to_owned().into())).unwrap();
    }

    /// Has the producer that is registered at `path` answer every readiness check, until clients are paused.
    pub fn answer_until_paused(&self, path: &str) {
        await_that("clients are paused", || {
            let record = self.node("/zms/migration/$T").unwrap_or_default();
            let record: Value = serde_json::from_str(&record).unwrap_or_default();
            if record["phase"] == "prepare" {
                let ack = json!({ "id": record["id"], "round": record["round"], "phase": "prepare" });
                self.register(path, &json!({ "proto": 5, "role": "producer", "ack": ack }).to_string());
            }
            record["phase"] == "fence"
        });
    }

    /// Removes a registration that [`register`](Self::register) has made.
    pub fn unregister(&self, path: &str) {
        block_on(self.registry().unregister(&self.expand(path))).unwrap();
    }

    /// Points a cluster's entry at an address that refuses connections while the result lives.
    pub fn disconnect(&self, cluster: &str) -> Proxy {
        let dead = Proxy::start(Shared::get().zookeeper().port()).unwrap();
        dead.cut();
        self.done(&format!("cluster set {cluster} --force --bootstrap {}", dead.address()));
        dead
    }

    /// Creates the topic with two partitions.
    pub fn create(&self, cluster: &KafkaCluster, options: &str) {
        self.done(&format!("topic create $T --partitions 2 {options}"));
        await_that("the topic exists", || self.replicas(cluster).len() == 2);
    }

    /// Starts a command, which is killed if the test fails.
    pub fn background(&self, line: &str) -> Background {
        self.operator.background(&self.expand(line).split_whitespace().collect::<Vec<_>>())
    }

    /// Runs a command to its end.
    pub fn run(&self, line: &str) -> Exited {
        self.background(line).wait()
    }

    /// Runs a command that must succeed, and returns its stdout.
    #[track_caller]
    pub fn done(&self, line: &str) -> String {
        self.run(line).expect(0).stdout
    }

    /// Runs the first `zmsctl` command that follows a colon in `text`, up to the end of its line.
    pub fn paste(&self, text: &str) -> Exited {
        self.run(text.split_once(": zmsctl ").unwrap().1.lines().next().unwrap())
    }

    /// Starts the migration to `b`.
    pub fn start(&self, options: &str) -> Background {
        self.background(&format!("topic migrate $T --to b {QUICK} {options}"))
    }

    /// Runs the migration to `b` until its command exits.
    pub fn migrate(&self, options: &str) -> Exited {
        self.start(options).wait()
    }

    /// Starts a coordinator that resumes the migration.
    pub fn resume(&self, options: &str) -> Background {
        self.background(&format!("migrate resume $T {QUICK} {options}"))
    }

    /// Returns the migration's status.
    #[track_caller]
    pub fn status(&self) -> Value {
        self.run("migrate status $T -o json").expect(0).json()
    }

    /// Sends each line as a message.
    #[track_caller]
    pub fn produce(&self, lines: &str) {
        self.operator.feed(&["produce", &self.topic], lines).expect(0);
    }

    /// Starts an SDK consumer and waits for its registration.
    pub fn consume(&self, group: &str) -> Background {
        let consumer = self.background(&format!("consume {group}"));
        await_that("the consumer is registered", || {
            self.done(&format!("clients --group {group}")).contains("zmsctl")
        });
        consumer
    }

    /// Waits until the migration's status satisfies `holds`.
    pub fn await_status(&self, holds: impl Fn(&Value) -> bool) {
        await_that("the migration has the expected status", || {
            holds(&self.run("migrate status $T -o json").json())
        });
    }

    /// The number of replicas of each partition.
    pub fn replicas(&self, cluster: &KafkaCluster) -> Vec<usize> {
        let metadata = admin(cluster).inner().fetch_metadata(None, REQUEST_TIMEOUT).unwrap();
        let topics = metadata.topics().iter().filter(|topic| topic.name() == self.topic);
        topics
            .flat_map(|topic| topic.partitions().iter().map(|partition| partition.replicas().len()))
            .collect()
    }

    /// The topic's own settings as `name=value`, sorted by name.
    pub fn overrides(&self, cluster: &KafkaCluster) -> Vec<String> {
        let admin = admin(cluster);
        let resource = [ResourceSpecifier::Topic(&self.topic)];
        let request = admin.describe_configs(&resource, &AdminOptions::new());
        let entries = block_on(request).unwrap().remove(0).unwrap().entries.into_iter();
        let own: BTreeMap<_, _> = entries
            .filter(|entry| entry.source == ConfigSource::DynamicTopic)
            .map(|entry| (entry.name, entry.value.unwrap()))
            .collect();
        own.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    /// Replaces the topic's own settings with one.
    pub fn configure(&self, cluster: &KafkaCluster, name: &str, value: &str) {
        let (admin, change) =
            (admin(cluster), AlterConfig::new(ResourceSpecifier::Topic(&self.topic)).set(name, value));
        block_on(admin.alter_configs([&change], &AdminOptions::new())).unwrap().remove(0).unwrap();
        await_that("the setting applies", || self.overrides(cluster).contains(&format!("{name}={value}")));
    }
}
