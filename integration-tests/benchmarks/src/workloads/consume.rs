//! Reads a filled topic to its end, as the only member of a new group, with a handler that does nothing.
//!
//! The clock runs from the first message to the last, so that joining the group is not measured.

use std::{
    cell::Cell,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::StreamExt;
use rdkafka::{
    Message,
    consumer::{BaseConsumer, Consumer, StreamConsumer},
};
use zms_sdk::{Delivery, Outcome, consumer::Ordering};

use super::{Incumbent, Metric, TopicSetup, Workload};
use crate::{
    Failure,
    job::Job,
    settings,
    shape::Flag,
    statistics::Goal,
    stopwatch::{Sample, Stopwatch},
};

pub(super) const BY_PARTITION: Workload = Workload {
    name: "consume",
    what: "100-byte messages of 8 partitions, by one member of a new group, with a handler that does nothing",
    metric: Metric::Rate,
    stage: TopicSetup::Filled { partitions: 8, keys: None },
    unsupported: &[Flag::HandlerTime],
    messages: 2_000_000,
    // The mock keeps 5 MiB per partition and drops older records.
    mock_limit: 300_000,
    settings: &[("consumer", settings::CONSUMER)],
    profile: "durable",
    note: None,
    ours: by_partition,
    standards: &[],
    incumbents: &against(Goal::AtLeast(1.3), Goal::AtMost(0.75)),
};

pub(super) const BY_KEY: Workload = Workload {
    name: "consume-keys",
    what: "the same in key order, with 10,000 keys; the incumbents handle one message after the other",
    stage: TopicSetup::Filled { partitions: 8, keys: Some(10_000) },
    mock_limit: 200_000,
    ours: by_key,
    incumbents: &against(Goal::AtLeast(1.0), Goal::AtMost(1.0)),
    ..BY_PARTITION
};

/// Both rdkafka consumers have the same goal, so it applies to the faster one.
const fn against(goal: Goal, cpu: Goal) -> [Incumbent; 2] {
    [
        Incumbent {
            name: "base",
            what: "rdkafka BaseConsumer, polled in a loop",
            goal,
            cpu_goal: Some(cpu),
            prepare: None,
            measure: base,
        },
        Incumbent {
            name: "stream",
            what: "rdkafka StreamConsumer, its stream awaited in a loop",
            goal,
            cpu_goal: Some(cpu),
            prepare: None,
            measure: stream,
        },
    ]
}

fn by_partition(job: &Job) -> Result<Sample, Failure> {
    ours(job, Ordering::Partition)
}

fn by_key(job: &Job) -> Result<Sample, Failure> {
    ours(job, Ordering::Key)
}

fn ours(job: &Job, ordering: Ordering) -> Result<Sample, Failure> {
    super::runtime()?.block_on(async {
        let zms = super::connect(job).await?;
        let count = Arc::new(SharedCount::default());
        let counting = Arc::clone(&count);
        let handler = move |delivery: Delivery| {
            counting.handled(delivery.payload());
            std::future::ready(Outcome::Done)
        };
        let _subscription = super::subscriber(&zms, job).ordering(ordering).handle(handler).await?;
        let sample = count.reached(job.messages).await?;
        zms.close(super::CLOSE_TIMEOUT).await?;
        Ok(sample)
    })
}

/// A [`Count`] for concurrent handlers. Each thread has its own counter, so that counting costs us no more than it
/// costs the incumbents.
#[derive(Default)]
struct SharedCount {
    counters: [Counter; 16],
    watch: OnceLock<Stopwatch>,
}

/// A counter with its own cache lines.
#[derive(Default)]
#[repr(align(128))]
struct Counter(AtomicU64);

impl SharedCount {
    /// The poll interval near the end, which bounds the error of the measured time.
    const POLL_INTERVAL: Duration = Duration::from_millis(1);
    /// More than any side handles in that interval. Until fewer are left, polling would only add to our side's CPU time.
    const MAX_PER_INTERVAL: u64 = 10_000;

    fn handled(&self, payload: Option<&[u8]>) {
        std::hint::black_box(payload);
        self.watch.get_or_init(Stopwatch::start);
        self.counters[thread_index() % self.counters.len()].0.fetch_add(1, Relaxed);
    }

    /// Waits until `messages` are handled, and returns the sample.
    async fn reached(&self, messages: u64) -> Result<Sample, Failure> {
        let handled = || self.counters.iter().map(|counter| counter.0.load(Relaxed)).sum::<u64>();
        while let left @ 1.. = messages.saturating_sub(handled()) {
            tokio::time::sleep(Self::POLL_INTERVAL * u32::try_from(left.div_ceil(Self::MAX_PER_INTERVAL))?)
                .await;
        }
        Ok(self.watch.get().ok_or("there was nothing to handle")?.stop(messages - 1))
    }
}

/// Returns this thread's counter index.
fn thread_index() -> usize {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static INDEX: Cell<Option<usize>> = const { Cell::new(None) };
    }
    INDEX.get().unwrap_or_else(|| {
        let index = THREADS.fetch_add(1, Relaxed);
        INDEX.set(Some(index));
        index
    })
}

fn base(job: &Job) -> Result<Sample, Failure> {
    let consumer: BaseConsumer = settings::consumer(job).create()?;
    consumer.subscribe(&[&job.topic])?;
    let mut count = Count::to(job.messages);
    loop {
        if let Some(message) = consumer.poll(Duration::from_secs(1))
            && let Some(sample) = count.handled(message?.payload())
        {
            return Ok(sample);
        }
    }
}

fn stream(job: &Job) -> Result<Sample, Failure> {
    super::runtime()?.block_on(async {
        let consumer: StreamConsumer = settings::consumer(job).create()?;
        consumer.subscribe(&[&job.topic])?;
        let mut count = Count::to(job.messages);
        let mut messages = consumer.stream();
        while let Some(message) = messages.next().await {
            if let Some(sample) = count.handled(message?.payload()) {
                return Ok(sample);
            }
        }
        Err("the stream ended".into())
    })
}

/// Counts messages handled, and times all but the first.
struct Count {
    messages: u64,
    handled: u64,
    watch: Option<Stopwatch>,
}

impl Count {
    fn to(messages: u64) -> Self {
        Self { messages, handled: 0, watch: None }
    }

    /// Counts a message, and returns the sample after the last one.
    fn handled(&mut self, payload: Option<&[u8]>) -> Option<Sample> {
        std::hint::black_box(payload);
        self.handled += 1;
        let watch = self.watch.get_or_insert_with(Stopwatch::start);
        (self.handled == self.messages).then(|| watch.stop(self.messages - 1))
    }
}
