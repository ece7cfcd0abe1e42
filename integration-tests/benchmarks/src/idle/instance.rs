//! The process that runs the idle groups of one side.

use std::{
    fmt, fs,
    ops::Range,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use rdkafka::{
    ClientConfig,
    consumer::{Consumer, StreamConsumer},
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use zms_sdk::{Delivery, Zms};

use super::{PARTITIONS, requests::per_group_and_minute};
use crate::{
    Failure, settings,
    stopwatch::{Stopwatch, wake_ups},
    workloads,
};

/// The time between the last assignment and the measurement, in which the threads that joined the groups end.
const SETTLE: Duration = Duration::from_secs(3);
const JOIN_POLL: Duration = Duration::from_millis(100);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Threads are counted this many times, after the CPU time was measured, because counting them takes CPU time.
const THREAD_SAMPLES: u32 = 20;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(110);

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Side {
    Sdk,
    Stream,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Sdk { "sdk" } else { "stream" })
    }
}

/// The parameters of one measurement.
#[derive(Serialize, Deserialize)]
pub(super) struct IdleJob {
    pub(super) side: Side,
    pub(super) bootstrap: String,
    pub(super) registry: String,
    pub(super) topic: String,
    pub(super) groups: Vec<String>,
    pub(super) fetch_wait: u32,
    pub(super) seconds: u64,
}

/// The result of one measurement.
#[derive(Serialize, Deserialize)]
pub(super) struct Usage {
    /// The CPU time of all threads, in percent of one core.
    pub(super) cpu_percent: f64,
    /// The most threads of the SDK in any sample.
    pub(super) sdk_threads_max: u32,
    librdkafka_threads: u32,
    /// How often the threads outside librdkafka were woken, for each group and minute.
    own_wake_ups: f64,
    pub(super) window: Range<SystemTime>,
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cpu_percent, sdk_threads_max, librdkafka_threads, own_wake_ups, .. } = self;
        write!(
            f,
            "cpu_percent={cpu_percent:.2} sdk_threads_max={sdk_threads_max} \
             librdkafka_threads={librdkafka_threads} own_wake_ups={own_wake_ups:.0}"
        )
    }
}

/// Runs one measurement, and prints it as JSON.
pub(crate) fn serve(job: &str) -> Result<(), Failure> {
    let job: IdleJob = serde_json::from_str(job)?;
    let runtime = workloads::runtime()?;
    let usage = match job.side {
        Side::Sdk => runtime.block_on(sdk(&job))?,
        Side::Stream => runtime.block_on(stream(&job))?,
    };
    println!("{}", serde_json::to_string(&usage)?);
    // Dropping the runtime would close the `StreamConsumer`s one after the other.
    std::process::exit(0)
}

async fn sdk(job: &IdleJob) -> Result<Usage, Failure> {
    let zms = Zms::builder().zookeeper(&job.registry).without_snapshot().connect().await?;
    let mut subscriptions = Vec::new();
    for group in &job.groups {
        let subscriber = zms.subscribe(group).property("fetch.wait.max.ms", job.fetch_wait.to_string());
        subscriptions.push(subscriber.handle(async |_: Delivery| ()).await?);
    }
    let is_assigned =
        || subscriptions.iter().all(|it| it.inspect().partitions.len() == usize::from(PARTITIONS));
    let usage = measure(job, is_assigned).await?;
    zms.close(CLOSE_TIMEOUT).await?;
    Ok(usage)
}

async fn stream(job: &IdleJob) -> Result<Usage, Failure> {
    let mut config = ClientConfig::new();
    settings::set_all(&mut config, settings::CONSUMER);
    config.set("bootstrap.servers", &job.bootstrap).set("fetch.wait.max.ms", job.fetch_wait.to_string());
    let mut consumers = Vec::new();
    for group in &job.groups {
        let consumer: Arc<StreamConsumer> = Arc::new(config.set("group.id", group).create()?);
        consumer.subscribe(&[&job.topic])?;
        consumers.push(Arc::clone(&consumer));
        tokio::spawn(async move {
            loop {
                drop(consumer.recv().await);
            }
        });
    }
    let has_all = |consumer: &StreamConsumer| {
        consumer.assignment().is_ok_and(|it| it.count() == usize::from(PARTITIONS))
    };
    measure(job, || consumers.iter().all(|consumer| has_all(consumer))).await
}

async fn measure(job: &IdleJob, is_assigned: impl Fn() -> bool) -> Result<Usage, Failure> {
    while !is_assigned() {
        sleep(JOIN_POLL).await;
    }
    sleep(SETTLE).await;
    let count_wake_ups = || wake_ups(|name| !name.starts_with("rdk:")).ok_or("cannot count wake-ups");
    let earlier_wake_ups = count_wake_ups()?;
    let watch = Stopwatch::start();
    let start = SystemTime::now();
    sleep(Duration::from_secs(job.seconds)).await;
    let window = start..SystemTime::now();
    let sample = watch.stop(1);
    let woken = count_wake_ups()?.saturating_sub(earlier_wake_ups);
    let own_wake_ups = per_group_and_minute(woken, &window, job.groups.len());
    let mut sdk_threads_max = 0;
    for _ in 0..THREAD_SAMPLES {
        let next = Instant::now() + SAMPLE_INTERVAL;
        sdk_threads_max = sdk_threads_max.max(threads("zms-")?);
        tokio::time::sleep_until(next.into()).await;
    }
    if !is_assigned() {
        return Err("a group lost its assignment during the measurement".into());
    }
    let cpu_percent = 100.0 * sample.cpu.as_secs_f64() / sample.wall.as_secs_f64();
    Ok(Usage { cpu_percent, sdk_threads_max, librdkafka_threads: threads("rdk:")?, own_wake_ups, window })
}

/// Counts the threads whose name starts with `prefix`.
fn threads(prefix: &str) -> Result<u32, Failure> {
    // A thread may exit between the listing and the read.
    let tasks = fs::read_dir("/proc/self/task")?.flatten();
    let names = tasks.filter_map(|task| fs::read_to_string(task.path().join("comm")).ok());
    Ok(names.filter(|name| name.starts_with(prefix)).count().try_into()?)
}
