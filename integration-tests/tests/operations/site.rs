//! Two clusters that our registry shares with another team's.

use std::{collections::BTreeMap, sync::Arc, thread, time::Duration};

use parking_lot::Mutex;
use zms_integration_tests::{
    cli::{Background, Exited, Operator, block_on},
    guarantees::Log,
    kafka::read_log,
    services::{KafkaCluster, RocketMqCluster, RocketMqVersion, SlowGroups, ZooKeeperServer},
    wait::{TIMEOUT, retry},
};
use zms_sdk_client::engine::{ClusterAdmin, Engine, Engines, LogRange};
use zms_sdk_operator::admin::Admin;

use crate::commands::{DRAWN, READ_ONLY};

/// Everything else refers to a cluster by its index here.
pub(crate) const CLUSTERS: [&str; 2] = ["a", "b"];

/// Reads a topic on one cluster without the SDK. It owns the clusters.
type LogReader = Arc<dyn Fn(&str, usize) -> Log + Send + Sync>;

/// A fault that affects only one command, so that the other seeds are not disturbed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The brokers take longer than `--wait` to describe the topic's plain group.
    SlowGroup,
    /// A broker does not respond, by the indexes of its cluster and of itself.
    SilentBroker(usize, usize),
    SilentCluster(usize),
}

pub(crate) struct Servers {
    broker: &'static str,
    replication: usize,
    bootstraps: [String; 2],
    /// The other teams' registries.
    theirs: ZooKeeperServer,
    log_reader: LogReader,
    /// Empty on `RocketMQ`.
    kafka: Vec<KafkaCluster>,
    slow_groups: SlowGroups,
    /// How often each good verdict has been held against the truth.
    pub(crate) verdicts: Arc<Mutex<BTreeMap<&'static str, u64>>>,
}

impl Servers {
    pub(crate) fn kafka(brokers: usize) -> Self {
        let clusters = start_both(|| {
            let builder = KafkaCluster::builder()
                .brokers(brokers)
                .proxied()
                .property("default.replication.factor", brokers.to_string())
                .property("group.initial.rebalance.delay.ms", "0")
                // No broker fails here, so a busy machine must not get one fenced.
                .property("broker.session.timeout.ms", "120000")
                .property("auto.create.topics.enable", "false");
            builder.start().unwrap()
        });
        let bootstraps = clusters.each_ref().map(KafkaCluster::bootstrap);
        let kafka = clusters.to_vec();
        let read = move |topic: &str, at: usize| read_log(&clusters[at].direct_bootstrap(), topic);
        let servers = Self { kafka, ..Self::new("kafka", brokers, bootstraps, Arc::new(read)) };
        servers.kafka.iter().for_each(|cluster| servers.slow_groups.install(cluster));
        servers
    }

    pub(crate) fn rocketmq(version: RocketMqVersion) -> Self {
        let clusters = start_both(|| RocketMqCluster::builder(version).start().unwrap());
        let bootstraps = clusters.each_ref().map(RocketMqCluster::bootstrap);
        let read = move |topic: &str, at: usize| clusters[at].brokers()[0].read_log(topic);
        Self::new("rocketmq", 1, bootstraps, Arc::new(read))
    }

    fn new(broker: &'static str, replication: usize, bootstraps: [String; 2], log_reader: LogReader) -> Self {
        Self {
            broker,
            replication,
            bootstraps,
            theirs: ZooKeeperServer::start().unwrap(),
            log_reader,
            kafka: Vec::new(),
            slow_groups: SlowGroups::default(),
            verdicts: Arc::default(),
        }
    }
}

/// The registries of one seed.
pub(crate) struct Site {
    pub(crate) seed: u64,
    /// Each seed has its own, which it restores.
    pub(crate) zookeeper: ZooKeeperServer,
    pub(crate) operator: Operator,
    pub(crate) other_team: Operator,
    pub(crate) admins: [Arc<dyn ClusterAdmin>; 2],
    pub(crate) is_kafka: bool,
    pub(crate) replication: usize,
    /// The `cluster add` of each cluster.
    pub(crate) registrations: [String; 2],
    log_reader: LogReader,
    kafka: Vec<KafkaCluster>,
    slow_groups: SlowGroups,
    verdicts: Arc<Mutex<BTreeMap<&'static str, u64>>>,
}

impl Site {
    pub(crate) fn on(servers: &Servers, seed: u64) -> Self {
        let Servers { broker, replication, bootstraps, theirs, log_reader, kafka, slow_groups, verdicts } =
            servers;
        let zookeeper = ZooKeeperServer::start().unwrap();
        let [operator, other_team] = [&zookeeper, theirs]
            .map(|server| Operator { registry: format!("{}/team{seed}", server.connect_string()) });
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
            zookeeper,
            operator,
            other_team,
            admins,
            is_kafka,
            replication: *replication,
            registrations,
            log_reader: Arc::clone(log_reader),
            kafka: kafka.clone(),
            slow_groups: slow_groups.clone(),
            verdicts: Arc::clone(verdicts),
        }
    }

    /// Prints a line of the seed's history.
    pub(crate) fn log(&self, line: &str) {
        println!("seed {}: {line}", self.seed);
    }

    /// Starts a command of ours, with JSON output.
    pub(crate) fn start(&self, line: &str) -> Background {
        self.start_with_wait(line, "60s")
    }

    fn start_with_wait(&self, line: &str, wait: &str) -> Background {
        let is_drawn = DRAWN.iter().any(|command| line.starts_with(command));
        assert!(
            is_drawn || READ_ONLY.iter().any(|command| line.starts_with(command)),
            "{line} is not listed"
        );
        if is_drawn && !line.ends_with("--plan") {
            self.log(&format!("  zmsctl {line}"));
        }
        let arguments: Vec<_> = line.split_whitespace().chain(["--wait", wait, "-o", "json"]).collect();
        self.operator.background(&arguments)
    }

    /// Runs a command with a short `--wait`, which the fault outlasts.
    pub(crate) fn run_under(&self, fault: Fault, plain_group: &str, line: &str) -> Exited {
        self.log(&format!("  under {fault:?}: zmsctl {line}"));
        let start = || self.start_with_wait(line, "2s");
        let brokers = match fault {
            Fault::SlowGroup => return self.slow_groups.during(plain_group, || start().wait()),
            Fault::SilentBroker(cluster, broker) => &self.kafka(cluster).brokers()[broker..=broker],
            Fault::SilentCluster(cluster) => self.kafka(cluster).brokers(),
        };
        let proxies = || brokers.iter().map(|broker| broker.proxy().unwrap());
        let command = start();
        let pid = command.pid();
        proxies().for_each(|proxy| proxy.refuse(pid));
        let ended = command.wait();
        proxies().for_each(|proxy| proxy.admit(pid));
        ended
    }

    pub(crate) fn kafka(&self, cluster: usize) -> &KafkaCluster {
        &self.kafka[cluster]
    }

    pub(crate) fn count(&self, verdict: &'static str) {
        *self.verdicts.lock().entry(verdict).or_default() += 1;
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
        let records = self.read_log(topic, cluster).unwrap();
        records.iter().map(|record| (record.payload.parse().unwrap(), record.offset)).collect()
    }

    pub(crate) fn read_log(&self, topic: &str, cluster: usize) -> Log {
        (self.log_reader)(topic, cluster)
    }

    pub(crate) fn cluster_of(&self, topic: &str) -> usize {
        let rows = self.done(&format!("topic list {topic} --no-broker-checks")).json();
        CLUSTERS.iter().position(|name| rows[0]["cluster"] == *name).unwrap()
    }
}

fn start_both<T: Send>(start: impl Fn() -> T + Sync) -> [T; 2] {
    thread::scope(|scope| [scope.spawn(&start), scope.spawn(&start)].map(|it| it.join().unwrap()))
}
