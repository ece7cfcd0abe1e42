//! A live migration inside one process. A producer and a group of two members, with four workers each, run on two mock
//! Kafka clusters and an in-memory registry. An operator migrates the topic to the other cluster and back.
//!
//! Prints how many messages were sent, handled, lost, duplicated and reordered, and exits with 1 unless the last three
//! are 0. Run with `./dev demo`; `RUST_LOG=info` shows the SDK's log.

use std::{error::Error, process::ExitCode, sync::Arc, time::Duration};

use ledger::{Ledger, send_steadily};
use tokio::time::{Instant, interval, sleep, timeout};
use zms_sdk::{Delivery, Outcome, Subscription, Zms, testing::Sandbox};

const TOPIC: &str = "orders";
const GROUP: &str = "billing";
const PARTITIONS: i32 = 8;
const MEMBERS: usize = 2;
const WORKERS: usize = 4;
const RATE_PER_SECOND: u64 = 2_000;
/// The time before, between and after the migrations.
const PAUSE: Duration = Duration::from_secs(3);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

#[tokio::main]
async fn main() -> ExitCode {
    tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_writer(std::io::stderr)
        .init();
    match run().await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("demo: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result<bool, Box<dyn Error>> {
    println!("starting two Kafka clusters, a and b, inside this process; the registry is in memory");
    let sandbox = Sandbox::start(["a", "b"]).await?;
    sandbox.topic(TOPIC, PARTITIONS, "a").await?;
    sandbox.group(GROUP, TOPIC).await?;
    println!("topic {TOPIC} ({PARTITIONS} partitions) is on cluster a; group {GROUP} consumes it");

    let ledger = Arc::new(Ledger::default());
    let mut members = Vec::new();
    for member in 1..=MEMBERS {
        members.push(join(&sandbox, member, &ledger).await?);
    }
    println!("{MEMBERS} members of {GROUP} with {WORKERS} workers each are ready\n");

    let zms = sandbox.builder().instance("producer").connect().await?;
    let producer = zms.producer(TOPIC).await?;
    let sending = tokio::spawn(send_steadily(producer, Arc::clone(&ledger), RATE_PER_SECOND));
    let reporting = tokio::spawn(report_each_second(Arc::clone(&ledger)));

    for cluster in ["b", "a"] {
        sleep(PAUSE).await;
        println!("        -- the operator migrates {TOPIC} to cluster {cluster} --");
        println!("        -- {} --", sandbox.migrate(TOPIC, cluster).await?);
    }
    sleep(PAUSE).await;
    ledger.stop_sending();
    let all_handled = timeout(DRAIN_TIMEOUT, ledger.until_all_handled(sending.await?)).await.is_ok();
    reporting.abort();
    close(&zms, members).await;
    println!();
    ledger.print_summary();
    if !all_handled {
        println!("timed out after {DRAIN_TIMEOUT:?} waiting for the remaining messages");
    }
    Ok(ledger.is_clean())
}

async fn join(
    sandbox: &Sandbox,
    member: usize,
    ledger: &Arc<Ledger>,
) -> Result<(Zms, Subscription), Box<dyn Error>> {
    let zms = sandbox.builder().instance(format!("member-{member}")).connect().await?;
    let ledger = Arc::clone(ledger);
    let subscription = zms
        .subscribe(GROUP)
        .workers(WORKERS)
        .handle(move |delivery: Delivery| {
            ledger.handled(member, &delivery);
            std::future::ready(Outcome::Done)
        })
        .await?;
    subscription.ready().await?;
    Ok((zms, subscription))
}

async fn report_each_second(ledger: Arc<Ledger>) {
    let started = Instant::now();
    let mut seconds = interval(Duration::from_secs(1));
    seconds.tick().await;
    loop {
        seconds.tick().await;
        println!("{:>4} s  {}", started.elapsed().as_secs(), ledger.progress());
    }
}

/// Closes all handles concurrently. Every message is handled by now, so a close that times out is only reported.
async fn close(zms: &Zms, members: Vec<(Zms, Subscription)>) {
    let handles = members.iter().map(|(zms, _)| zms).chain([zms]).cloned();
    let closing: Vec<_> =
        handles.map(|zms| tokio::spawn(async move { zms.close(CLOSE_TIMEOUT).await })).collect();
    for closed in closing {
        if let Ok(Err(error)) = closed.await {
            println!("{error}");
        }
    }
}
