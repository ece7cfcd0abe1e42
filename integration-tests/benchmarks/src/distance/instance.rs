//! The process of one producer. `DistancePeer.java` does the same.

use std::{
    io, process,
    sync::mpsc::{SyncSender, sync_channel},
    thread,
    time::{Duration, Instant},
};

use clap::ValueEnum;
use rdkafka::{
    ClientConfig, ClientContext,
    producer::{BaseRecord, DeliveryResult, ProducerContext, ThreadedProducer},
};
use serde::{Deserialize, Serialize};
use zms_sdk::{Message, Zms};

use crate::{Failure, runner::TIMEOUT, statistics::percentile, workloads};

/// The time from the start of the load to that of the measurement.
const RISE: Duration = Duration::from_secs(3);
pub(super) const MEASURED: Duration = Duration::from_secs(5);
const PAYLOAD: [u8; 600] = [b'x'; 600];
const KEYS: u32 = 5000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub(super) enum Side {
    /// The SDK with its defaults.
    Ours,
    /// Kafka's Java producer with its defaults.
    Java,
    /// One rdkafka producer with idempotence.
    Rdkafka,
}

#[derive(Serialize, Deserialize)]
pub(super) struct DistanceJob {
    pub(super) side: Side,
    pub(super) bootstrap: String,
    pub(super) registry: String,
    /// The first is the quiet one.
    pub(super) topics: Vec<String>,
    pub(super) rate: u32,
}

/// A message that waits for its acknowledgement.
struct Sent {
    number: u32,
    at: Instant,
    results: SyncSender<(u32, Duration)>,
}

impl Sent {
    fn end<E: std::fmt::Debug>(self, result: Result<(), E>) {
        if let Err(error) = result {
            eprintln!("bench: a send has failed: {error:?}");
            process::exit(1);
        }
        // The receiver is gone only after a failure that has been reported.
        let _ = self.results.send((self.number, self.at.elapsed()));
    }
}

struct Reports;

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = Box<Sent>;

    fn delivery(&self, result: &DeliveryResult<'_>, sent: Box<Sent>) {
        sent.end(result.as_ref().map(drop).map_err(|(error, _)| error));
    }
}

pub(crate) fn serve(job: &str) -> Result<(), Failure> {
    let job: DistanceJob = serde_json::from_str(job)?;
    if job.side == Side::Rdkafka {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", &job.bootstrap).set("enable.idempotence", "true");
        let producer: ThreadedProducer<Reports> = config.create_with_context(Reports)?;
        return offer(&job, |topic, key, sent| {
            let record = BaseRecord::with_opaque_to(topic, Box::new(sent)).key(&key).payload(&PAYLOAD);
            producer.send(record).map_err(|(error, _)| error.into())
        });
    }
    let runtime = workloads::runtime()?;
    let zms = runtime.block_on(Zms::builder().zookeeper(&job.registry).without_snapshot().connect())?;
    offer(&job, |topic, key, sent| {
        let message = Message::new(PAYLOAD.to_vec()).key(key);
        runtime.block_on(zms.send_with(topic, message, move |result| sent.end(result.map(drop))));
        Ok(())
    })
}

/// Prints a line when the measurement begins and when it ends, and then the times. Returns at the end of the
/// standard input.
fn offer(job: &DistanceJob, send: impl Fn(&str, String, Sent) -> Result<(), Failure>) -> Result<(), Failure> {
    let count_in = |time: Duration| u32::try_from(time.as_secs() * u64::from(job.rate));
    let first = count_in(RISE)?;
    let end = count_in(RISE + MEASURED)?;
    let (sender, results) = sync_channel(end as usize);
    let send = |topic: &str, number| {
        send(
            topic,
            format!("customer-{}", number % KEYS),
            Sent { number, at: Instant::now(), results: sender.clone() },
        )
    };
    // The producer has connected before the load rises.
    for topic in &job.topics {
        send(topic, 0)?;
        results.recv_timeout(TIMEOUT)?;
    }
    let is_quiet = |number: u32| number.is_multiple_of(job.rate / 10);
    let start = Instant::now();
    for number in 0..end {
        thread::sleep(
            (start + Duration::from_secs(1) * number / job.rate).saturating_duration_since(Instant::now()),
        );
        if number == first {
            println!("began");
        }
        let busy = 1 + number as usize % (job.topics.len() - 1);
        send(&job.topics[if is_quiet(number) { 0 } else { busy }], number)?;
    }
    println!("ended");
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..end {
        let (number, time) = results.recv_timeout(TIMEOUT)?;
        times[usize::from(is_quiet(number))].extend((number >= first).then_some(time));
    }
    let figures = times.map(|mut times| {
        times.sort();
        [50, 99].map(|percent| percentile(&times, percent).as_secs_f64() * 1e3)
    });
    println!("{:?}", figures.as_flattened());
    io::copy(&mut io::stdin(), &mut io::sink())?;
    Ok(())
}
