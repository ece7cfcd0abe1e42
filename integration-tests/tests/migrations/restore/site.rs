//! A registry of its own with two topics under load. The first group has a retry and a dead-letter topic.

use std::{sync::Arc, time::Duration};

use tempfile::TempDir;
use zms_integration_tests::{
    child,
    cli::{Operator, Server},
    deployment::{Deployment, LoadProducer, Pace, Workload},
    documents::scripts,
    guarantees::Check,
    kafka::await_group_coordinator,
    services::{KafkaCluster, Shared, ZooKeeperServer},
    wait::{await_that, block_on, retry},
};
use zms_sdk::{Message, RetryPolicy, Subscription, Zms, consumer::Exhausted, migration::MigrationOptions};
use zms_sdk_operator::migration::{CoordinatorConfig, Migrator};

/// Covers the minute for which a topic rests after a migration.
const PROTECTION_TIMEOUT: Duration = Duration::from_secs(180);

pub(super) struct Site {
    /// Each has a group of the same name.
    pub(super) topics: [String; 2],
    producers: Vec<LoadProducer>,
    members: Vec<Subscription>,
    workloads: Vec<Workload>,
    services: Vec<Zms>,
    pub(super) zookeeper: ZooKeeperServer,
    b: KafkaCluster,
    /// Holds the services' snapshot and the export.
    directory: TempDir,
}

impl Site {
    pub(super) fn without_services(b: KafkaCluster) -> Self {
        let site = Self {
            topics: ["orders", "invoices"].map(Shared::unique),
            producers: Vec::new(),
            members: Vec::new(),
            workloads: Vec::new(),
            services: Vec::new(),
            zookeeper: ZooKeeperServer::start().unwrap(),
            b,
            directory: tempfile::tempdir().unwrap(),
        };
        let fixture = site.fixture();
        for (name, cluster) in [("a", Shared::get().a()), ("b", &site.b)] {
            fixture.done(&format!("cluster add {name} --bootstrap {}", cluster.direct_bootstrap()));
        }
        for (topic, links) in site.topics.iter().zip(["--retries --dead-letters", ""]) {
            fixture.done(&format!("topic create {topic} --cluster a --partitions 2 --register"));
            fixture.done(&format!("group add {topic} --topic {topic} {links}"));
        }
        site
    }

    /// Cluster b is the test's own, so that it can fail.
    pub(super) fn start() -> Self {
        let mut site = Self::without_services(KafkaCluster::start(1).unwrap());
        site.workloads =
            site.topics.iter().map(|topic| Workload::named(&[topic], topic, Check::CLEAN)).collect();
        site.start_another_service();
        let policy = RetryPolicy::new().attempts(2).then(Exhausted::DeadLetter).via_retry_topic();
        let (zms, workloads) = (&site.services[0], &site.workloads);
        site.members = vec![
            block_on(workloads[0].member_with(zms, |subscriber| subscriber.retry(policy))),
            block_on(workloads[1].member_with(zms, |subscriber| subscriber)),
        ];
        site.await_progress();
        await_group_coordinator(&site.b);
        site
    }

    pub(super) fn fixture(&self) -> Deployment {
        Deployment::of(Operator { registry: self.zookeeper.connect_string() })
    }

    /// Starts a producer of each topic, with the snapshot that the earlier services have written.
    pub(super) fn start_another_service(&mut self) {
        let builder = Zms::builder().zookeeper(self.zookeeper.connect_string());
        let zms = block_on(builder.snapshot_directory(self.directory.path()).connect()).unwrap();
        for workload in &self.workloads {
            let load =
                workload.load(&format!("service{}", self.services.len())).keys(4).pace(Pace::PerSecond(20));
            self.producers.push(block_on(load.start(&[&zms])));
        }
        self.services.push(zms);
        self.producers.iter().for_each(|producer| block_on(producer.until_progress(5)));
    }

    pub(super) fn migrate(&self, topic: &str, options: MigrationOptions) {
        let second = Duration::from_secs(1);
        let config =
            CoordinatorConfig { rest: Duration::ZERO, linger: second, lag: second, ..Default::default() };
        let migrator = Migrator::with(Arc::new(self.fixture().operator.connect()), config);
        block_on(async { migrator.start(&topic.parse().unwrap(), options).end().await }).unwrap();
    }

    /// Migrates all topics to b, and retires the first on a.
    pub(super) fn migrate_everything(&self) {
        std::thread::scope(|scope| {
            for topic in &self.topics {
                scope.spawn(|| self.migrate(topic, to("b")));
            }
        });
        let retire = format!("topic retire {} --cluster a --accept-auto-creation --yes", self.topics[0]);
        await_that("the copy is retired", || self.fixture().run(&retire).code == 0);
        self.await_progress();
    }

    fn await_progress(&self) {
        self.producers.iter().for_each(|producer| block_on(producer.until_progress(5)));
        for workload in &self.workloads {
            let handled = workload.handled().count();
            await_that("the group handles messages", || workload.handled().count() > handled);
        }
    }

    pub(super) fn await_reconnection(&self) {
        await_that("the first service has reconnected", || self.services[0].status().routing.reconnects > 0);
        self.await_progress();
    }

    /// Runs the manual's script that is `words`, or else the first that contains them. `names` replace its
    /// examples.
    #[track_caller]
    pub(super) fn follow(&self, words: &str, names: &[(&str, &str)]) {
        let scripts = scripts("docs/restoring.md");
        let script =
            scripts.iter().filter(|it| it.contains(words)).min_by_key(|it| it.trim() != words).expect(words);
        let script =
            names.iter().fold(script.clone(), |script, (example, ours)| script.replace(example, ours));
        let mut shell = self.fixture().operator.shell(&script);
        shell
            .env("ZMS_KAFKA_A", Shared::get().a().direct_bootstrap())
            .env("ZMS_KAFKA_B", self.b.direct_bootstrap());
        let exited = child::run(shell.current_dir(&self.directory));
        println!("{}{}", exited.stderr, exited.stdout);
        exited.expect(0);
    }

    /// Migrates the first topic back to a, and has a controller fail the second over to its fenced copy there.
    pub(super) fn assert_changes_reach_every_client(mut self) {
        let (fixture, [first, second]) = (self.fixture(), self.topics.clone());
        self.migrate(&first, to("a"));
        self.await_progress();
        fixture.done(&format!("topic set {second} --standby a"));
        let _controller = Server::start(&fixture.operator);
        let is_protected = || {
            let shown = fixture.run(&format!("topic show {second} -o json")).json();
            (shown["failover"] == "protected").then_some(()).ok_or(shown)
        };
        retry(PROTECTION_TIMEOUT, Duration::from_secs(1), is_protected).unwrap();
        // A failover repeats the sends in flight and leaves the backlog behind, so the load ends first.
        self.assert_nothing_is_lost();
        self.b.kill();
        for zms in &self.services {
            let receipt = block_on(zms.send(&second, Message::new("after the failover"))).unwrap();
            assert_eq!(receipt.cluster.as_str(), "a");
        }
        let handled = || self.workloads[1].handled().foreign();
        await_that("the group has followed the failover", || handled() >= self.services.len() as u64);
    }

    /// Ends the load, and returns the number of messages in each topic.
    pub(super) fn assert_nothing_is_lost(&mut self) -> Vec<u64> {
        for producer in self.producers.drain(..) {
            block_on(producer.finish_without_failures());
        }
        self.workloads.iter().for_each(|workload| block_on(workload.assert_handled_once()));
        self.workloads.iter().map(|workload| workload.handled().count()).collect()
    }
}

pub(super) fn to(cluster: &str) -> MigrationOptions {
    MigrationOptions::to(cluster.parse().unwrap())
}
