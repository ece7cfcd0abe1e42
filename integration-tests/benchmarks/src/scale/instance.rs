//! A service instance that has producers for many topics and sends to some of them.

use std::{
    io::{self, BufRead},
    ops::Range,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use tokio::time::sleep;
use zms_integration_tests::resources::Resources;
use zms_sdk::{ClusterName, Message, Producer, Zms};

use super::{
    protocol::{END, FOLLOW, REACH, Reached, SendStats, Started},
    size::{Size, topic},
};
use crate::{Failure, registry::cluster_name, stopwatch::Stopwatch, workloads};

/// The number of topics resolved concurrently.
const PARALLEL: usize = 64;
pub(super) const SEND_INTERVAL: Duration = Duration::from_millis(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts the instance, reports that, and serves requests until standard input closes.
pub(crate) fn serve(registry: &str, size: &Size) -> Result<(), Failure> {
    let runtime = workloads::runtime()?;
    let clock = Instant::now();
    let zms = runtime.block_on(Zms::builder().zookeeper(registry).connect())?;
    let connected_ms = clock.elapsed().as_millis();
    let (producers, started) = runtime.block_on(start(&zms, size, connected_ms))?;
    respond(&started)?;

    let stats = Arc::new(Mutex::new(SendStats::default()));
    let stop = Arc::new(AtomicBool::new(false));
    let in_use = producers[size.in_use()].to_vec();
    let mut sending = runtime.spawn(keep_sending(in_use, Arc::clone(&stats), Arc::clone(&stop)));
    for line in io::stdin().lock().lines() {
        match line?.as_str() {
            FOLLOW => respond(&runtime.block_on(until_rerouted(&producers, &next_clusters(size)?)))?,
            REACH => respond(&runtime.block_on(reach_others(&producers, &next_clusters(size)?))?)?,
            END => {
                stop.store(true, Ordering::Relaxed);
                runtime.block_on(&mut sending)?;
                runtime.block_on(zms.close(CLOSE_TIMEOUT))?;
                respond(&*lock(&stats))?;
            }
            other => return Err(format!("unknown request: {other}").into()),
        }
    }
    Ok(())
}

fn respond(response: &impl Serialize) -> Result<(), Failure> {
    println!("{}", serde_json::to_string(response)?);
    Ok(())
}

async fn start(zms: &Zms, size: &Size, connected_ms: u128) -> Result<(Vec<Producer>, Started), Failure> {
    send_to(zms, 0..size.clusters).await?;
    let first = Resources::now();

    let stopwatch = Stopwatch::start();
    let producers = stream::iter(0..size.topics).map(async |number| zms.producer(&topic(number)).await);
    let producers: Vec<Producer> = producers.buffered(PARALLEL).try_collect().await?;
    let (sample, known) = (stopwatch.stop(size.topics.try_into()?), Resources::now());
    let (known_ms, known_cpu) = (sample.wall.as_millis(), sample.cpu);

    let stopwatch = Stopwatch::start();
    send_to(zms, size.in_use()).await?;
    let (sample, used) = (stopwatch.stop(size.busy.try_into()?), Resources::now());
    let (used_ms, used_cpu) = (sample.wall.as_millis(), sample.cpu);
    let topics = size.topics;
    Ok((
        producers,
        Started { topics, connected_ms, first, known_ms, known_cpu, known, used_ms, used_cpu, used },
    ))
}

async fn send_to(zms: &Zms, topics: Range<usize>) -> Result<(), Failure> {
    let sends =
        stream::iter(topics).map(async |number| zms.send(&topic(number), Message::new("first")).await);
    sends.buffer_unordered(PARALLEL).try_for_each(async |_| Ok(())).await.map_err(Failure::from)
}

/// Sends to the topics in turn, without waiting for acknowledgements.
async fn keep_sending(producers: Vec<Producer>, stats: Arc<Mutex<SendStats>>, stop: Arc<AtomicBool>) {
    let mut ticks = tokio::time::interval(SEND_INTERVAL);
    for producer in producers.iter().cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
        ticks.tick().await;
        let (stats, called) = (Arc::clone(&stats), Instant::now());
        producer.send_with(Message::new("next"), move |result| lock(&stats).record(called, result)).await;
    }
}

/// Returns each topic's cluster after the change.
fn next_clusters(size: &Size) -> Result<Vec<ClusterName>, Failure> {
    size.placements(1).into_iter().map(|(_, cluster)| Ok(cluster_name(cluster)?)).collect()
}

/// Waits until every watched topic has its new cluster, and returns the time in nanoseconds since the Unix epoch.
async fn until_rerouted(producers: &[Producer], next: &[ClusterName]) -> u64 {
    for (producer, next) in producers.iter().zip(next) {
        while producer.cluster().is_some_and(|cluster| cluster != *next) {
            sleep(POLL_INTERVAL).await;
        }
    }
    super::protocol::now()
}

/// One in this many unwatched topics gets a message after the change.
const SAMPLE: usize = 16;

/// Sends a first message to a sample of the unwatched topics.
async fn reach_others(producers: &[Producer], clusters: &[ClusterName]) -> Result<Reached, Failure> {
    let others = producers.iter().zip(clusters).filter(|(producer, _)| producer.cluster().is_none());
    let sends = stream::iter(others.step_by(SAMPLE)).map(async |(producer, cluster)| {
        let receipt = producer.send(Message::new("first")).await?;
        Ok::<_, Failure>(usize::from(receipt.cluster != *cluster))
    });
    let elsewhere: Vec<usize> = sends.buffer_unordered(PARALLEL).try_collect().await?;
    Ok(Reached { topics: elsewhere.len(), elsewhere: elsewhere.iter().sum(), at: super::protocol::now() })
}

fn lock(stats: &Mutex<SendStats>) -> MutexGuard<'_, SendStats> {
    stats.lock().unwrap_or_else(PoisonError::into_inner)
}
