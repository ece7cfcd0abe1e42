//! The servers of a campaign, and the programs that it runs on them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::thread;
use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use zms_core::metadata::path;
use zms_core::migration::Record;
use zms_sdk::admin::{ClusterMeta, Format, GroupMeta, Safety};
use zms_sdk::{ClusterName, GroupName, TopicName};

use super::timeline::{Effect, Timeline};
use super::{PATIENCE, POLL, ensure, fail, join, until};
use crate::deployment::Deployment;
use crate::multiprocess::journal::{Span, now};
use crate::multiprocess::{Process, ProcessSpec, READY, Role, Service};
use crate::proxy::Proxy;
use crate::services::{
    KafkaBuilder, KafkaCluster, Shared, ZooKeeperEnsemble, ZooKeeperVersion, in_own_session, run_directory,
};

/// The names of the clusters. Elsewhere a cluster is an index into these.
pub(super) const CLUSTERS: [&str; 2] = ["a", "b"];
/// How many topics are created or deleted at a time.
const CONCURRENCY: usize = 5;
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The executables of a campaign.
#[derive(Clone, Debug)]
pub struct Programs {
    harness: PathBuf,
    zmsctl: PathBuf,
}

impl Programs {
    /// Uses `harness` for [child processes](ProcessSpec), and the `zmsctl` in its directory.
    ///
    /// # Errors
    /// If there is no such `zmsctl`.
    pub fn beside(harness: &Path) -> Result<Self, String> {
        let zmsctl = harness.with_file_name("zmsctl");
        ensure(zmsctl.exists(), || format!("{} is missing; `./dev chaos` builds it", zmsctl.display()))?;
        Ok(Self { harness: harness.to_owned(), zmsctl })
    }
}

/// A topic and one of its groups.
#[derive(Clone, Debug)]
pub(super) struct Topic {
    pub(super) name: TopicName,
    pub(super) group: GroupName,
}

impl Topic {
    pub(super) fn dead_letter_topic(&self) -> TopicName {
        TopicName::new(format!("dlq.{}", self.group)).expect("a topic's name")
    }
}

/// Two Kafka clusters and a `ZooKeeper` ensemble. Child processes reach the ensemble through proxies.
#[derive(Debug)]
pub(super) struct Site {
    programs: Programs,
    runtime: Handle,
    directory: PathBuf,
    log: File,
    connect: String,
    counts: Mutex<BTreeMap<String, u64>>,
    pub(super) timeline: Mutex<Timeline>,
    pub(super) deployment: Deployment,
    pub(super) ensemble: ZooKeeperEnsemble,
    pub(super) registry_proxies: Vec<Proxy>,
}

impl Site {
    pub(super) fn start(programs: Programs, kafka: KafkaBuilder) -> Self {
        let directory = run_directory("campaign").expect("a directory can be created");
        println!("logs and journals: {}", directory.display());
        // Kafka's default. The harness's shorter one expires when six brokers share two cores with a restart.
        let kafka = kafka.property("broker.session.timeout.ms", "9000");
        let (ensemble, [a, b]) = thread::scope(|scope| {
            let clusters = CLUSTERS.map(|_| scope.spawn(|| kafka.clone().start().expect("Kafka starts")));
            let ensemble =
                ZooKeeperEnsemble::start([ZooKeeperVersion::default(); 3]).expect("ZooKeeper starts");
            (ensemble, clusters.map(join))
        });
        let runtime = Handle::current();
        let clusters = [(CLUSTERS[0], &a), (CLUSTERS[1], &b)];
        let deployment =
            runtime.block_on(Deployment::at(Format::Json, &ensemble.connect_string(), &clusters));
        for (name, cluster) in deployment.clusters() {
            let identify = |meta: &mut ClusterMeta| meta.kafka_id = Some(cluster.id().to_owned());
            runtime.block_on(deployment.admin().set_cluster(name, identify)).expect("the cluster is changed");
        }
        let registry_proxies: Vec<_> = ensemble
            .servers()
            .iter()
            .map(|server| Proxy::start(server.port()).expect("a port is free"))
            .collect();
        let addresses: Vec<_> = registry_proxies.iter().map(Proxy::address).collect();
        let log = File::options().create(true).append(true).open(directory.join("campaign.txt"));
        Self {
            programs,
            runtime,
            log: log.expect("a log can be written"),
            directory,
            connect: deployment.connect_string_at(&addresses.join(",")),
            counts: Mutex::default(),
            timeline: Mutex::default(),
            deployment,
            ensemble,
            registry_proxies,
        }
    }

    /// Lets child processes reach the ensemble directly, for a campaign that measures time.
    pub(super) fn without_registry_proxies(mut self) -> Self {
        self.registry_proxies.clear();
        self.deployment.connect_string().clone_into(&mut self.connect);
        self
    }

    pub(super) fn cluster(&self, index: usize) -> &KafkaCluster {
        &self.deployment.clusters()[index].1
    }

    /// Returns the proxies in front of a cluster's brokers.
    pub(super) fn broker_proxies(&self, cluster: usize) -> impl Iterator<Item = &Proxy> + Clone {
        self.cluster(cluster).brokers().iter().filter_map(|broker| broker.proxy())
    }

    pub(super) fn subdirectory(&self, name: &str) -> PathBuf {
        let path = self.directory.join(name);
        fs::create_dir_all(&path).expect("a directory can be created");
        path
    }

    /// Appends a line to the campaign's log, with the time of day in UTC as in the other logs, and that of the journals.
    pub(super) fn log(&self, text: &str) {
        let day = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let (seconds, millis) = (day.as_secs() % 86_400, day.subsec_millis());
        let clock = format!("{:02}:{:02}:{:02}.{millis:03}", seconds / 3600, seconds / 60 % 60, seconds % 60);
        let _ = (&self.log).write_all(format!("{clock} {:.1?} {text}\n", now()).as_bytes());
    }

    /// Counts a fault or an operation.
    pub(super) fn count(&self, what: &str) {
        *self.counts.lock().entry(what.to_owned()).or_default() += 1;
    }

    pub(super) fn counts(&self) -> BTreeMap<String, u64> {
        self.counts.lock().clone()
    }

    /// Creates topics on both clusters. They are registered on `home`, with the other cluster as their standby.
    pub(super) fn create_topics(&self, count: usize, home: usize, partitions: i32) -> Vec<Topic> {
        let create = async |_| {
            let name =
                self.deployment.add_topic_on(&self.deployment.clusters()[home].0, "topic", partitions).await;
            Topic { group: self.deployment.add_group(&name).await, name }
        };
        let topics: Vec<_> =
            self.runtime.block_on(stream::iter(0..count).map(create).buffered(CONCURRENCY).collect());
        self.set_standby(topics.iter().map(|topic| topic.name.as_str()), 1 - home);
        topics
    }

    /// Creates the dead-letter topic of a topic's group, which gets the topic's standby.
    pub(super) fn create_dead_letter_topic(&self, topic: &Topic, home: usize) {
        let name = topic.dead_letter_topic();
        self.cluster(home).create_topic(name.as_str(), 1).expect("a new topic is created");
        let added = self.deployment.admin().add_topic(
            &name,
            Format::Json,
            &self.deployment.clusters()[home].0,
            |_| (),
        );
        self.runtime.block_on(added).expect("a new topic is added");
        self.set_standby([topic.name.as_str()].into_iter(), 1 - home);
    }

    /// Registers an existing topic without a standby, and waits for the registry if that is down.
    pub(super) fn register_topic(&self, topic: &TopicName, home: usize) {
        let admin = self.deployment.admin();
        let home = &self.deployment.clusters()[home].0;
        until(PATIENCE, || match self.runtime.block_on(admin.add_topic(topic, Format::Json, home, |_| ())) {
            Ok(_) => Ok(()),
            // An attempt that has lost its connection may have succeeded.
            Err(error) => ensure(self.runtime.block_on(admin.topic(topic)).is_ok(), || error.to_string()),
        });
    }

    /// Returns a topic with a further group, which is a broadcast group.
    pub(super) fn add_broadcast_group(&self, topic: &Topic) -> Topic {
        let group = GroupName::new(Shared::unique("broadcast")).expect("a group's name");
        let broadcast = |meta: &mut GroupMeta| meta.broadcast = true;
        let added = self.deployment.admin().add_group(&group, Format::Json, &topic.name, broadcast);
        self.runtime.block_on(added).expect("a new group is added");
        Topic { name: topic.name.clone(), group }
    }

    pub(super) fn set_standby<'a>(&self, topics: impl Iterator<Item = &'a str>, standby: usize) {
        let mut arguments = vec!["topic", "set", "--standby", CLUSTERS[standby]];
        arguments.extend(topics);
        self.set_up(&arguments);
    }

    /// Repeats a command of `zmsctl` until it succeeds.
    pub(super) fn set_up(&self, arguments: &[&str]) {
        until(PATIENCE, || {
            let status = Self::wait(&mut self.zmsctl("set-up", arguments));
            ensure(status.success(), || {
                format!("`zmsctl {}` fails: {}", arguments.join(" "), self.last_lines("set-up"))
            })
        });
    }

    pub(super) fn delete_topics(&self, topics: &[Topic]) {
        let admin = self.deployment.admin();
        self.runtime.block_on(async {
            for Topic { name, group } in topics {
                admin.remove_group(group, Safety::Forced).await.expect("the group is removed");
                admin.remove_topic(name, Safety::Forced).await.expect("the topic is removed");
            }
        });
        thread::scope(|scope| {
            for chunk in topics.chunks(topics.len().div_ceil(CONCURRENCY).max(1)) {
                scope.spawn(move || {
                    for (topic, cluster) in chunk.iter().flat_map(|topic| [(topic, 0), (topic, 1)]) {
                        self.cluster(cluster)
                            .delete_topic(topic.name.as_str())
                            .expect("the topic is deleted");
                    }
                });
            }
        });
    }

    /// Reads migration records. A missing one is idle, and `None` means that the registry has not answered.
    pub(super) fn records<'a>(&self, topics: impl Iterator<Item = &'a Topic>) -> Vec<Option<Record>> {
        let read = async |topic: &Topic| {
            let path = path::migration(&topic.name);
            let node = tokio::time::timeout(READ_TIMEOUT, self.deployment.registry().read(&path))
                .await
                .ok()?
                .ok()?;
            Some(
                node.and_then(|node| Record::parse(&path, &node.data).expect("the record is valid"))
                    .unwrap_or_default(),
            )
        };
        self.runtime.block_on(join_all(topics.map(read)))
    }

    pub(super) fn record(&self, topic: &Topic) -> Option<Record> {
        self.records([topic].into_iter()).pop().flatten()
    }

    /// Returns the cluster that the topic's entry names, if the registry answers.
    pub(super) fn home(&self, topic: &Topic) -> Option<usize> {
        let read =
            async { tokio::time::timeout(READ_TIMEOUT, self.deployment.admin().topic(&topic.name)).await };
        let home: ClusterName = self.runtime.block_on(read).ok()?.ok()?.cluster;
        CLUSTERS.iter().position(|name| *name == home.as_str())
    }

    /// Starts `zmsctl`. Its output is appended to the log `name`.
    pub(super) fn zmsctl(&self, name: &str, arguments: &[&str]) -> Process {
        self.log(&format!("{name}: zmsctl {}", arguments.join(" ")));
        self.launch(name, in_own_session(&self.programs.zmsctl).env("ZMS_ZK", &self.connect).args(arguments))
    }

    /// Starts a service under a new name. One that cannot start, as during a registry outage, is tried again.
    ///
    /// `follow` gets the name of every attempt before it starts, when its empty journals exist. A member handles messages
    /// from its first subscription on, even if a later one fails.
    pub(super) fn service(&self, prefix: &str, service: &Service, mut follow: impl FnMut(&str)) -> Process {
        until(PATIENCE, || {
            let (name, began) = (Shared::unique(prefix), now());
            let journal = self.subdirectory(&name);
            for file in service.journals() {
                File::create(journal.join(file)).expect("a journal can be created");
            }
            follow(&name);
            let spec = ProcessSpec {
                connect: self.connect.clone(),
                journal,
                name: name.clone(),
                topic: String::new(),
                role: Role::Service(service.clone()),
            };
            let spec = serde_json::to_string(&spec).expect("the specification is serializable");
            let mut process =
                self.launch(&name, in_own_session(&self.programs.harness).args(["process", &spec]));
            let started = self.await_start(&mut process, || self.has_printed(&name, READY));
            if started.is_err() {
                self.log(&format!("{name} has not started"));
                if matches!(service, Service::Consume(_)) {
                    self.timeline.lock().add(Effect::MemberCrash, Span::since(began));
                }
            }
            started.map(|()| process)
        })
    }

    /// Waits until `is_ready` succeeds. Returns an error if the process exits first.
    pub(super) fn await_start(
        &self,
        process: &mut Process,
        is_ready: impl Fn() -> Result<(), String>,
    ) -> Result<(), String> {
        let has_started = until(PATIENCE, || match process.exit_status() {
            Some(_) => Ok(false),
            None => is_ready().map(|()| true),
        });
        let name = process.name();
        ensure(has_started, || format!("{name} does not start: {}", self.last_lines(name)))?;
        self.log(&format!("{name} has started"));
        Ok(())
    }

    fn launch(&self, name: &str, command: &mut Command) -> Process {
        if std::env::var_os("RUST_LOG").is_none() {
            command.env("RUST_LOG", "warn,zms_sdk=info,zmsctl=info");
        }
        Process::start_logged(name, command, &self.log_of(name))
    }

    /// Waits for a process to exit.
    pub(super) fn wait(process: &mut Process) -> ExitStatus {
        until(PATIENCE, || process.exit_status().ok_or_else(|| format!("{} has not exited", process.name())))
    }

    /// Shuts services down, and fails the campaign unless they exit with 0.
    pub(super) fn stop(&self, mut services: Vec<Process>) {
        services.iter_mut().for_each(Process::close_input);
        for service in &mut services {
            let status = Self::wait(service);
            if !status.success() {
                fail(format!(
                    "{} has shut down with {status}: {}",
                    service.name(),
                    self.last_lines(service.name())
                ));
            }
        }
    }

    /// Fails the campaign if a process has exited by itself.
    pub(super) fn assert_running(&self, process: &mut Process) {
        if let Some(status) = process.exit_status() {
            fail(format!("{} has ended with {status}: {}", process.name(), self.last_lines(process.name())));
        }
    }

    fn log_of(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}.log"))
    }

    pub(super) fn output(&self, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.log_of(name)).unwrap_or_default()).into_owned()
    }

    pub(super) fn has_printed(&self, name: &str, line: &str) -> Result<(), String> {
        ensure(self.output(name).lines().any(|found| found == line), || {
            format!("{name} has not printed `{line}`")
        })
    }

    fn last_lines(&self, name: &str) -> String {
        let output = self.output(name);
        let lines: Vec<_> = output.lines().collect();
        lines[lines.len().saturating_sub(5)..].join("\n")
    }

    /// Fails the campaign if a thread or task of a child process has panicked, which the process may survive.
    pub(super) fn assert_no_panics(&self) {
        for file in fs::read_dir(&self.directory).expect("the directory exists").flatten() {
            let file = file.file_name();
            let Some(name) = file.to_str().and_then(|file| file.strip_suffix(".log")) else { continue };
            let output = self.output(name);
            let mut panic = output.lines().skip_while(|line| !line.contains(" panicked at "));
            if let Some(place) = panic.next() {
                fail(format!("{name}: {place} {}", panic.next().unwrap_or_default()));
            }
        }
    }

    /// Restarts servers, and waits again if a busy machine exceeds their start timeout.
    pub(super) fn restart<E: ToString>(restart: impl Fn() -> Result<(), E>) {
        until(PATIENCE, || restart().map_err(|error| error.to_string()).inspect_err(|_| thread::sleep(POLL)));
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if thread::panicking() || std::env::var_os("ZMS_KEEP_LOGS").is_some() {
            eprintln!("the logs and journals are in {}", self.directory.display());
        } else {
            let _ = fs::remove_dir_all(&self.directory);
        }
    }
}
