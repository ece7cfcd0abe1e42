//! Produces at a constant rate in a separate process, so that its CPU time is not counted.

use std::{
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use super::{fill, payload};
use crate::{Failure, job::Job, settings};

/// The interval between bursts.
const TICK: Duration = Duration::from_millis(5);

/// Sends the job's messages round-robin to `partitions`, evenly over the time that one partition is stuck. Each carries
/// its send time.
pub(crate) fn feed(job: &Job, partitions: i32) -> Result<(), Failure> {
    let producer: BaseProducer = settings::producer(job, settings::LATENCY_PRODUCER).create()?;
    let mut payload = payload::blank();
    let began = Instant::now();
    let mut turns = (0..partitions).cycle();
    let mut sent = 0;
    while sent < job.messages {
        let due = due(job, began.elapsed());
        for partition in turns.by_ref().take(usize::try_from(due - sent)?) {
            payload::number(&mut payload, now());
            let record: BaseRecord<'_, (), [u8]> =
                BaseRecord::to(&job.topic).partition(partition).payload(&payload[..]);
            fill::send(&producer, record)?;
        }
        sent = due;
        producer.poll(Duration::ZERO);
        thread::sleep(TICK);
    }
    producer.flush(Duration::from_secs(60))?;
    if producer.in_flight_count() > 0 {
        return Err("not all messages were acknowledged".into());
    }
    Ok(())
}

/// Returns how many messages should have been sent after `elapsed`.
fn due(job: &Job, elapsed: Duration) -> u64 {
    let due = u128::from(job.messages) * elapsed.as_nanos() / job.stuck.as_nanos().max(1);
    u64::try_from(due).map_or(job.messages, |due| due.min(job.messages))
}

/// Returns nanoseconds since the Unix epoch, which all processes on this machine agree on.
pub(crate) fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
