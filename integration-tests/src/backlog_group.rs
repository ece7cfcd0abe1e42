//! A group that works off a [`Backlog`] with default settings. Each member is a process of its own, so that
//! its memory can be measured.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a failure in a helper fails the test")]

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read, Write},
    path::PathBuf,
    process::{self, Stdio},
    sync::atomic::{AtomicU64, Ordering::SeqCst},
    thread,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use zms_sdk::{Delivery, Zms};

use crate::{
    child::Background,
    deployment::CLOSE_TIMEOUT,
    isolation,
    kafka::Backlog,
    resources::peak_resident,
    wait::{block_on, eventually_drained},
};

/// The workers of each member.
pub const WORKERS: usize = 8;
const MEMORY_LIMIT: usize = 256 << 20;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Job {
    registry: String,
    group: String,
    handler_time: Duration,
    /// All members append to this file, so it has their handler calls in order.
    journal: PathBuf,
}

/// The test from which members are started.
#[derive(Debug)]
pub struct MemberProgram(String);

impl MemberProgram {
    /// Must be the first call of a test. In a member's process, it runs the member and does not return.
    pub fn of_this_test() -> Self {
        if let Some(job) = isolation::argument() {
            run_member(&serde_json::from_str(&job).unwrap());
            process::exit(0);
        }
        Self(thread::current().name().unwrap().to_owned())
    }

    /// Starts the first member of a group.
    pub fn start(&self, registry: &str, group: &str, handler_time: Duration) -> BacklogGroup {
        let journal = NamedTempFile::new().unwrap();
        let job = Job {
            registry: registry.into(),
            group: group.into(),
            handler_time,
            journal: journal.path().into(),
        };
        let mut group = BacklogGroup {
            test: self.0.clone(),
            job,
            members: Vec::new(),
            journal,
            unparsed: Vec::new(),
            handled: BTreeMap::new(),
            most_calls: BTreeMap::new(),
        };
        group.add_member();
        group
    }
}

/// The running members, and what they have handled.
#[derive(Debug)]
pub struct BacklogGroup {
    test: String,
    job: Job,
    members: Vec<Background>,
    journal: NamedTempFile,
    unparsed: Vec<u8>,
    /// The number of messages by partition.
    handled: BTreeMap<u64, u64>,
    /// The highest number of concurrent handler calls by process.
    most_calls: BTreeMap<u64, u64>,
}

impl BacklogGroup {
    /// Starts a further member.
    pub fn add_member(&mut self) {
        let mut command = isolation::command(&self.test, &serde_json::to_string(&self.job).unwrap());
        command.args(["--exact", "--include-ignored"]);
        self.members.push(Background::start(command.stdin(Stdio::piped()).stdout(Stdio::null())));
    }

    /// Returns the number of handled messages. Fails if one was skipped, repeated or reordered.
    pub fn handled(&mut self) -> u64 {
        self.journal.read_to_end(&mut self.unparsed).unwrap();
        let calls = self.unparsed.as_chunks::<8>().0.as_chunks::<4>().0;
        for call in calls {
            let [member, concurrent, partition, number] = call.map(u64::from_le_bytes);
            let next = self.handled.entry(partition).or_default();
            assert_eq!(number, *next, "the order of partition {partition}");
            *next += 1;
            let most = self.most_calls.entry(member).or_default();
            *most = concurrent.max(*most);
        }
        let parsed = size_of_val(calls);
        self.unparsed.drain(..parsed);
        self.handled.values().sum()
    }

    /// Waits until at least `count` messages are handled.
    pub async fn await_handled(&mut self, count: u64) {
        eventually_drained("the messages are handled", || count.saturating_sub(self.handled())).await;
    }

    /// Returns the number of partitions of which a message has been handled.
    pub fn partitions_served(&self) -> usize {
        self.handled.len()
    }

    /// Expects every member to have used all its workers and less than 256 MiB, and closes the members.
    /// Returns the number of handled messages.
    pub fn finish(mut self) -> u64 {
        for member in &mut self.members {
            let peak = peak_resident(member.pid()).unwrap();
            println!("a member has used {} MiB", peak >> 20);
            assert!(peak < MEMORY_LIMIT);
            assert_eq!(self.most_calls.get(&member.pid().into()), Some(&(WORKERS as u64)));
            member.close_input();
        }
        for member in self.members.drain(..) {
            member.wait().expect(0);
        }
        self.handled()
    }
}

/// Consumes until the standard input ends.
fn run_member(job: &Job) {
    let journal = File::options().append(true).open(&job.journal).unwrap();
    let handler_time = job.handler_time;
    let running = AtomicU64::new(0);
    let handler = move |message: Delivery| {
        let concurrent = running.fetch_add(1, SeqCst) + 1;
        thread::sleep(handler_time);
        let number = message.payload().and_then(Backlog::number_of).unwrap();
        let call = [process::id().into(), concurrent, message.partition().unsigned_abs().into(), number];
        (&journal).write_all(call.map(u64::to_le_bytes).as_flattened()).unwrap();
        running.fetch_sub(1, SeqCst);
    };
    let zms = block_on(Zms::builder().zookeeper(&job.registry).without_snapshot().connect()).unwrap();
    let _subscription =
        block_on(zms.subscribe(&job.group).workers(WORKERS).handle_blocking(handler)).unwrap();
    io::copy(&mut io::stdin(), &mut io::sink()).unwrap();
    block_on(zms.close(CLOSE_TIMEOUT)).unwrap();
}
