//! Sends as services do: from several tasks, with a key and two headers on each message.

use std::{sync::Arc, time::Duration};

use futures_util::future::try_join_all;
use rdkafka::{
    error::{KafkaError, RDKafkaErrorCode},
    message::{Header, OwnedHeaders},
    producer::{BaseRecord, ThreadedProducer},
};
use zms_sdk::{Message, Producer};

use super::{
    Incumbent, Workload,
    produce::{Reports, SMALL, peer_config, report_to, warm_up},
    tally::Tally,
};
use crate::{
    Failure,
    job::Job,
    statistics::Goal,
    stopwatch::{Sample, Stopwatch},
};

pub(super) const WORKLOAD: Workload = Workload {
    name: "produce-service",
    what: "100-byte messages with one of 10,000 keys and two headers, from four tasks, to 8 partitions",
    messages: 1_000_000,
    ours,
    standards: &[],
    incumbents: &[Incumbent {
        name: "threaded",
        what: "rdkafka ThreadedProducer with a delivery callback",
        goal: Goal::AtLeast(1.0),
        cpu_goal: Some(Goal::AtMost(1.0)),
        prepare: None,
        measure: threaded,
    }],
    ..SMALL
};

const TASKS: u64 = 4;
const KEYS: u64 = 10_000;
const PAYLOAD: [u8; 100] = [b'x'; 100];
/// A task yields after this many messages, so that all four make progress.
const YIELD_EVERY: u64 = 64;

/// The parts of a message that differ from the previous one's.
struct Fields {
    key: [u8; 8],
    request_id: [u8; 16],
}

/// One task's way to send.
trait Sender: Clone + Send + 'static {
    fn send(&self, fields: &Fields) -> impl Future<Output = Result<(), Failure>> + Send;
}

#[derive(Clone)]
struct Sdk(Producer, &'static Tally);

impl Sender for Sdk {
    async fn send(&self, Fields { key, request_id }: &Fields) -> Result<(), Failure> {
        let Self(producer, tally) = self;
        let message = Message::new(PAYLOAD.to_vec()).key_copied(key).header("type", "order");
        producer.send_with(message.header("request-id", request_id.to_vec()), report_to(tally)).await;
        Ok(())
    }
}

#[derive(Clone)]
struct Threaded(Arc<ThreadedProducer<Reports>>, String);

impl Sender for Threaded {
    async fn send(&self, Fields { key, request_id }: &Fields) -> Result<(), Failure> {
        let headers = OwnedHeaders::new_with_capacity(2)
            .insert(Header { key: "type", value: Some("order") })
            .insert(Header { key: "request-id", value: Some(&request_id[..]) });
        let mut record = BaseRecord::to(&self.1).payload(&PAYLOAD[..]).key(&key[..]).headers(headers);
        while let Err((error, refused)) = self.0.send(record) {
            if error != KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull) {
                return Err(error.into());
            }
            record = refused;
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }
}

fn ours(job: &Job) -> Result<Sample, Failure> {
    super::runtime()?.block_on(async {
        let zms = super::connect(job).await?;
        let tally: &'static Tally = Box::leak(Box::default());
        let sample = measure(&Sdk(zms.producer(&job.topic).await?, tally), tally, job).await?;
        zms.close(super::CLOSE_TIMEOUT).await?;
        Ok(sample)
    })
}

fn threaded(job: &Job) -> Result<Sample, Failure> {
    let tally = Arc::new(Tally::default());
    let producer = Arc::new(peer_config(job)?.create_with_context(Reports(Arc::clone(&tally)))?);
    super::runtime()?.block_on(measure(&Threaded(producer, job.topic.clone()), &tally, job))
}

async fn measure(sender: &impl Sender, tally: &Tally, job: &Job) -> Result<Sample, Failure> {
    send_all(sender, tally, warm_up(PAYLOAD.len() as u64)).await?;
    let watch = Stopwatch::start();
    send_all(sender, tally, job.messages).await?;
    Ok(watch.stop(job.messages))
}

async fn send_all(sender: &impl Sender, tally: &Tally, messages: u64) -> Result<(), Failure> {
    tally.expect(messages);
    let tasks = (0..TASKS).map(|task| {
        let sender = sender.clone();
        tokio::spawn(async move {
            for number in messages * task / TASKS..messages * (task + 1) / TASKS {
                let fields = Fields {
                    key: (number % KEYS).to_be_bytes(),
                    request_id: u128::from(number).to_be_bytes(),
                };
                sender.send(&fields).await?;
                if number % YIELD_EVERY == 0 {
                    tokio::task::yield_now().await;
                }
            }
            Ok::<(), Failure>(())
        })
    });
    try_join_all(tasks).await?.into_iter().collect::<Result<(), _>>()?;
    // Blocking is fine: this is not one of the runtime's workers.
    tally.wait()
}
