//! An ordinary service: it sends JSON, awaits each send, and consumes and decodes the messages.

use std::{
    sync::{Arc, LazyLock, Mutex, PoisonError},
    time::{Duration, Instant},
};

use futures_util::StreamExt;
use rdkafka::{
    Message as _,
    consumer::{Consumer, StreamConsumer},
    message::{Header, OwnedHeaders},
    producer::{FutureProducer, FutureRecord},
    util::Timeout,
};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, mpsc};
use zms_sdk::{Message, consumer::Ordering};

use super::{Incumbent, Metric, TopicSetup, Workload, load::Load};
use crate::{
    Failure,
    job::Job,
    settings::{self, Settings},
    shape::Flag,
    statistics::Goal,
    stopwatch::{Sample, Stopwatch},
};

pub(super) const AT_100: Workload = steady::<100>(
    "service-100",
    "600-byte JSON with a key and two headers, awaited, consumed and decoded; 100 a second",
);
pub(super) const AT_1K: Workload = steady::<1_000>("service-1k", "the same, 1,000 a second");
pub(super) const AT_10K: Workload = steady::<10_000>("service-10k", "the same, 10,000 a second");

pub(super) const ONE_CALLER: Workload = Workload {
    messages: 600,
    ..awaiting::<1>("callers-1", "the same messages, from one task that awaits each send before the next")
};
pub(super) const SIXTEEN_CALLERS: Workload = awaiting::<16>("callers-16", "the same, from 16 such tasks");

pub(super) const WAITING: Workload = Workload {
    name: "service-waits",
    what: "the same, 1,000 a second, with a handler that waits 5 ms, in order per key on 32 workers",
    unsupported: &[],
    messages: 1_500,
    ours: |job| ours(job, Load::Steady(1_000), wait_of(job)),
    incumbents: &[
        Incumbent { measure: |job| rdkafka(job, Load::Steady(1_000), wait_of(job), 0), ..LOOP },
        Incumbent {
            name: "rdkafka-tasks",
            what: "the same, but the loop passes each key to one of 32 tasks, and commits before they finish",
            measure: |job| rdkafka(job, Load::Steady(1_000), wait_of(job), WORKERS),
            ..LOOP
        },
    ],
    ..AT_1K
};

const LOOP: Incumbent = Incumbent {
    name: "rdkafka",
    what: "rdkafka FutureProducer, and a StreamConsumer loop that calls the handler",
    goal: Goal::AtMost(1.0),
    cpu_goal: Some(Goal::AtMost(1.1)),
    prepare: None,
    measure: |job| rdkafka(job, Load::Steady(100), Duration::ZERO, 0),
};

const NO_LINGER: Incumbent = Incumbent {
    name: "rdkafka-0",
    what: "the same with linger.ms=0",
    goal: Goal::AtLeast(0.0),
    cpu_goal: None,
    ..LOOP
};

const fn steady<const RATE: u32>(name: &'static str, what: &'static str) -> Workload {
    Workload {
        name,
        what,
        metric: Metric::Latency,
        stage: TopicSetup::Fresh { partitions: 8 },
        unsupported: &[Flag::HandlerTime],
        messages: RATE as u64 * SECONDS,
        mock_limit: 5_000,
        settings: &[("producer", settings::PRODUCER), ("consumer", settings::CONSUMER)],
        profile: "durable",
        note: Some(|_| "the SDK lingers only where that halves its requests".to_owned()),
        ours: |job| ours(job, Load::Steady(RATE), Duration::ZERO),
        standards: &[],
        incumbents: const {
            &[
                Incumbent {
                    goal: Goal::AtMost(if RATE <= 100 { 0.3 } else { 1.0 }),
                    measure: |job| rdkafka(job, Load::Steady(RATE), Duration::ZERO, 0),
                    ..LOOP
                },
                Incumbent { measure: |job| without_linger(job, Load::Steady(RATE)), ..NO_LINGER },
            ]
        },
    }
}

const fn awaiting<const CALLERS: u64>(name: &'static str, what: &'static str) -> Workload {
    Workload {
        name,
        what,
        metric: Metric::Rate,
        messages: 8_000,
        ours: |job| ours(job, Load::Callers(CALLERS), Duration::ZERO),
        incumbents: const {
            &[
                Incumbent {
                    goal: Goal::AtLeast(if CALLERS == 1 { 5.0 } else { 1.1 }),
                    cpu_goal: None,
                    measure: |job| rdkafka(job, Load::Callers(CALLERS), Duration::ZERO, 0),
                    ..LOOP
                },
                Incumbent { measure: |job| without_linger(job, Load::Callers(CALLERS)), ..NO_LINGER },
            ]
        },
        ..AT_1K
    }
}

const SECONDS: u64 = 4;
const WAIT: Duration = Duration::from_millis(5);
const WORKERS: usize = 32;
const KEYS: u64 = 10_000;
/// Enough to reach every partition. The first message waits for the group to join.
const WARM_UP: u64 = 100;

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

#[derive(Serialize, Deserialize)]
struct Order {
    id: u64,
    customer: String,
    /// The time of the send, since [`EPOCH`].
    sent: Duration,
    lines: Vec<Line>,
}

#[derive(Serialize, Deserialize)]
struct Line {
    article: String,
    quantity: u32,
    cents: u64,
}

impl Order {
    fn new(id: u64) -> Self {
        let line =
            |index: u64| Line { article: format!("article-{:08}", id + index), quantity: 2, cents: 1999 };
        let customer = format!("customer-{}", id % KEYS);
        Self { id, customer, sent: EPOCH.elapsed(), lines: (0..9).map(line).collect() }
    }
}

/// The handler of both sides. It records the time from each send to the end of its call.
#[derive(Default)]
struct Handler {
    wait: Duration,
    /// The latencies so far, and the number that the measurement waits for.
    progress: Mutex<(Vec<Duration>, u64)>,
    complete: Notify,
}

impl Handler {
    async fn handle(&self, order: Order) {
        if !self.wait.is_zero() {
            tokio::time::sleep(self.wait).await;
        }
        let (latencies, expected) = &mut *self.progress.lock().unwrap_or_else(PoisonError::into_inner);
        latencies.push(EPOCH.elapsed().saturating_sub(order.sent));
        if latencies.len() as u64 == *expected {
            self.complete.notify_one();
        }
    }

    /// Returns the latencies so far, and starts to count towards `expected`.
    fn restart(&self, expected: u64) -> Vec<Duration> {
        let progress = &mut *self.progress.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(progress, (Vec::new(), expected)).0
    }
}

fn wait_of(job: &Job) -> Duration {
    job.handler_time.unwrap_or(WAIT)
}

fn ours(job: &Job, load: Load, wait: Duration) -> Result<Sample, Failure> {
    super::runtime()?.block_on(async {
        let (zms, handler) = (super::connect(job).await?, Arc::new(Handler { wait, ..Handler::default() }));
        let subscriber = super::subscriber(&zms, job);
        let subscriber =
            if wait.is_zero() { subscriber } else { subscriber.ordering(Ordering::Key).workers(WORKERS) };
        let shared = Arc::clone(&handler);
        let subscription = subscriber.handle_json::<Order>(move |order, _| {
            let handler = Arc::clone(&shared);
            async move { handler.handle(order).await }
        });
        let subscription = subscription.await?;
        subscription.ready().await?;
        let producer = zms.producer(&job.topic).await?;
        let send = move |order: Order| {
            let producer = producer.clone();
            async move {
                let message = Message::json(&order)?.key(order.customer).header("type", "order");
                producer.send(message.header("request-id", order.id.to_string())).await?;
                Ok(())
            }
        };
        let sample = measure(job, load, send, &handler).await?;
        zms.close(super::CLOSE_TIMEOUT).await?;
        Ok(sample)
    })
}

/// With 0 `tasks`, the consumer's loop calls the handler itself.
fn rdkafka(job: &Job, load: Load, wait: Duration, tasks: usize) -> Result<Sample, Failure> {
    stream_consumer(job, settings::PRODUCER, load, wait, tasks)
}

fn without_linger(job: &Job, load: Load) -> Result<Sample, Failure> {
    stream_consumer(job, settings::LATENCY_PRODUCER, load, Duration::ZERO, 0)
}

fn stream_consumer(
    job: &Job,
    producer: Settings,
    load: Load,
    wait: Duration,
    tasks: usize,
) -> Result<Sample, Failure> {
    let handler = Arc::new(Handler { wait, ..Handler::default() });
    super::runtime()?.block_on(async {
        let producer: FutureProducer = settings::producer(job, producer).create()?;
        let consumer: StreamConsumer = settings::consumer(job).create()?;
        consumer.subscribe(&[&job.topic])?;
        let consuming = tokio::spawn(consume(consumer, Arc::clone(&handler), tasks));
        let topic: Arc<str> = job.topic.as_str().into();
        let send = move |order: Order| {
            let (producer, topic) = (producer.clone(), Arc::clone(&topic));
            async move {
                let payload = serde_json::to_vec(&order)?;
                let headers = OwnedHeaders::new_with_capacity(2)
                    .insert(Header { key: "type", value: Some("order") })
                    .insert(Header { key: "request-id", value: Some(&order.id.to_string()) });
                let record = FutureRecord::to(&topic).key(&order.customer).payload(&payload).headers(headers);
                producer.send(record, Timeout::Never).await.map_err(|(error, _)| error)?;
                Ok(())
            }
        };
        tokio::select! {
            sample = measure(job, load, send, &handler) => sample,
            ended = consuming => Err(ended?.err().unwrap_or_else(|| "the consumer ended".into())),
        }
    })
}

async fn consume(consumer: StreamConsumer, handler: Arc<Handler>, tasks: usize) -> Result<(), Failure> {
    let start = |_| {
        let ((sender, mut orders), handler) = (mpsc::channel(100), Arc::clone(&handler));
        tokio::spawn(async move {
            while let Some(order) = orders.recv().await {
                handler.handle(order).await;
            }
        });
        sender
    };
    let queues: Vec<_> = (0..tasks).map(start).collect();
    let mut messages = consumer.stream();
    while let Some(message) = messages.next().await {
        let order: Order = serde_json::from_slice(message?.payload().unwrap_or_default())?;
        match usize::try_from(order.id % KEYS)?.checked_rem(tasks) {
            Some(task) => queues[task].send(order).await.map_err(|_| "a task has ended")?,
            None => handler.handle(order).await,
        }
    }
    Ok(())
}

async fn measure<F>(
    job: &Job,
    load: Load,
    send: impl Fn(Order) -> F + Clone + Send + 'static,
    handler: &Handler,
) -> Result<Sample, Failure>
where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let send = move |id| send(Order::new(id));
    handler.restart(WARM_UP);
    load.send(WARM_UP, &send).await?;
    handler.complete.notified().await;
    handler.restart(job.messages);
    let watch = Stopwatch::start();
    load.send(job.messages, &send).await?;
    handler.complete.notified().await;
    Ok(watch.stop(job.messages).with_latencies(handler.restart(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_has_about_600_bytes() {
        let size = serde_json::to_vec(&Order::new(1234)).unwrap().len();
        assert!((570..=630).contains(&size), "{size}");
    }
}
