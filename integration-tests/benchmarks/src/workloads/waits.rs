//! One partition whose handler waits, as if for a database. Messages with different keys are handled concurrently.
//!
//! Ideally the workers are always busy, and the run takes the sum of all waits divided by the number of workers. The
//! clock runs from the start of the first handler to the end of the last.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use tokio::sync::mpsc;
use zms_sdk::{Delivery, Outcome};
use zms_sdk_client::consumer;

use super::{
    AbsoluteGoal, Incumbent, Metric, TopicSetup, Workload, java, payload,
    schedule::{self, Policy},
};
use crate::{
    Failure,
    job::Job,
    shape::Flag,
    statistics::Goal,
    stopwatch::{HandlerTime, Sample, Stopwatch},
};

/// The number of concurrent handlers, on every side.
pub(super) const WORKERS: u32 = 64;

const KEYS: u64 = 1000;

pub(super) const WORKLOAD: Workload = Workload {
    name: "waits",
    what: "1 partition, 1,000 keys in order, 64 handlers side by side that block for 0 to 5 ms",
    metric: Metric::Rate,
    stage: TopicSetup::Filled { partitions: 1, keys: Some(KEYS) },
    unsupported: &[Flag::Partitions, Flag::HandlerTime],
    messages: 10_000,
    mock_limit: 10_000,
    settings: &[],
    profile: "durable",
    note: Some(best_possible),
    ours,
    standards: &[AbsoluteGoal { name: "of_the_ideal", of: Sample::of_the_ideal, goal: Goal::AtLeast(0.95) }],
    incumbents: &[Incumbent {
        name: "parallel-consumer",
        what: "Confluent parallel-consumer (Java), ordering KEY, maxConcurrency 64; the JVM has read the topic once",
        goal: Goal::AtLeast(1.0),
        cpu_goal: None,
        prepare: Some(java::prepare_parallel_consumer),
        measure: java::parallel_consumer,
    }],
};

fn best_possible(messages: u64) -> String {
    let best = |policy| schedule::of_the_ideal(messages, KEYS, WORKERS, policy);
    format!(
        "without any overhead of_the_ideal={:.3}, if the key with the lowest offset is next; {:.3}, if the key that \
         waits longest is",
        best(Policy::LowestOffset),
        best(Policy::LongestWait),
    )
}

fn ours(job: &Job) -> Result<Sample, Failure> {
    super::runtime()?.block_on(async {
        let zms = super::connect(job).await?;
        let (account, mut sample) = Account::of(job);
        let handler = move |delivery: Delivery| {
            let run = account.begin(&delivery);
            thread::sleep(run.wait);
            account.end(&run);
            Outcome::Done
        };
        let subscriber = super::subscriber(&zms, job).ordering(consumer::Ordering::Key);
        let _subscription = subscriber.workers(WORKERS as usize).handle_blocking(handler).await?;
        let sample = sample.recv().await.ok_or("the subscription ended")?;
        zms.close(super::CLOSE_TIMEOUT).await?;
        Ok(sample)
    })
}

/// The totals of all handler calls.
struct Account {
    messages: u64,
    watch: OnceLock<Stopwatch>,
    spent: AtomicU64,
    nominal: AtomicU64,
    ended: AtomicU64,
    measured: mpsc::Sender<Sample>,
}

/// One handler call.
struct Run {
    began: Instant,
    wait: Duration,
}

impl Account {
    /// Also returns the receiver of the final sample.
    fn of(job: &Job) -> (Self, mpsc::Receiver<Sample>) {
        let (measured, sample) = mpsc::channel(1);
        let account = Self {
            messages: job.messages,
            watch: OnceLock::new(),
            spent: AtomicU64::new(0),
            nominal: AtomicU64::new(0),
            ended: AtomicU64::new(0),
            measured,
        };
        (account, sample)
    }

    fn begin(&self, delivery: &Delivery) -> Run {
        self.watch.get_or_init(Stopwatch::start);
        let number = delivery.payload().and_then(payload::number_of);
        Run { began: Instant::now(), wait: payload::wait_of(number.unwrap_or_default()) }
    }

    fn end(&self, run: &Run) {
        let nanos = |duration: Duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        self.spent.fetch_add(nanos(run.began.elapsed()), Ordering::AcqRel);
        self.nominal.fetch_add(nanos(run.wait), Ordering::AcqRel);
        let Some(watch) = self.watch.get() else { return };
        if self.ended.fetch_add(1, Ordering::AcqRel) + 1 == self.messages {
            let effort = HandlerTime {
                spent: Duration::from_nanos(self.spent.load(Ordering::Acquire)),
                nominal: Duration::from_nanos(self.nominal.load(Ordering::Acquire)),
                workers: WORKERS,
            };
            // The channel has space for the only sample.
            _ = self.measured.try_send(watch.stop(self.messages).with_effort(effort));
        }
    }
}
