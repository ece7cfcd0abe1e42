//! Producers, members and coordinators as child processes. Each writes a [journal] that survives `kill -9`, and the
//! journals are checked together at the end. This sustains higher rates than checking each message as it happens.

mod coordinator;
pub mod journal;
mod journal_set;
mod monitor;
mod plain;
mod process;
mod report;
mod role;
mod sends;
mod service;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use zms_core::metadata::path;
use zms_core::migration::{Phase, Record};
use zms_sdk::{ClusterName, GroupName, Subscriber, Subscription, TopicName, Zms};
use zms_sdk_client::registry::port::SharedRegistry;

use journal::{Entry, Journal, now};
use journal_set::{JournalScope, JournalSet};
use monitor::MigrationMonitor;

use crate::deployment::Deployment;
use crate::guarantees::Check;
use crate::services::{KafkaCluster, Shared, run_directory};
use crate::wait::{TIMEOUT, eventually, eventually_drained, eventually_some_within};

pub use coordinator::MigrationTask;
pub use process::Process;
pub(crate) use process::{ASSIGNED, READY};
pub(crate) use report::SICK;
pub use report::{Failures, GroupReport, Pauses, WorkloadReport};
pub use role::{ProcessSpec, Role};
pub(crate) use sends::check_sends;
pub use service::{Members, Service, Traffic};

/// A topic, its groups, and the child processes that produce and consume it.
#[derive(Debug)]
pub struct ProcessWorkload {
    program: PathBuf,
    directory: PathBuf,
    connect: String,
    registry: SharedRegistry,
    topic: TopicName,
    groups: Vec<GroupName>,
    journals: Mutex<JournalSet>,
    phases: Arc<Journal>,
    monitor: MigrationMonitor,
    /// The clusters whose logs the final check reads.
    compared_clusters: Option<Vec<(ClusterName, KafkaCluster)>>,
}

impl ProcessWorkload {
    /// Creates a topic and groups on the first cluster. `program` must accept the arguments `process SPEC`, where
    /// `SPEC` is a [`ProcessSpec`] as JSON.
    ///
    /// # Panics
    /// If the topic or a group cannot be created.
    pub async fn new(program: &Path, deployment: &Deployment, partitions: i32, groups: usize) -> Self {
        let topic = deployment.add_topic("migrated", partitions).await;
        let mut names = Vec::new();
        for _ in 0..groups {
            names.push(deployment.add_group(&topic).await);
        }
        let directory = run_directory("workload").expect("a directory can be created");
        let mut journals = JournalSet::of_groups(names.iter().map(ToString::to_string));
        let mut create_journal = |scope, name: &str| {
            let path = directory.join(name);
            let journal = Journal::open(&path).expect("a journal can be created");
            journals.add(scope, &path);
            Arc::new(journal)
        };
        let phases = create_journal(JournalScope::Topic, "phases");
        let offsets = names.iter().map(|group| {
            let journal =
                create_journal(JournalScope::Group(group.to_string()), &format!("offsets-of-{group}"));
            (deployment.offset_queries(&topic, group, partitions), journal)
        });
        let monitor = MigrationMonitor::start(deployment, &topic, Arc::clone(&phases), offsets.collect());
        Self {
            program: program.to_owned(),
            connect: deployment.connect_string().to_owned(),
            registry: Arc::clone(deployment.registry()),
            directory,
            topic,
            groups: names,
            journals: Mutex::new(journals),
            phases,
            monitor,
            compared_clusters: None,
        }
    }

    /// Makes [`check`](Self::check) also compare the result of each send with the logs of the deployment's
    /// clusters, whose brokers must all be running by then.
    #[must_use]
    pub fn with_log_check(self, deployment: &Deployment) -> Self {
        Self { compared_clusters: Some(deployment.clusters().to_vec()), ..self }
    }

    /// Returns the topic.
    pub fn topic(&self) -> &TopicName {
        &self.topic
    }

    /// Returns the groups.
    pub fn groups(&self) -> &[GroupName] {
        &self.groups
    }

    /// Starts a child process in a role.
    ///
    /// # Panics
    /// If the process does not become ready.
    pub async fn start(&self, name: &str, role: Role) -> Process {
        self.start_with_registry(&self.connect, name, role).await
    }

    /// Like [`start`](Self::start), with another connect string, such as a proxy's.
    ///
    /// # Panics
    /// If the process does not become ready.
    pub async fn start_with_registry(&self, connect: &str, name: &str, role: Role) -> Process {
        let group = role.group().map(str::to_owned);
        let (connect, topic) = (connect.to_owned(), self.topic.to_string());
        let spec = |journal| ProcessSpec { connect, name: name.to_owned(), topic, journal, role };
        let command = |journal: PathBuf| {
            let spec = serde_json::to_string(&spec(journal)).expect("the specification is serializable");
            let mut command = Command::new(&self.program);
            command.args(["process", &spec]);
            command
        };
        self.launch(name, group, command).await
    }

    /// Starts any program that writes a [journal], prints `ready` and exits when its standard input closes. It is a
    /// member of `group`, or a producer if that is `None`.
    ///
    /// # Panics
    /// If the process does not become ready.
    pub async fn launch(
        &self,
        name: &str,
        group: Option<String>,
        command: impl FnOnce(PathBuf) -> Command,
    ) -> Process {
        let journal = self.journal(name, group.map_or(JournalScope::Topic, JournalScope::Group));
        let (name, mut command) = (name.to_owned(), command(journal));
        let started = tokio::task::spawn_blocking(move || Process::start(&name, &mut command)).await;
        started.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    /// Joins `group` inside this process, where the test can inspect the member. It writes a journal as a
    /// child does, and takes 1 ms for each message.
    ///
    /// # Panics
    /// If it cannot join.
    pub async fn member(
        &self,
        zms: &Zms,
        group: &GroupName,
        options: impl FnOnce(Subscriber) -> Subscriber,
    ) -> Subscription {
        let path = self.journal(&Shared::unique("member"), JournalScope::Group(group.to_string()));
        let journal = Arc::new(Journal::open(&path).expect("the journal exists"));
        let subscriber = options(zms.subscribe(group.as_str()));
        role::join(subscriber, |_| Duration::from_millis(1), journal).await.expect("the group can be joined")
    }

    fn journal(&self, name: &str, scope: JournalScope) -> PathBuf {
        let path = self.directory.join(name);
        Journal::open(&path).expect("a journal can be created");
        self.journals.lock().add(scope, &path);
        path
    }

    /// Returns the journals, read up to their current ends.
    fn current(&self) -> MutexGuard<'_, JournalSet> {
        let mut journals = self.journals.lock();
        journals.poll();
        journals
    }

    /// Returns the smallest number of messages that any group has handled on a cluster.
    pub fn handled_on(&self, cluster: &str) -> u64 {
        self.current().handled_on(cluster)
    }

    /// Returns the number of offsets that the groups' last journaled commits list as done.
    pub fn listed_done(&self) -> usize {
        self.current().listed_done()
    }

    /// Waits until the journals have the commits that the brokers hold now.
    ///
    /// # Panics
    /// If nothing is committed, or a cluster with commits does not respond in time.
    pub async fn until_commits_are_journaled(&self) {
        // The first response may belong to a request that was sent before this call.
        for _ in 0..2 {
            let asked = Some(now());
            eventually("the commits are journaled", || self.current().commits_seen_since() > asked).await;
        }
    }

    /// Waits until every group has handled `more` additional messages on a cluster.
    ///
    /// # Panics
    /// If that does not happen in time.
    pub async fn until_handled(&self, more: u64, cluster: &str) {
        let handled = || self.handled_on(cluster);
        let before = handled();
        eventually(&format!("messages are handled on {cluster}"), || handled() >= before + more).await;
    }

    /// Runs `switch`, and reports the pauses that overlap it as those of a migration.
    pub async fn as_migration(&self, switch: impl Future<Output = ()>) {
        let enter = |phase: Phase| {
            self.phases.append(&Entry::Entered { at: now(), phase: phase.to_string(), round: 0 });
        };
        enter(Phase::Drain);
        switch.await;
        enter(Phase::Idle);
    }

    /// Waits until every group has handled everything acknowledged so far, or nothing more for `patience`.
    pub async fn until_nothing_is_handled(&self, patience: Duration) {
        let outstanding = || self.current().outstanding();
        let mut before = u64::MAX;
        while (1..before).contains(&outstanding()) {
            before = outstanding();
            tokio::time::sleep(patience).await;
        }
    }

    /// Returns the record of the topic's current or last migration.
    ///
    /// # Panics
    /// If the registry does not respond in time, or the record is invalid.
    pub async fn record(&self) -> Option<Record> {
        let path = path::migration(&self.topic);
        let read = || async { self.registry.read(&path).await.ok() };
        let node = eventually_some_within(TIMEOUT, "the registry responds", read).await;
        Record::parse(&path, &node?.data).expect("the record can be read")
    }

    /// Returns `true` if the last migration has reached or passed `phase`.
    pub fn has_reached(&self, phase: &Phase) -> bool {
        self.monitor.has_reached(phase)
    }

    /// Waits until the last migration has reached or passed `phase`.
    ///
    /// # Panics
    /// If that does not happen in time.
    pub async fn until_phase(&self, phase: &Phase) {
        eventually(&format!("the migration is in phase {phase}"), || self.monitor.has_reached(phase)).await;
    }

    /// Waits until every group has handled everything acknowledged so far.
    ///
    /// # Panics
    /// If that does not happen in time.
    pub async fn until_all_handled(&self) {
        let outstanding = || self.current().outstanding();
        eventually_drained("everything acknowledged is handled", outstanding).await;
    }

    /// Checks the journals. All processes must have exited.
    ///
    /// # Panics
    /// When a journal cannot be read.
    pub fn check(self, guarantees: &[Check]) -> WorkloadReport {
        drop(self.monitor);
        let journals = self.journals.into_inner();
        let report = tokio::task::block_in_place(|| {
            let paths = journals.of_topic();
            let mut report = journals.check(guarantees);
            report.sends = self.compared_clusters.map(|clusters| check_sends(&self.topic, &paths, &clusters));
            report
        });
        if report.verdict().is_ok() {
            let _ = std::fs::remove_dir_all(&self.directory);
        } else {
            eprintln!("the journals are in {}", self.directory.display());
        }
        report
    }
}
