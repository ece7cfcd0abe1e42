//! The stand-in for a service that uses ZMS's Java client.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tempfile::NamedTempFile;

use crate::guarantees::Record;
use crate::multiprocess::Process;
use crate::multiprocess::journal::{Entry, Span, Tail};
use crate::services::{KafkaVersion, Shared};

/// Builder for a Java process that behaves like a ZMS client, on kafka-clients 2.2.1.
#[derive(Clone, Debug)]
#[must_use]
pub struct ZmsService {
    arguments: [String; 3],
    name: String,
    rate: u32,
    is_ordered: bool,
    dies_at_restart: bool,
    stalls_while: PathBuf,
}

impl ZmsService {
    /// Configures a producer that sends numbered messages over 16 keys.
    pub fn producer(connect: &str, topic: &str) -> Self {
        Self::new(["produce", connect, topic])
    }

    /// Configures a member of `group`.
    pub fn consumer(connect: &str, group: &str) -> Self {
        Self::new(["consume", connect, group])
    }

    fn new(arguments: [&str; 3]) -> Self {
        let (arguments, name) = (arguments.map(str::to_owned), Shared::unique("java"));
        Self {
            arguments,
            name,
            rate: 100,
            is_ordered: false,
            dies_at_restart: false,
            stalls_while: PathBuf::new(),
        }
    }

    /// Sets the name that the producer writes into its messages. Registrations always use ZMS's fixed names.
    pub fn name(self, name: &str) -> Self {
        Self { name: name.to_owned(), ..self }
    }

    /// Sets the producer's messages per second. The default is 100.
    pub fn rate(self, rate: u32) -> Self {
        Self { rate, ..self }
    }

    /// Makes the consumer handle each partition in order, like ZMS's `isOrderly`.
    pub fn ordered(self) -> Self {
        Self { is_ordered: true, ..self }
    }

    /// Makes the consumer leave its group at the first record after a restart, and stay registered. A race in ZMS's
    /// client has this effect at random.
    pub fn dies_at_restart(self) -> Self {
        Self { dies_at_restart: true, ..self }
    }

    /// Makes the client read its route, and then wait with its watch and its registration until `file` is
    /// deleted. [`start`](Self::start) returns once the route has been read.
    pub fn stalls_while(self, file: &Path) -> Self {
        Self { stalls_while: file.to_owned(), ..self }
    }

    /// Returns the command for [`ProcessWorkload::launch`](crate::multiprocess::ProcessWorkload::launch).
    pub fn command(&self, journal: &Path) -> Command {
        let properties = [
            format!("name={}", self.name),
            format!("rate={}", self.rate),
            format!("ordered={}", self.is_ordered),
            format!("diesAtRestart={}", self.dies_at_restart),
            format!("stallWhile={}", self.stalls_while.display()),
        ];
        let mut java = super::command_with_properties(KafkaVersion::V2_2, "zms.Service", &properties);
        java.args(&self.arguments).arg(journal);
        java
    }

    /// Starts the process and blocks until it has registered and, if it is a consumer, polled once.
    ///
    /// # Panics
    /// When the service fails to start.
    pub fn start(&self) -> RunningService {
        let journal = NamedTempFile::new().expect("a journal can be created");
        let tail = Tail::open(journal.path()).expect("the journal can be read");
        let process = Process::start(&self.name, &mut self.command(journal.path()));
        let events = Events { tail, acknowledged: Vec::new(), handled: Vec::new(), failed: Vec::new() };
        RunningService { process: Mutex::new(process), events: Mutex::new(events) }
    }
}

/// A message that was acknowledged or handled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The cluster that stores the message.
    pub cluster: String,
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// The end of the send or handler call, on the clock of [`journal::now`](crate::multiprocess::journal::now).
    pub time: Duration,
}

/// A started [`ZmsService`]. Dropping it kills the process.
#[derive(Debug)]
pub struct RunningService {
    process: Mutex<Process>,
    events: Mutex<Events>,
}

#[derive(Debug)]
struct Events {
    tail: Tail,
    acknowledged: Vec<Event>,
    handled: Vec<Event>,
    failed: Vec<String>,
}

impl RunningService {
    /// Returns the messages that brokers have acknowledged so far.
    pub fn acknowledged(&self) -> Vec<Event> {
        self.events().acknowledged.clone()
    }

    /// Returns the messages that the consumer has handled so far.
    pub fn handled(&self) -> Vec<Event> {
        self.events().handled.clone()
    }

    /// Returns the exception of each failed send.
    pub fn failed(&self) -> Vec<String> {
        self.events().failed.clone()
    }

    /// Shuts the service down and blocks until it has exited. Its events remain available.
    pub fn stop(&self) {
        self.process.lock().stop();
    }

    fn events(&self) -> MutexGuard<'_, Events> {
        let event = |span: Span, Record { at, .. }| Event {
            cluster: at.cluster,
            partition: at.partition,
            offset: at.offset,
            time: span.ended,
        };
        let mut events = self.events.lock();
        while let Some(entry) = events.tail.read() {
            match entry {
                Entry::Acknowledged { span, record } => events.acknowledged.push(event(span, record)),
                Entry::Handled { span, record } => events.handled.push(event(span, record)),
                Entry::Failed { error, .. } => events.failed.push(error),
                Entry::Committed { .. } | Entry::Entered { .. } => {}
            }
        }
        events
    }
}
