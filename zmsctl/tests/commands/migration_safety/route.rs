//! A topic with a source and a target cluster, for the tests of target topics and of verification.

use std::{collections::BTreeMap, process::Child, time::Duration};

use rdkafka::{
    ClientConfig,
    admin::{AdminClient, AdminOptions, AlterConfig, ConfigSource, ResourceSpecifier},
    client::DefaultClientContext,
};
use serde_json::Value;
use zms_integration_tests::{
    services::{KafkaCluster, Shared},
    wait::await_that,
};

use crate::operator::{Ended, Operator, end, interrupt};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const QUICK: &str = "--replica-lag 1s --linger 1s";

/// A registry with the clusters `a` and `b`. In command lines, `$T` stands for the topic, which is on `a`.
pub(crate) struct Route {
    pub(crate) operator: Operator,
    pub(crate) topic: String,
}

impl Route {
    /// `options` are those of `topic create`.
    pub(crate) fn new(a: &KafkaCluster, b: &KafkaCluster, options: &str) -> Self {
        let route = Self::empty();
        route.done(&format!("cluster add a --bootstrap {}", a.direct_bootstrap()));
        route.done(&format!("cluster add b --bootstrap {}", b.direct_bootstrap()));
        route.create(a, &format!("--cluster a --register {options}"));
        route
    }

    pub(crate) fn empty() -> Self {
        Self { operator: Operator::new(), topic: Shared::unique("route") }
    }

    /// Creates the topic with two partitions.
    pub(crate) fn create(&self, cluster: &KafkaCluster, options: &str) {
        self.done(&format!("topic create $T --partitions 2 {options}"));
        await_that("the topic exists", || self.replicas(cluster).len() == 2);
    }

    pub(crate) fn spawn(&self, line: &str) -> Child {
        let line = line.replace("$T", &self.topic);
        self.operator.spawn(&line.split_whitespace().collect::<Vec<_>>())
    }

    pub(crate) fn run(&self, line: &str) -> Ended {
        end(self.spawn(line))
    }

    #[track_caller]
    pub(crate) fn done(&self, line: &str) -> String {
        self.run(line).expect(0).stdout
    }

    /// Runs the first `zmsctl` command that follows a colon in `text`, up to the end of its line.
    pub(crate) fn paste(&self, text: &str) -> Ended {
        self.run(text.split_once(": zmsctl ").unwrap().1.lines().next().unwrap())
    }

    pub(crate) fn start(&self, options: &str) -> Background {
        Background(Some(self.spawn(&format!("topic migrate $T --to b {QUICK} {options}"))))
    }

    pub(crate) fn migrate(&self, options: &str) -> Ended {
        self.start(options).wait()
    }

    #[track_caller]
    pub(crate) fn produce(&self, lines: &str) {
        self.operator.feed(&["produce", &self.topic], lines).expect(0);
    }

    /// Starts an SDK consumer and waits for its registration.
    pub(crate) fn consume(&self, group: &str) -> Background {
        let consumer = Background(Some(self.spawn(&format!("consume {group}"))));
        await_that("the consumer is registered", || {
            self.done(&format!("clients --group {group}")).contains("zmsctl")
        });
        consumer
    }

    /// Waits until the migration's status satisfies `holds`.
    pub(crate) fn await_status(&self, holds: impl Fn(&Value) -> bool) {
        await_that("the migration has the expected status", || {
            holds(&self.run("migrate status $T -o json").json(&[]))
        });
    }

    /// The number of replicas of each partition.
    pub(crate) fn replicas(&self, cluster: &KafkaCluster) -> Vec<usize> {
        let metadata = admin(cluster).inner().fetch_metadata(None, TIMEOUT).unwrap();
        let topics = metadata.topics().iter().filter(|topic| topic.name() == self.topic);
        topics
            .flat_map(|topic| topic.partitions().iter().map(|partition| partition.replicas().len()))
            .collect()
    }

    /// The topic's own settings as `name=value`, sorted by name.
    pub(crate) fn overrides(&self, cluster: &KafkaCluster) -> Vec<String> {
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
    pub(crate) fn configure(&self, cluster: &KafkaCluster, name: &str, value: &str) {
        let (admin, change) =
            (admin(cluster), AlterConfig::new(ResourceSpecifier::Topic(&self.topic)).set(name, value));
        block_on(admin.alter_configs([&change], &AdminOptions::new())).unwrap().remove(0).unwrap();
        await_that("the setting applies", || self.overrides(cluster) == [format!("{name}={value}")]);
    }
}

/// A process that is killed when dropped.
pub(crate) struct Background(pub(crate) Option<Child>);

impl Background {
    pub(crate) fn child(&mut self) -> &mut Child {
        self.0.as_mut().unwrap()
    }

    /// Shuts it down cleanly.
    pub(crate) fn stop(mut self) -> Ended {
        interrupt(self.child());
        self.wait()
    }

    pub(crate) fn wait(mut self) -> Ended {
        end(self.0.take().unwrap())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

pub(crate) fn client(cluster: &KafkaCluster) -> ClientConfig {
    ClientConfig::new().set("bootstrap.servers", cluster.direct_bootstrap()).clone()
}

pub(crate) fn admin(cluster: &KafkaCluster) -> AdminClient<DefaultClientContext> {
    client(cluster).create().unwrap()
}

pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

/// Returns the check with this status whose detail contains `words`.
#[track_caller]
pub(crate) fn check<'a>(output: &'a Value, status: &str, words: &str) -> &'a Value {
    let mut checks = output["checks"].as_array().unwrap().iter();
    let found =
        checks.find(|check| check["status"] == status && check["detail"].as_str().unwrap().contains(words));
    found.unwrap_or_else(|| panic!("no {status} with {words:?}: {:#}", output["checks"]))
}
