//! Starts each kind of consumer in one group.

use std::{
    process::Stdio,
    sync::mpsc::{SyncSender, TryRecvError, sync_channel},
    thread,
    time::Duration,
};

use rdkafka::{
    consumer::{BaseConsumer, Consumer},
    groups::GroupInfo,
};
use zms_integration_tests::{
    cli::{Background, admin, block_on, client},
    deployment::Deployment,
    java,
    recorder::Recorder,
    services::{KafkaCluster, KafkaVersion, Shared},
    wait::{TIMEOUT, await_that},
};
use zms_sdk::{Subscriber, Subscription, Zms, registry::ZooKeeper};
use zms_sdk_client::registry::port::Registry;

/// A topic with four partitions on cluster `a`, and a group of the same name.
pub(super) struct Group {
    pub(super) fixture: Deployment,
    pub(super) cluster: &'static KafkaCluster,
    /// The handler of the SDK members.
    handled: Recorder,
}

impl Group {
    pub(super) fn new(cluster: &'static KafkaCluster, format: &str) -> Self {
        let fixture = Deployment::empty();
        for line in [
            &format!("cluster add a --bootstrap {}", cluster.direct_bootstrap()),
            &format!("cluster add b --bootstrap {}", Shared::get().b().direct_bootstrap()),
            "topic create $T --cluster a --partitions 4 --register",
            "group add $T --topic $T",
        ] {
            fixture.done(&format!("{line} --format {format}"));
        }
        await_that("the topic exists", || fixture.replicas(cluster).len() == 4);
        Self { fixture, cluster, handled: Recorder::new() }
    }

    pub(super) fn sdk(&self) -> Subscription {
        self.sdk_with(|subscriber| subscriber)
    }

    pub(super) fn sdk_with(&self, configure: impl FnOnce(Subscriber) -> Subscriber) -> Subscription {
        block_on(async {
            let builder = Zms::builder().zookeeper(&self.fixture.operator.registry).without_snapshot();
            let zms = builder.instance(Shared::unique("sdk")).connect().await.unwrap();
            let subscriber =
                zms.subscribe(self.fixture.topic.as_str()).property("heartbeat.interval.ms", "300");
            self.handled.attach_blocking(configure(subscriber)).await
        })
    }

    /// Starts a plain rdkafka consumer, which leaves when the result is dropped.
    pub(super) fn rdkafka(&self, assignor: Option<&str>) -> SyncSender<()> {
        let mut config = client(self.cluster);
        config.set("group.id", &self.fixture.topic).set("heartbeat.interval.ms", "300");
        config.set("auto.offset.reset", "earliest").set("auto.commit.interval.ms", "100");
        if let Some(assignor) = assignor {
            config.set("partition.assignment.strategy", assignor);
        }
        let consumer: BaseConsumer = config.create().unwrap();
        consumer.subscribe(&[&self.fixture.topic]).unwrap();
        let (guard, dropped) = sync_channel(0);
        thread::spawn(move || {
            while dropped.try_recv() == Err(TryRecvError::Empty) {
                consumer.poll(Duration::from_millis(50));
            }
        });
        guard
    }

    /// Starts a plain Java consumer, which leaves when it is waited for.
    pub(super) fn java(&self, version: KafkaVersion, assignors: Option<&str>) -> Background {
        let mut java = java::command(version, "PlainConsumer");
        java.args([&self.cluster.direct_bootstrap(), &self.fixture.topic, &self.fixture.topic])
            .args(assignors);
        Background::start(java.stdin(Stdio::piped()))
    }

    pub(super) fn register(&self, version: &str, data: &'static str) -> ZooKeeper {
        let path = format!("/zms/consumergroup/{}/10.0.0.1||other||{version}||2026||1", self.fixture.topic);
        let registry = self.fixture.operator.connect();
        block_on(registry.register(&path, data.into())).unwrap();
        registry
    }

    /// Waits until the coordinator reports a stable group of this size with this assignor.
    #[track_caller]
    pub(super) fn await_members(&self, count: usize, assignor: &str) {
        self.await_group(&format!("{count} members use {assignor}"), |group| match group.state() {
            "Stable" => group.protocol() == assignor && group.members().len() == count,
            state => state == "Empty" && count == 0,
        });
    }

    pub(super) fn await_first_member(&self) {
        self.await_group("a member has joined", |group| !matches!(group.state(), "Empty" | "Dead"));
    }

    #[track_caller]
    fn await_group(&self, what: &str, holds: impl Fn(&GroupInfo) -> bool) {
        let admin = admin(self.cluster);
        await_that(what, || {
            let list = admin.inner().fetch_group_list(Some(&self.fixture.topic), TIMEOUT);
            list.is_ok_and(|list| list.groups().iter().any(&holds))
        });
    }

    pub(super) fn handled(&self) -> Vec<(i32, i64)> {
        self.handled.deliveries().iter().map(|it| (it.partition(), it.offset())).collect()
    }
}

/// Shuts a member down, and asserts that it has never reported a failure.
#[track_caller]
pub(super) fn stop(member: &Subscription) {
    block_on(member.shutdown(TIMEOUT)).unwrap();
    let failure = block_on(member.failures().next());
    assert!(failure.is_none(), "{failure:?}");
}
