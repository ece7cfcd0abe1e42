//! Members of two releases that share a retry topic.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::Write,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use tempfile::NamedTempFile;
use zms_integration_tests::{
    cli::{Background, Repeating},
    deployment::Deployment,
    services::Shared,
    wait::{TIMEOUT, await_that, block_on},
};
use zms_sdk::Zms;

use crate::{
    release::Release::{self, Current, Previous, V0_1_2},
    retry_member::{self, Call},
};

/// The delays of each message's retries, in milliseconds. Version 0.1.2 uses three partitions for them.
const PAYLOADS: [&str; 6] = ["[50]", "[3000]", "[]", "[900,2000]", "[5500]", "[1500,0,400]"];

#[test]
fn a_retry_of_either_release_runs_on_either_and_is_neither_lost_nor_early() {
    share_retries(Previous);
}

#[test]
fn retries_are_shared_with_version_0_1_2_which_chooses_other_partitions() {
    share_retries(V0_1_2);
}

fn share_retries(earlier: Release) {
    let deployment = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    for line in [
        "group add $T --topic $T",
        "topic create dlq.$T --cluster a --partitions 1 --register",
        "topic create retry.$T --cluster a --partitions 18 --register",
        "group add retry.$T --topic retry.$T",
    ] {
        earlier.done(&deployment, line);
    }
    let journal = Journal(NamedTempFile::new().unwrap());
    let member = start_member(earlier, &deployment, &journal);
    let mut producer = Background::start(earlier.command(&deployment, "produce $T").stdin(Stdio::piped()));
    let mut input = producer.input();
    let sent = Arc::new(AtomicUsize::new(0));
    let next = Arc::clone(&sent);
    let feeder = Repeating::every(Duration::from_millis(50), move || {
        writeln!(input, "{}", PAYLOADS[next.fetch_add(1, SeqCst) % PAYLOADS.len()]).unwrap();
    });
    journal.await_retries(earlier, earlier);

    // The assignment decides who reads what while both run. A member that stops leaves its retries to the
    // other.
    let current =
        block_on(Zms::builder().zookeeper(&deployment.operator.registry).without_snapshot().connect());
    let current = current.unwrap();
    let _subscription = block_on(retry_member::join(&current, &deployment.topic, journal.0.path())).unwrap();
    await_both(earlier, &deployment, &journal);
    member.wait().expect(0);
    journal.await_retries(earlier, Current);
    journal.await_retries(Current, Current);

    let member = start_member(earlier, &deployment, &journal);
    await_both(earlier, &deployment, &journal);
    block_on(current.close(TIMEOUT)).unwrap();
    journal.await_retries(Current, earlier);

    drop(feeder);
    producer.wait().expect(0);
    await_that("every message has succeeded", || {
        let succeeded = journal.calls().into_iter().filter(|call| call.delay.is_none());
        succeeded.map(|call| call.origin).collect::<BTreeSet<_>>().len() == sent.load(SeqCst)
    });
    member.wait().expect(0);
    for [failed, retry] in retries(&journal.calls()) {
        assert!(retry.at >= failed.at + failed.delay.unwrap(), "{retry:?} is early after {failed:?}");
    }
}

fn start_member(earlier: Release, deployment: &Deployment, journal: &Journal) -> Background {
    let mut command = deployment.operator.program(earlier.installed("retry_member"));
    Background::start(command.arg(&deployment.topic).arg(journal.0.path()).stdin(Stdio::piped()))
}

/// Waits until both members own partitions of both topics, and each has then failed messages with long
/// delays.
fn await_both(earlier: Release, deployment: &Deployment, journal: &Journal) {
    for group in ["$T", "retry.$T"] {
        await_that(&format!("{group} has two members"), || {
            let lag = earlier.done(deployment, &format!("group lag {group} -o json")).json();
            let owners = lag.as_array().unwrap().iter().filter_map(|partition| partition["member"].as_str());
            owners.collect::<BTreeSet<_>>().len() == 2
        });
    }
    let before = journal.calls().len();
    await_that("both members store retries", || {
        let calls = journal.calls();
        let long = || calls[before..].iter().filter(|call| call.delay >= Some(Duration::from_secs(3)));
        [earlier, Current]
            .iter()
            .all(|release| long().filter(|call| release_of(call) == *release).count() >= 10)
    });
}

/// The handler calls of all members.
struct Journal(NamedTempFile);

impl Journal {
    fn calls(&self) -> Vec<Call> {
        let text = fs::read_to_string(&self.0).unwrap();
        let complete = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        complete.map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    fn await_retries(&self, writer: Release, reader: Release) {
        await_that(&format!("{reader:?} runs a retry of {writer:?}"), || {
            retries(&self.calls()).iter().any(|pair| pair.map(release_of) == [writer, reader])
        });
    }
}

/// Pairs each retry with the first call of the attempt before it, which must have had the same origin.
fn retries(calls: &[Call]) -> Vec<[&Call; 2]> {
    let mut first_calls = BTreeMap::new();
    let mut pairs = Vec::new();
    for call in calls {
        first_calls.entry((&call.origin, call.attempt)).or_insert(call);
        if call.attempt > 1 {
            let failed = first_calls.get(&(&call.origin, call.attempt - 1));
            pairs.push([*failed.unwrap_or_else(|| panic!("no attempt precedes {call:?}")), call]);
        }
    }
    pairs
}

fn release_of(call: &Call) -> Release {
    match call.version.as_str() {
        env!("CARGO_PKG_VERSION") => Current,
        "0.1.2" => V0_1_2,
        _ => Previous,
    }
}
