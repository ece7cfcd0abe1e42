//! Services as processes of their own, at rates that a test's process could not look at message by message: they write
//! [journals](journal), which survive `kill -9` and are judged together at the end.

mod coordinator;
pub mod journal;
mod journal_set;
mod monitor;
mod process;
mod report;
mod role;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use zms_core::metadata::path;
use zms_core::migration::{Phase, Record};
use zms_sdk::spi::SharedRegistry;
use zms_sdk::{GroupName, TopicName};

use journal::Journal;
use journal_set::{Books, Scribe};
use monitor::Lookout;

use crate::deployment::Deployment;
use crate::guarantees::Kept;
use crate::services::run_directory;
use crate::wait::{TIMEOUT, eventually};

pub use process::Process;
pub use report::{Failures, Findings, GroupFindings, Standstill};
pub use role::{Errand, Order, Part};

/// A topic, its groups, and the processes that send and handle.
#[derive(Debug)]
pub struct Fleet {
    program: PathBuf,
    directory: PathBuf,
    connect: String,
    registry: SharedRegistry,
    topic: TopicName,
    groups: Vec<GroupName>,
    books: Mutex<Books>,
    lookout: Lookout,
}

impl Fleet {
    /// A new topic and new groups on the estate's first cluster. `program` takes an [`Order`] as JSON behind the word
    /// `part`.
    ///
    /// # Panics
    /// When the estate refuses.
    pub async fn new(program: &Path, deployment: &Deployment, partitions: i32, groups: usize) -> Self {
        let topic = deployment.topic("moved", partitions).await;
        let mut names = Vec::new();
        for _ in 0..groups {
            names.push(deployment.group(&topic).await);
        }
        let directory = run_directory("fleet").expect("a directory can be made");
        let mut books = Books::of_groups(names.iter().map(ToString::to_string));
        let mut begin = |scribe, name: &str| {
            let path = directory.join(name);
            let journal = Journal::open(&path).expect("a journal can be begun");
            books.add(scribe, &path);
            Arc::new(journal)
        };
        let phases = begin(Scribe::Topic, "phases");
        let positions = names.iter().map(|group| {
            let journal = begin(Scribe::Group(group.to_string()), &format!("positions-of-{group}"));
            (deployment.places(&topic, group, partitions), journal)
        });
        let lookout = Lookout::begin(deployment, &topic, phases, positions.collect());
        Self {
            program: program.to_owned(),
            connect: deployment.connect_string().to_owned(),
            registry: Arc::clone(deployment.registry()),
            directory,
            topic,
            groups: names,
            books: Mutex::new(books),
            lookout,
        }
    }

    /// The topic.
    pub fn topic(&self) -> &TopicName {
        &self.topic
    }

    /// The groups.
    pub fn groups(&self) -> &[GroupName] {
        &self.groups
    }

    /// Starts a process for one of the parts; they all see the registry by the same way.
    ///
    /// # Panics
    /// When it does not get to work.
    pub async fn start(&self, name: &str, part: Part) -> Process {
        self.start_by(&self.connect, name, part).await
    }

    /// The same with another way to the registry.
    ///
    /// # Panics
    /// When it does not get to work.
    pub async fn start_by(&self, connect: &str, name: &str, part: Part) -> Process {
        let group = match &part {
            Part::Handle { group, .. } => Some(group.clone()),
            Part::Send { .. } | Part::Move { .. } => None,
        };
        let (connect, topic) = (connect.to_owned(), self.topic.to_string());
        let order = |journal| Order { connect, name: name.to_owned(), topic, journal, part };
        let command = |journal: PathBuf| {
            let order = serde_json::to_string(&order(journal)).expect("an order is plain data");
            let mut command = Command::new(&self.program);
            command.args(["part", &order]);
            command
        };
        self.launch(name, group, command).await
    }

    /// Starts any program that writes a [journal], prints `ready` when it is at work, and ends when its standard input
    /// does. It is a member of a group, or else a sender.
    ///
    /// # Panics
    /// When it does not get to work.
    pub async fn launch(
        &self,
        name: &str,
        group: Option<String>,
        command: impl FnOnce(PathBuf) -> Command,
    ) -> Process {
        let journal = self.journal(name, group.map_or(Scribe::Topic, Scribe::Group));
        let (name, mut command) = (name.to_owned(), command(journal));
        let started = tokio::task::spawn_blocking(move || Process::start(&name, &mut command)).await;
        started.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    fn journal(&self, name: &str, scribe: Scribe) -> PathBuf {
        let path = self.directory.join(name);
        Journal::open(&path).expect("a journal can be begun");
        self.books().add(scribe, &path);
        path
    }

    /// Waits until every group has handled so many more messages on a cluster.
    ///
    /// # Panics
    /// When they do not within the limit of the wait.
    pub async fn until_handled(&self, more: u64, cluster: &str) {
        let handled = || {
            self.books().look();
            self.books().handled_on(cluster)
        };
        let before = handled();
        eventually(&format!("messages are handled on {cluster}"), || handled() >= before + more).await;
    }

    /// The record of the topic's present or last move.
    ///
    /// # Panics
    /// When the registry does not answer within the limit of the wait, or the record cannot be read.
    pub async fn record(&self) -> Option<Record> {
        let path = path::migration(&self.topic);
        let limit = Instant::now() + TIMEOUT;
        loop {
            match self.registry.read(&path).await {
                Ok(node) => return Record::parse(&path, &node?.data).expect("the record can be read"),
                Err(error) => assert!(Instant::now() < limit, "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Whether the topic's last move was seen in this phase, or past it.
    pub fn has_reached(&self, phase: &Phase) -> bool {
        self.lookout.has_reached(phase)
    }

    /// Waits until the topic's last move is in this phase, or past it.
    ///
    /// # Panics
    /// When it does not get there within the limit of the wait.
    pub async fn until_phase(&self, phase: &Phase) {
        eventually(&format!("the move is in phase {phase}"), || self.lookout.has_reached(phase)).await;
    }

    /// Waits until every group has handled everything acknowledged so far.
    ///
    /// # Panics
    /// When they have not within the limit of the wait.
    pub async fn settled(&self) {
        let is_settled = || {
            self.books().look();
            self.books().outstanding() == 0
        };
        eventually("everything acknowledged is handled", is_settled).await;
    }

    /// What the journals come to. All processes have to have ended.
    ///
    /// # Panics
    /// When a journal cannot be read.
    pub fn judge(self, kept: &[Kept]) -> Findings {
        drop(self.lookout);
        let books = self.books.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
        let findings = tokio::task::block_in_place(|| books.judge(kept));
        if findings.verdict().is_ok() {
            let _ = std::fs::remove_dir_all(&self.directory);
        } else {
            eprintln!("the journals are in {}", self.directory.display());
        }
        findings
    }

    fn books(&self) -> std::sync::MutexGuard<'_, Books> {
        self.books.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}
