//! Sends messages as fast as the client takes them, until the last one is acknowledged: small ones and large ones.

use std::{collections::VecDeque, sync::Arc, thread, time::Duration};

use rdkafka::{
    ClientConfig, ClientContext, Message,
    error::{KafkaError, RDKafkaErrorCode},
    producer::{
        BaseProducer, BaseRecord, DeliveryFuture, DeliveryResult, FutureProducer, FutureRecord,
        Producer as _, ProducerContext, ThreadedProducer,
    },
};
use zms_sdk::{Producer, Receipt, SendError, Sending};

use super::{AbsoluteGoal, Incumbent, Metric, TopicSetup, Workload, java, tally::Tally};
use crate::{
    Failure, allocations,
    job::Job,
    settings::{self, Settings},
    shape::Flag,
    statistics::Goal,
    stopwatch::{Sample, Stopwatch},
};

pub(super) const SMALL: Workload = Workload {
    name: "produce",
    what: "100-byte messages without a key, from one thread, to 8 partitions, until all are acknowledged",
    metric: Metric::Rate,
    stage: TopicSetup::Fresh { partitions: 8 },
    unsupported: &[Flag::HandlerTime],
    messages: 2_000_000,
    mock_limit: u64::MAX,
    settings: EQUAL_MEMORY,
    profile: "durable",
    note: None,
    ours: ours::<100>,
    standards: &[AbsoluteGoal {
        name: "allocations_per_send",
        of: allocations_per_send,
        goal: Goal::AtMost(0.1),
    }],
    incumbents: &[
        Incumbent {
            name: "threaded",
            what: "rdkafka ThreadedProducer with a delivery callback",
            goal: Goal::AtLeast(1.2),
            cpu_goal: Some(Goal::AtMost(0.85)),
            prepare: None,
            measure: threaded::<100>,
        },
        Incumbent {
            name: "base",
            what: "rdkafka BaseProducer with a delivery callback, polled by the thread that sends",
            goal: Goal::AtLeast(1.2),
            cpu_goal: Some(Goal::AtMost(0.85)),
            prepare: None,
            measure: base::<100>,
        },
        Incumbent {
            name: "java",
            what: "Java's KafkaProducer with a callback, as kafka-producer-perf-test sends, its JVM warm",
            goal: Goal::AtLeast(1.0),
            cpu_goal: Some(Goal::AtMost(1.0)),
            prepare: Some(java::prepare_producer),
            measure: java::<100>,
        },
    ],
};

pub(super) const AWAITED: Workload = Workload {
    name: "produce-awaited",
    what: "the same, each message a future that is awaited, with 10,000 in flight",
    ours: awaited::<100>,
    standards: &[],
    incumbents: &[Incumbent {
        name: "future",
        what: "rdkafka FutureProducer",
        goal: Goal::AtLeast(1.6),
        cpu_goal: Some(Goal::AtMost(0.6)),
        prepare: None,
        measure: future::<100>,
    }],
    ..SMALL
};

pub(super) const KIB: Workload = Workload {
    name: "produce-1k",
    what: "1-KiB messages without a key, from one thread, to 8 partitions, until all are acknowledged",
    messages: 500_000,
    ours: ours::<1024>,
    standards: &[],
    incumbents: &copying::<1024>(),
    ..SMALL
};

pub(super) const LARGE: Workload = Workload {
    name: "produce-4k",
    what: "4-KiB messages without a key, from one thread, to 8 partitions, until all are acknowledged",
    messages: 200_000,
    ours: ours::<4096>,
    incumbents: &copying::<4096>(),
    ..KIB
};

/// rdkafka's queue is limited to the 16 MiB that one topic may use in the SDK.
const EQUAL_MEMORY: &[(&str, Settings)] =
    &[("producer", settings::PRODUCER), ("rdkafka's queue", &[("queue.buffering.max.kbytes", "16384")])];

/// The incumbents that let librdkafka copy each payload.
const fn copying<const SIZE: usize>() -> [Incumbent; 2] {
    let (goal, cpu_goal) = (Goal::AtLeast(1.0), Goal::AtMost(1.0));
    [
        Incumbent {
            name: "threaded",
            what: "rdkafka ThreadedProducer with a delivery callback",
            goal,
            cpu_goal: Some(cpu_goal),
            prepare: None,
            measure: threaded::<SIZE>,
        },
        Incumbent {
            name: "base",
            what: "rdkafka BaseProducer with a delivery callback, polled by the thread that sends",
            goal,
            cpu_goal: Some(cpu_goal),
            prepare: None,
            measure: base::<SIZE>,
        },
    ]
}

/// Returns the configuration of an rdkafka producer for the job's workload.
pub(super) fn peer_config(job: &Job) -> Result<ClientConfig, Failure> {
    let mut config = settings::producer(job, &[]);
    Workload::named(&job.work)?
        .settings
        .iter()
        .for_each(|(_, properties)| settings::set_all(&mut config, properties));
    settings::set_compression(&mut config, job);
    Ok(config)
}

/// Returns the number of warm-up messages: enough to fill our buffer twice, so that connections, metadata and pooled
/// objects exist before the clock starts.
pub(super) const fn warm_up(size: u64) -> u64 {
    const BUFFER: u64 = 32 << 20;
    const OVERHEAD: u64 = 300;
    2 * BUFFER / (size + OVERHEAD)
}

/// Writes a message's number at the start of its payload.
fn number<const SIZE: usize>(payload: &mut [u8; SIZE], number: u64) {
    payload[..8].copy_from_slice(&number.to_be_bytes());
}

fn ours<const SIZE: usize>(job: &Job) -> Result<Sample, Failure> {
    let runtime = super::runtime()?;
    let (zms, producer) = runtime.block_on(async {
        let zms = super::connect(job).await?;
        let producer = zms.producer(&job.topic).await?;
        send_with_callbacks::<SIZE>(&producer, warm_up(SIZE as u64)).await?;
        Ok::<_, Failure>((zms, producer))
    })?;
    let watch = Stopwatch::start();
    let (sent, allocations) =
        allocations::during(|| runtime.block_on(send_with_callbacks::<SIZE>(&producer, job.messages)));
    let sample = watch.stop(job.messages).with_allocations(allocations);
    sent?;
    runtime.block_on(zms.close(super::CLOSE_TIMEOUT))?;
    Ok(sample)
}

/// Returns the sending thread's allocations per send, excluding the caller's allocation of the payload.
fn allocations_per_send(sample: &Sample) -> f64 {
    sample.allocations_each() - 1.0
}

fn awaited<const SIZE: usize>(job: &Job) -> Result<Sample, Failure> {
    super::runtime()?.block_on(async {
        let zms = super::connect(job).await?;
        let producer = zms.producer(&job.topic).await?;
        await_windowed::<SIZE>(&producer, warm_up(SIZE as u64)).await?;
        let watch = Stopwatch::start();
        await_windowed::<SIZE>(&producer, job.messages).await?;
        let sample = watch.stop(job.messages);
        zms.close(super::CLOSE_TIMEOUT).await?;
        Ok(sample)
    })
}

async fn await_windowed<const SIZE: usize>(producer: &Producer, messages: u64) -> Result<(), Failure> {
    let mut in_flight: VecDeque<Sending> = VecDeque::with_capacity(IN_FLIGHT);
    let mut payload = [b'x'; SIZE];
    for number in 0..messages {
        if in_flight.len() == IN_FLIGHT
            && let Some(oldest) = in_flight.pop_front()
        {
            oldest.await?;
        }
        self::number(&mut payload, number);
        in_flight.push_back(producer.try_send(zms_sdk::Message::new(payload.to_vec()))?);
    }
    for sending in in_flight {
        sending.await?;
    }
    Ok(())
}

fn java<const SIZE: usize>(job: &Job) -> Result<Sample, Failure> {
    java::producer(job, SIZE, settings::JAVA_PRODUCER)
}

pub(super) fn report_to(tally: &'static Tally) -> impl FnOnce(Result<Receipt, SendError>) + Send {
    move |result| match result {
        Ok(_) => tally.acknowledged(),
        Err(error) => tally.failed(error.to_string()),
    }
}

/// An owned message needs its payload allocated and copied. That cost counts against us.
async fn send_with_callbacks<const SIZE: usize>(producer: &Producer, messages: u64) -> Result<(), Failure> {
    // The tally is leaked so that, as with the incumbents, no message carries a reference count.
    let tally: &'static Tally = Box::leak(Box::default());
    tally.expect(messages);
    let mut payload = [b'x'; SIZE];
    for number in 0..messages {
        self::number(&mut payload, number);
        producer.send_with(zms_sdk::Message::new(payload.to_vec()), report_to(tally)).await;
    }
    // Blocking is fine: this thread has nothing else to do.
    tally.wait()
}

fn threaded<const SIZE: usize>(job: &Job) -> Result<Sample, Failure> {
    let tally = Arc::new(Tally::default());
    let producer: ThreadedProducer<Reports> =
        peer_config(job)?.create_with_context(Reports(Arc::clone(&tally)))?;
    send_all::<SIZE>(&producer, &tally, &job.topic, warm_up(SIZE as u64))?;
    let watch = Stopwatch::start();
    send_all::<SIZE>(&producer, &tally, &job.topic, job.messages)?;
    Ok(watch.stop(job.messages))
}

fn send_all<const SIZE: usize>(
    producer: &ThreadedProducer<Reports>,
    tally: &Tally,
    topic: &str,
    messages: u64,
) -> Result<(), Failure> {
    tally.expect(messages);
    let mut payload = [b'x'; SIZE];
    for number in 0..messages {
        self::number(&mut payload, number);
        let mut record: BaseRecord<'_, (), [u8]> = BaseRecord::to(topic).payload(&payload[..]);
        while let Err((error, refused)) = producer.send(record) {
            wait_if_full(error)?;
            record = refused;
        }
    }
    tally.wait()
}

fn base<const SIZE: usize>(job: &Job) -> Result<Sample, Failure> {
    let tally = Arc::new(Tally::default());
    let producer: BaseProducer<Reports> =
        peer_config(job)?.create_with_context(Reports(Arc::clone(&tally)))?;
    send_and_poll::<SIZE>(&producer, &tally, &job.topic, warm_up(SIZE as u64))?;
    let watch = Stopwatch::start();
    send_and_poll::<SIZE>(&producer, &tally, &job.topic, job.messages)?;
    Ok(watch.stop(job.messages))
}

/// The number of messages between polls for delivery reports.
const POLL_EVERY: u64 = 1000;

fn send_and_poll<const SIZE: usize>(
    producer: &BaseProducer<Reports>,
    tally: &Tally,
    topic: &str,
    messages: u64,
) -> Result<(), Failure> {
    tally.expect(messages);
    let mut payload = [b'x'; SIZE];
    for number in 0..messages {
        self::number(&mut payload, number);
        let mut record: BaseRecord<'_, (), [u8]> = BaseRecord::to(topic).payload(&payload[..]);
        while let Err((error, refused)) = producer.send(record) {
            if error != KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull) {
                return Err(error.into());
            }
            producer.poll(Duration::from_millis(1));
            record = refused;
        }
        if number % POLL_EVERY == 0 {
            producer.poll(Duration::ZERO);
        }
    }
    // Returns as soon as the last report was served.
    while producer.in_flight_count() > 0 {
        producer.poll(Duration::from_millis(1));
    }
    tally.wait()
}

/// Waits briefly if the queue is full. The client's thread drains it, and a full queue holds tens of milliseconds of
/// work.
fn wait_if_full(error: KafkaError) -> Result<(), Failure> {
    if error != KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull) {
        return Err(error.into());
    }
    thread::sleep(Duration::from_millis(1));
    Ok(())
}

/// Receives delivery reports. Messages carry no opaque value, which would cost the incumbent an allocation or a
/// reference count.
pub(super) struct Reports(pub(super) Arc<Tally>);

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = ();

    fn delivery(&self, report: &DeliveryResult<'_>, (): ()) {
        match report {
            Ok(_) => self.0.acknowledged(),
            Err((error, message)) => self.0.failed(format!("partition {}: {error}", message.partition())),
        }
    }
}

/// The number of awaited sends in flight.
const IN_FLIGHT: usize = 10_000;

fn future<const SIZE: usize>(job: &Job) -> Result<Sample, Failure> {
    super::runtime()?.block_on(async {
        let producer: FutureProducer = peer_config(job)?.create()?;
        send_windowed::<SIZE>(&producer, &job.topic, warm_up(SIZE as u64)).await?;
        let watch = Stopwatch::start();
        send_windowed::<SIZE>(&producer, &job.topic, job.messages).await?;
        Ok(watch.stop(job.messages))
    })
}

async fn send_windowed<const SIZE: usize>(
    producer: &FutureProducer,
    topic: &str,
    messages: u64,
) -> Result<(), Failure> {
    let mut in_flight = VecDeque::with_capacity(IN_FLIGHT);
    let mut payload = [b'x'; SIZE];
    for number in 0..messages {
        if in_flight.len() == IN_FLIGHT
            && let Some(oldest) = in_flight.pop_front()
        {
            acknowledged(oldest).await?;
        }
        self::number(&mut payload, number);
        let record: FutureRecord<'_, (), [u8]> = FutureRecord::to(topic).payload(&payload[..]);
        in_flight.push_back(producer.send_result(record).map_err(|(error, _)| error)?);
    }
    for delivery in in_flight {
        acknowledged(delivery).await?;
    }
    Ok(())
}

async fn acknowledged(delivery: DeliveryFuture) -> Result<(), Failure> {
    delivery.await?.map(drop).map_err(|(error, _)| error.into())
}
