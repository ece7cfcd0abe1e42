//! The floor of a consumer that keeps librdkafka's blocking calls off the async runtime, as the SDK does.

use std::time::Duration;

use rdkafka::{
    Message,
    consumer::{BaseConsumer, Consumer},
};
use tokio::sync::mpsc;

use crate::{Failure, job::Job, settings};

pub(super) const DESCRIPTION: &str =
    "rdkafka FutureProducer, and a thread that only passes each payload from a BaseConsumer to a task";

/// Returns the payloads of the job's topic. The thread ends after an error, or once the receiver is dropped.
pub(super) fn payloads(job: &Job) -> Result<mpsc::Receiver<Vec<u8>>, Failure> {
    let consumer: BaseConsumer = settings::consumer(job).create()?;
    consumer.subscribe(&[&job.topic])?;
    let (sender, receiver) = mpsc::channel(10_000);
    std::thread::spawn(move || {
        while !sender.is_closed() {
            match consumer.poll(Duration::from_millis(100)) {
                Some(Ok(message)) => {
                    drop(sender.blocking_send(message.payload().unwrap_or_default().to_vec()));
                }
                Some(Err(error)) => return eprintln!("bench: the consumer failed: {error}"),
                None => {}
            }
        }
    });
    Ok(receiver)
}
