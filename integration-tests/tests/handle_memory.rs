//! Messages that wait for a dead cluster use no more memory than the send buffer accounts for, whatever their shape.
//! Each shape is measured in its own process.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use zms_integration_tests::isolation::{argument, run_isolated};
use zms_sdk::{Message, SendError, Zms, producer::ProducerOptions, testing::Sandbox};

const BUFFER: usize = 24 << 20;

/// Returns this process's resident memory in bytes.
fn resident() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    let kilobytes: usize = line.trim().trim_end_matches("kB").trim().parse().unwrap();
    kilobytes << 10
}

/// A shape's name, and a function that builds a numbered message.
type Kind = (&'static str, fn(usize) -> Message);

const KINDS: [Kind; 4] = [
    ("small payloads", |number| Message::new(vec![7; 100]).key(number.to_string())),
    ("large keys", |number| Message::tombstone(format!("{number:01000}"))),
    ("many headers", |number| with_headers(number, 30)),
    ("large payloads", |_| Message::new(vec![7; 20_000])),
];

fn with_headers(number: usize, count: usize) -> Message {
    (0..count).fold(Message::new(number.to_string()), |message, n| message.header(format!("h{n}"), "v"))
}

#[test]
fn waiting_messages_use_no_more_memory_than_accounted() {
    for (kind, _) in KINDS {
        print!("{}", run_isolated("one_kind_of_messages", kind));
    }
}

/// Runs in the child processes of the other test.
#[test]
fn one_kind_of_messages() {
    let Some(kind) = argument() else { return };
    let (_, make) = KINDS.into_iter().find(|(name, _)| *name == kind).unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let (accepted, grown) = runtime.block_on(fill(make));
    println!("{kind}: {accepted} messages, {} KiB for {} KiB counted", grown >> 10, BUFFER >> 10);
    assert!(grown < BUFFER * 5 / 4 + (8 << 20), "{kind}: {grown} bytes for {BUFFER} counted");
    // Failing every message individually would take longer than the whole test.
    std::process::exit(0);
}

/// Fills the buffer, and returns the number of messages and the growth of resident memory.
async fn fill(make: fn(usize) -> Message) -> (usize, usize) {
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    sandbox.topic("orders", 4, "a").await.unwrap();
    let zms = connect(&sandbox).await;
    let producer = zms.producer("orders").await.unwrap();
    producer.send(make(0)).await.unwrap();
    sandbox.cluster("a").unwrap().all_brokers_down().unwrap();
    let (before, mut accepted) = (resident(), 0);
    let mut results = Vec::new();
    let error = loop {
        match producer.try_send(make(accepted)) {
            Ok(sending) => results.push(sending),
            Err(error) => break error,
        }
        accepted += 1;
    };
    assert!(matches!(error, SendError::BufferFull { .. }), "{error}");
    let grown = resident().saturating_sub(before);
    // Leak everything, so that no destructor runs.
    std::mem::forget((zms, sandbox, results));
    (accepted, grown)
}

async fn connect(sandbox: &Sandbox) -> Zms {
    let options = ProducerOptions::new().buffer(BUFFER).topic_cap(100).cluster_ceiling(100);
    let options = options.property("message.timeout.ms", "600000");
    sandbox.builder().producer(options).connect().await.unwrap()
}
