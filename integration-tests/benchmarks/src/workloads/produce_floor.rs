//! The cheapest producer that librdkafka allows: it enqueues batches of one payload, and counts the reports by the batch.
//!
//! It copies no payload and tells no caller its result, so no service could use it. It shows how much of a producer's cost
//! is librdkafka's own.

#![expect(unsafe_code, reason = "the rdkafka crate has no batch call")]

use std::{ffi::CString, ptr};

use rdkafka::{
    ClientConfig, bindings as sys,
    client::{Client, DefaultClientContext},
    types::RDKafkaType,
};

use super::produce::{peer_config, warm_up};
use crate::{
    Failure,
    job::Job,
    stopwatch::{Sample, Stopwatch},
};

const BATCH: u64 = 128;

pub(super) fn measure<const SIZE: usize>(job: &Job) -> Result<Sample, Failure> {
    measure_with::<SIZE>(job, &peer_config(job)?)
}

/// Like [`measure`], with at most `WINDOW` messages in flight.
pub(super) fn measure_windowed<const SIZE: usize, const WINDOW: usize>(job: &Job) -> Result<Sample, Failure> {
    measure_with::<SIZE>(job, peer_config(job)?.set("queue.buffering.max.messages", WINDOW.to_string()))
}

fn measure_with<const SIZE: usize>(job: &Job, config: &ClientConfig) -> Result<Sample, Failure> {
    let payload = vec![b'x'; SIZE];
    let (native, name) = (config.create_native_config()?, CString::new(job.topic.as_str())?);
    // SAFETY: the configuration is ours.
    unsafe { sys::rd_kafka_conf_set_events(native.ptr(), sys::RD_KAFKA_EVENT_DR) };
    let client = Client::new(config, native, RDKafkaType::RD_KAFKA_PRODUCER, DefaultClientContext)?;
    // SAFETY: the handles are released before the client is dropped, and the payload is dropped after it.
    unsafe {
        let topic = sys::rd_kafka_topic_new(client.native_ptr(), name.as_ptr(), ptr::null_mut());
        if topic.is_null() {
            return Err("librdkafka refuses the topic".into());
        }
        let queue = sys::rd_kafka_queue_get_main(client.native_ptr());
        let sample = produce(topic, queue, &payload, warm_up(SIZE as u64)).and_then(|()| {
            let watch = Stopwatch::start();
            produce(topic, queue, &payload, job.messages).map(|()| watch.stop(job.messages))
        });
        sys::rd_kafka_queue_destroy(queue);
        sys::rd_kafka_topic_destroy(topic);
        sample
    }
}

/// # Safety
/// The handles must be alive, and `payload` must outlive their client.
unsafe fn produce(
    topic: *mut sys::rd_kafka_topic_t,
    queue: *mut sys::rd_kafka_queue_t,
    payload: &[u8],
    messages: u64,
) -> Result<(), Failure> {
    // SAFETY: zero is a valid value of every field.
    let empty: sys::rd_kafka_message_t = unsafe { std::mem::zeroed() };
    let message =
        sys::rd_kafka_message_t { payload: payload.as_ptr().cast_mut().cast(), len: payload.len(), ..empty };
    let mut batch: Vec<_> = (0..BATCH).map(|_| message).collect();
    let (mut sent, mut reported) = (0, 0);
    while reported < messages {
        let count = i32::try_from(BATCH.min(messages - sent))?;
        // SAFETY: by contract. The call takes fewer messages if librdkafka's queue is full.
        let taken = unsafe { sys::rd_kafka_produce_batch(topic, -1, 0, batch.as_mut_ptr(), count) };
        sent += u64::try_from(taken)?;
        // SAFETY: by contract. The error is read only from a delivery report, and the event is destroyed once.
        unsafe {
            let event = sys::rd_kafka_queue_poll(queue, if taken < count || count == 0 { 1000 } else { 0 });
            if event.is_null() {
                if taken < count && sent == reported {
                    return Err("librdkafka refuses the messages".into());
                }
                continue;
            }
            let is_report = sys::rd_kafka_event_type(event) == sys::RD_KAFKA_EVENT_DR;
            let has_failed = is_report && sys::rd_kafka_event_error(event) as i32 != 0;
            reported += if is_report { sys::rd_kafka_event_message_count(event) as u64 } else { 0 };
            sys::rd_kafka_event_destroy(event);
            if has_failed {
                return Err("a message was not delivered".into());
            }
        }
    }
    Ok(())
}
