//! A producer or a member that writes the harness's journal, until its standard input closes. It uses only
//! the SDK's public interface, so that a test can build it outside the workspace.
//!
//! Usage: `service produce|consume TOPIC|GROUP NAME JOURNAL`

use std::{
    collections::BTreeSet,
    error::Error,
    fs::File,
    io::{self, Write as _},
    sync::Arc,
    thread,
    time::Duration,
};

use rustix::time::{ClockId, clock_gettime};
use tokio::sync::watch;
use zms_sdk::{
    Delivery, Message, Receipt, SendError, Zms,
    consumer::Ordering,
    producer::{ProducerOptions, SendOutcome},
};

const KEYS: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [role, target, name, path] = &arguments[..] else {
        return Err("usage: service produce|consume TOPIC|GROUP NAME JOURNAL".into());
    };
    let journal = Arc::new(File::options().append(true).open(path)?);
    // A busy broker must not count as dead.
    let producer = ProducerOptions::new().switch_stall(TIMEOUT);
    let builder = Zms::builder().zookeeper(std::env::var("ZMS_ZK")?);
    let zms = builder.instance(name).producer(producer).connect().await?;
    if role == "produce" {
        produce(&zms, target, name, journal).await?;
    } else {
        consume(&zms, target, journal).await?;
    }
    Ok(zms.close(TIMEOUT).await?)
}

async fn produce(zms: &Zms, topic: &str, name: &str, journal: Arc<File>) -> Result<(), Box<dyn Error>> {
    let producer = zms.producer(topic).await?;
    println!("ready");
    let input = thread::spawn(wait_for_end_of_input);
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    for index in (0..usize::MAX).take_while(|_| !input.is_finished()) {
        ticks.tick().await;
        let number = index / KEYS;
        let key = format!("key-{}", index % KEYS);
        let identity = format!("{number} {name} {key}");
        let journal = Arc::clone(&journal);
        let began = now();
        let note_result = move |result: Result<Receipt, SendError>| match result {
            Ok(at) => {
                let position = format!("{} {} {}", at.cluster, at.partition, at.offset.unwrap_or(-1));
                note(&journal, "acknowledged", began, &format!("{position} {identity}"));
            }
            Err(error) => {
                let outcome = if error.outcome() == SendOutcome::NotSent { "not-sent" } else { "unknown" };
                note(&journal, "failed", began, &format!("{outcome} {identity} {error}"));
            }
        };
        producer.send_with(Message::new(format!("zms {number} {name}")).key(key), note_result).await;
    }
    Ok(())
}

async fn consume(zms: &Zms, group: &str, journal: Arc<File>) -> Result<(), Box<dyn Error>> {
    let (clusters, seen) = watch::channel(BTreeSet::new());
    let handle = move |it: Delivery| {
        let began = now();
        thread::sleep(Duration::from_millis(1));
        clusters.send_if_modified(|clusters| clusters.insert(it.cluster().to_string()));
        let stamp = String::from_utf8_lossy(it.payload().unwrap_or_default());
        let key = String::from_utf8_lossy(it.key().unwrap_or_default());
        let position = format!("{} {} {}", it.cluster(), it.partition(), it.offset());
        note(&journal, "handled", began, &format!("{position} {} {key}", stamp.trim_start_matches("zms ")));
    };
    let subscriber = zms.subscribe(group).workers(4).ordering(Ordering::Key);
    let subscription = subscriber.property("session.timeout.ms", "10000").handle_blocking(handle).await?;
    subscription.ready().await?;
    println!("ready");
    tokio::task::spawn_blocking(wait_for_end_of_input).await??;
    subscription.shutdown(TIMEOUT).await?;
    let seen = seen.borrow();
    assert!(seen.contains("a") && seen.contains("b"), "{seen:?}");
    Ok(())
}

fn wait_for_end_of_input() -> io::Result<u64> {
    io::copy(&mut io::stdin(), &mut io::sink())
}

/// Appends a line with one `write`, so that the lines of several threads do not mix.
fn note(mut journal: &File, event: &str, began: i64, fields: &str) {
    let line = format!("{event} {began} {} {fields}\n", now());
    journal.write_all(line.as_bytes()).expect("the journal can be written");
}

/// Returns the nanoseconds on the monotonic clock that the other processes use.
fn now() -> i64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec * 1_000_000_000 + time.tv_nsec
}
