//! Two clusters that our registry shares with another team's.

use std::{any::Any, collections::BTreeMap, sync::Arc, thread, time::Duration};

use rdkafka::{
    ClientConfig, Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    error::KafkaError,
};
use zms_integration_tests::{
    cli::{Background, Exited, Operator, block_on},
    services::{KafkaCluster, RocketMqCluster, RocketMqVersion, ZooKeeperServer},
    wait::{TIMEOUT, await_some, retry},
};
use zms_sdk::{
    admin::Admin,
    spi::{ClusterAdmin, Engine, Engines, LogRange},
};

use crate::commands::{DRAWN, READ_ONLY};

/// Everything else refers to a cluster by its index here.
pub(crate) const CLUSTERS: [&str; 2] = ["a", "b"];

pub(crate) struct Servers {
    broker: &'static str,
    replication: usize,
    bootstraps: [String; 2],
    zookeeper: ZooKeeperServer,
    _clusters: Box<dyn Any + Sync>,
}

impl Servers {
    pub(crate) fn kafka(brokers: usize) -> Self {
        let clusters = start_both(|| {
            let builder = KafkaCluster::builder()
                .brokers(brokers)
                .property("default.replication.factor", brokers.to_string())
                .property("group.initial.rebalance.delay.ms", "0")
                // No broker fails here, so a busy machine must not get one fenced.
                .property("broker.session.timeout.ms", "120000")
                .property("auto.create.topics.enable", "false");
            builder.start().unwrap()
        });
        Self::new("kafka", brokers, clusters.each_ref().map(KafkaCluster::bootstrap), Box::new(clusters))
    }

    pub(crate) fn rocketmq(version: RocketMqVersion) -> Self {
        let clusters = start_both(|| RocketMqCluster::builder(version).start().unwrap());
        Self::new("rocketmq", 1, clusters.each_ref().map(RocketMqCluster::bootstrap), Box::new(clusters))
    }

    fn new(
        broker: &'static str,
        replication: usize,
        bootstraps: [String; 2],
        clusters: Box<dyn Any + Sync>,
    ) -> Self {
        Self {
            broker,
            replication,
            bootstraps,
            zookeeper: ZooKeeperServer::start().unwrap(),
            _clusters: clusters,
        }
    }
}

/// The registries of one seed.
pub(crate) struct Site {
    pub(crate) seed: u64,
    pub(crate) operator: Operator,
    pub(crate) other_team: Operator,
    pub(crate) admins: [Arc<dyn ClusterAdmin>; 2],
    pub(crate) is_kafka: bool,
    pub(crate) replication: usize,
    /// The `cluster add` of each cluster.
    pub(crate) registrations: [String; 2],
    bootstraps: [String; 2],
}

impl Site {
    pub(crate) fn on(servers: &Servers, seed: u64) -> Self {
        let Servers { broker, replication, bootstraps, zookeeper, .. } = servers;
        let [operator, other_team] = ["ours", "theirs"]
            .map(|chroot| Operator { registry: format!("{}/{chroot}{seed}", zookeeper.connect_string()) });
        let registrations = [0, 1].map(|at| {
            format!(
                "cluster add {} --broker {broker} --bootstrap {} --pool main",
                CLUSTERS[at], bootstraps[at]
            )
        });
        for line in &registrations {
            operator.run_line(line).expect(0);
            other_team.run_line(line).expect(0);
        }
        let registry = Admin::new(Arc::new(operator.connect()));
        let admins = CLUSTERS.map(|name| {
            let name = name.parse().unwrap();
            let engines = Engines::default();
            let spec = engines.resolve(&name, &block_on(registry.cluster(&name)).unwrap()).unwrap();
            engines.open_admin(&spec).unwrap()
        });
        let is_kafka = *broker == "kafka";
        Self {
            seed,
            operator,
            other_team,
            admins,
            is_kafka,
            replication: *replication,
            registrations,
            bootstraps: bootstraps.clone(),
        }
    }

    /// Prints a line of the seed's history.
    pub(crate) fn log(&self, line: &str) {
        println!("seed {}: {line}", self.seed);
    }

    /// Starts a command of ours, with JSON output.
    pub(crate) fn start(&self, line: &str) -> Background {
        let is_drawn = DRAWN.iter().any(|command| line.starts_with(command));
        assert!(
            is_drawn || READ_ONLY.iter().any(|command| line.starts_with(command)),
            "{line} is not listed"
        );
        if is_drawn {
            self.log(&format!("  zmsctl {line}"));
        }
        let arguments: Vec<_> = line.split_whitespace().chain(["--wait", "60s", "-o", "json"]).collect();
        self.operator.background(&arguments)
    }

    /// Runs a command that may refuse, but must not fail otherwise.
    #[track_caller]
    pub(crate) fn attempt(&self, line: &str) -> Exited {
        let ended = self.start(line).wait();
        assert!([0, 5].contains(&ended.code), "{line}: {ended:?}");
        if ended.code != 0 {
            self.log("    refused");
        }
        ended
    }

    #[track_caller]
    pub(crate) fn done(&self, line: &str) -> Exited {
        self.start(line).wait().expect(0)
    }

    /// Returns no ranges if the topic does not exist on the cluster.
    pub(crate) fn logs(&self, topic: &str, cluster: usize) -> Vec<LogRange> {
        let admin = &self.admins[cluster];
        let topic = topic.parse().unwrap();
        // A topic that has just been created may lack a leader.
        let read =
            || admin.topic(&topic, TIMEOUT)?.map_or(Ok(Vec::new()), |_| admin.log_ranges(&topic, TIMEOUT));
        retry(TIMEOUT, Duration::from_millis(100), read).unwrap()
    }

    /// Reads the committed messages of a Kafka topic. An interrupted history copy leaves aborted ones too.
    pub(crate) fn offsets_by_number(&self, topic: &str, cluster: usize) -> BTreeMap<u64, i64> {
        let reader: BaseConsumer = ClientConfig::new()
            .set("bootstrap.servers", &self.bootstraps[cluster])
            .set("group.id", "ledger")
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "true")
            .create()
            .unwrap();
        let mut unread: Vec<i32> = (0..).take(self.logs(topic, cluster).len()).collect();
        let mut starts = TopicPartitionList::new();
        for partition in &unread {
            starts.add_partition_offset(topic, *partition, Offset::Beginning).unwrap();
        }
        reader.assign(&starts).unwrap();
        let mut offsets = BTreeMap::new();
        while !unread.is_empty() {
            match await_some("the copy is read", || reader.poll(Duration::from_secs(1))) {
                Err(KafkaError::PartitionEOF(ended)) => unread.retain(|partition| *partition != ended),
                record => {
                    let record = record.unwrap();
                    let number = str::from_utf8(record.payload().unwrap()).unwrap().parse().unwrap();
                    offsets.insert(number, record.offset());
                }
            }
        }
        offsets
    }

    pub(crate) fn cluster_of(&self, topic: &str) -> usize {
        let rows = self.done(&format!("topic list {topic} --no-broker-checks")).json();
        CLUSTERS.iter().position(|name| rows[0]["cluster"] == *name).unwrap()
    }
}

fn start_both<T: Send>(start: impl Fn() -> T + Sync) -> [T; 2] {
    thread::scope(|scope| [scope.spawn(&start), scope.spawn(&start)].map(|it| it.join().unwrap()))
}
