//! The process of one consumer.

use std::{
    convert::Infallible,
    future, io, process,
    sync::{Arc, mpsc::sync_channel},
    thread,
    time::Duration,
};

use clap::ValueEnum;
use rdkafka::{
    ClientConfig, Message,
    consumer::{BaseConsumer, Consumer},
    message::BorrowedMessage,
};
use serde::{Deserialize, Serialize};
use zms_sdk::{Delivery, Outcome, Zms};

use super::{TOPIC, handler::Handler};
use crate::{Failure, settings, workloads};

pub(super) const WORKERS: usize = 8;
/// The memory in which the SDK buffers a group's messages by default, in KiB. rdkafka gets as much.
const MEMORY_KIB: usize = 64 * 1024;
/// The messages of 1 kB that may wait for each of rdkafka's workers. These queues get half of the memory,
/// because librdkafka delivers a partition's whole fetch in a row, so short queues would leave all workers but
/// one idle.
const WORKER_QUEUE: usize = MEMORY_KIB / 2 / WORKERS;

#[derive(Clone, Copy, ValueEnum, Serialize, Deserialize)]
pub(super) enum Side {
    /// The SDK with its defaults.
    Ours,
    /// The same without checksums, to measure their cost.
    OursUnchecked,
    /// An rdkafka consumer that passes each partition to one of the worker threads. It has the SDK's memory,
    /// and pauses its fetches for 10 ms instead of 1 s when its queue is full.
    Rdkafka,
    /// The same, with `max.partition.fetch.bytes` chosen for this backlog.
    RdkafkaTuned,
}

impl Side {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ours => "ours",
            Self::OursUnchecked => "ours-unchecked",
            Self::Rdkafka => "rdkafka",
            Self::RdkafkaTuned => "rdkafka-tuned",
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct BacklogJob {
    pub(super) side: Side,
    pub(super) bootstrap: String,
    pub(super) registry: String,
    pub(super) group: String,
    /// The number of partitions that have a backlog.
    pub(super) partitions: i32,
    pub(super) messages_each: u64,
    /// The size of the backlog on the broker, which is compressed.
    pub(super) stored_bytes: u64,
    pub(super) handler_time: Duration,
}

/// Consumes from the first line of standard input until its end, and prints the progress for each later line.
pub(crate) fn serve(job: &str) -> Result<(), Failure> {
    let job: BacklogJob = serde_json::from_str(job)?;
    let handler = Arc::new(Handler::new(job.partitions, job.messages_each, job.handler_time));
    let mut requests = io::stdin().lines();
    requests.next().transpose()?;
    let shared = Arc::clone(&handler);
    thread::spawn(move || {
        let Err(failure) = match job.side {
            Side::Ours | Side::OursUnchecked => ours(&job, shared),
            Side::Rdkafka | Side::RdkafkaTuned => rdkafka(&job, &shared),
        };
        eprintln!("bench: the consumer failed: {failure}");
        process::exit(1);
    });
    for request in requests {
        request?;
        println!("{}", serde_json::to_string(&handler.progress())?);
    }
    Ok(())
}

fn ours(job: &BacklogJob, handler: Arc<Handler>) -> Result<Infallible, Failure> {
    workloads::runtime()?.block_on(async {
        let zms = Zms::builder().zookeeper(&job.registry).without_snapshot().connect().await?;
        let mut subscriber = zms.subscribe(&job.group).workers(WORKERS);
        if matches!(job.side, Side::OursUnchecked) {
            subscriber = subscriber.property("check.crcs", "false");
        }
        let call = move |delivery: Delivery| {
            handler.handle(delivery.partition(), delivery.payload());
            Outcome::Done
        };
        // A handler that waits blocks a thread, because tokio's timer would add up to a millisecond.
        let _subscription = if job.handler_time.is_zero() {
            subscriber.handle(move |delivery: Delivery| future::ready(call(delivery))).await?
        } else {
            subscriber.handle_blocking(call).await?
        };
        future::pending().await
    })
}

fn rdkafka(job: &BacklogJob, handler: &Handler) -> Result<Infallible, Failure> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", &job.bootstrap).set("group.id", &job.group);
    settings::set_all(
        config.set("auto.offset.reset", "earliest"),
        &[settings::CHECKSUMS, settings::BACK_OFF],
    );
    let worker_queues_kib = if job.handler_time.is_zero() { 0 } else { WORKERS * WORKER_QUEUE };
    let queue_kib = MEMORY_KIB - worker_queues_kib;
    config.set("queued.max.messages.kbytes", queue_kib.to_string());
    if matches!(job.side, Side::RdkafkaTuned) {
        // One fetch of all partitions fills half of the queue, so that the next one fits beside it.
        let partitions = u64::try_from(job.partitions)?;
        let messages_of_each = u64::try_from(queue_kib)? / 2 / partitions;
        let stored_size = job.stored_bytes / (partitions * job.messages_each);
        config.set("max.partition.fetch.bytes", (messages_of_each * stored_size).max(1).to_string());
    }
    let consumer: BaseConsumer = config.create()?;
    consumer.subscribe(&[TOPIC])?;
    thread::scope(|scope| {
        let queues = [(); WORKERS].map(|()| {
            let (sender, messages) = sync_channel::<BorrowedMessage<'_>>(WORKER_QUEUE);
            scope.spawn(move || {
                for message in messages {
                    handler.handle(message.partition(), message.payload());
                }
            });
            sender
        });
        loop {
            let Some(message) = consumer.poll(Duration::from_secs(1)).transpose()? else { continue };
            // Passing a message to a thread would cost more than an empty handler does.
            if job.handler_time.is_zero() {
                handler.handle(message.partition(), message.payload());
            } else {
                let worker = usize::try_from(message.partition())? % WORKERS;
                queues[worker].send(message).map_err(|_| "a worker has ended")?;
            }
        }
    })
}
