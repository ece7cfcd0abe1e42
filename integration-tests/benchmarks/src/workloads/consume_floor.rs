//! The cheapest consumer that librdkafka allows: it takes batches of messages and frees them.
//!
//! It copies nothing, reads no headers or timestamps, tracks and commits no offsets, and ignores rebalances, so no service
//! could use it. It shows how much of a consumer's cost is librdkafka's own.

#![expect(unsafe_code, reason = "the rdkafka crate has no batch call")]

use std::{hint::black_box, ptr, time::Duration};

use rdkafka::{
    bindings as sys,
    consumer::{BaseConsumer, Consumer},
};

use crate::{
    Failure,
    job::Job,
    settings,
    stopwatch::{Sample, Stopwatch},
};

const BATCH: usize = 256;
const TIMEOUT_MS: i32 = 1000;

pub(super) fn measure(job: &Job) -> Result<Sample, Failure> {
    let mut config = settings::consumer(job);
    config.set("enable.auto.commit", "false").set("enable.auto.offset.store", "false");
    let consumer: BaseConsumer = config.create()?;
    consumer.subscribe(&[&job.topic])?;
    // Only `poll` serves the rebalance that assigns the partitions.
    while consumer.poll(Duration::from_secs(1)).transpose()?.is_none() {}
    let watch = Stopwatch::start();
    // SAFETY: the client is alive, and has a group.
    let queue = unsafe { sys::rd_kafka_queue_get_consumer(consumer.client().native_ptr()) };
    // SAFETY: the queue is destroyed only afterwards.
    let result = unsafe { consume(queue, usize::try_from(job.messages - 1)?) };
    let sample = watch.stop(job.messages - 1);
    // SAFETY: this releases the reference from above, before the client is dropped.
    unsafe { sys::rd_kafka_queue_destroy(queue) };
    result.map(|()| sample)
}

/// # Safety
/// `queue` must be a live consumer queue.
unsafe fn consume(queue: *mut sys::rd_kafka_queue_t, mut left: usize) -> Result<(), Failure> {
    let mut batch = [ptr::null_mut(); BATCH];
    while left > 0 {
        // SAFETY: the queue is alive, and `batch` has room for the messages.
        let count = unsafe {
            sys::rd_kafka_consume_batch_queue(queue, TIMEOUT_MS, batch.as_mut_ptr(), left.min(BATCH))
        };
        let messages = &batch[..usize::try_from(count)?];
        let mut error = 0;
        for &message in messages {
            // SAFETY: each message is alive until it is destroyed here. `err` is read as a number, because a broker may send a
            // code that the bindings' enum lacks.
            unsafe {
                match (&raw const (*message).err).cast::<i32>().read() {
                    0 => _ = black_box(((*message).payload, (*message).len)),
                    code => error = code,
                }
                sys::rd_kafka_message_destroy(message);
            }
        }
        if error != 0 {
            return Err(format!("a fetch failed with error code {error}").into());
        }
        left -= messages.len();
    }
    Ok(())
}
