//! Chooses partitions for records without a key: one batch for each partition in turn.
//!
//! An idempotent librdkafka producer has one batch in flight per partition, and its broker thread spins while the next one
//! is ready. Its sticky partitioner causes that under load, because it stays on a random partition for a fixed time, however
//! many batches that makes. It also reads the clock for every record.
//!
//! <https://github.com/confluentinc/librdkafka/pull/4989> proposes to allow more requests in flight.

use std::time::{Duration, Instant};

/// More than the framing of a typical record in a batch.
const RECORD_FRAMING: usize = 16;

/// The limits at which librdkafka sends a batch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchLimits {
    pub(crate) records: usize,
    pub(crate) bytes: usize,
    pub(crate) linger: Duration,
}

/// The batch that a topic's records without a key are filling. `None` until librdkafka has the topic's metadata.
#[derive(Debug, Default)]
pub(crate) struct Rotation(Option<OpenBatch>);

#[derive(Debug)]
struct OpenBatch {
    partition: i32,
    records: usize,
    bytes: usize,
    opened_at: Instant,
}

impl Rotation {
    /// Adds records to the open batch, or to a new one on the next partition.
    ///
    /// `choose` gets that partition, which may be beyond the last one, or `None` the first time. It returns the partition
    /// that it has used instead, if it could choose one. That is also the result.
    pub(crate) fn add(
        &mut self,
        (records, bytes): (usize, usize),
        limits: BatchLimits,
        now: Instant,
        choose: impl FnOnce(Option<i32>) -> Option<i32>,
    ) -> Option<i32> {
        let bytes = bytes + records * RECORD_FRAMING;
        let fits = self.0.as_ref().is_some_and(|batch| {
            batch.records + records <= limits.records
                && batch.bytes + bytes <= limits.bytes
                && now < batch.opened_at + limits.linger
        });
        let partition = choose(self.0.as_ref().map(|batch| batch.partition + i32::from(!fits)))?;
        match &mut self.0 {
            Some(batch) if fits && batch.partition == partition => {
                batch.records += records;
                batch.bytes += bytes;
            }
            other => *other = Some(OpenBatch { partition, records, bytes, opened_at: now }),
        }
        Some(partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: BatchLimits = BatchLimits { records: 10, bytes: 1000, linger: Duration::from_millis(5) };

    #[test]
    fn each_limit_starts_a_batch_on_the_next_partition() {
        let (mut rotation, start) = (Rotation::default(), Instant::now());
        let mut add = |load, millis| {
            let now = start + Duration::from_millis(millis);
            rotation.add(load, LIMITS, now, |wanted| Some(wanted.unwrap_or(1) % 4)).unwrap()
        };
        assert_eq!([add((5, 0), 0), add((5, 0), 4), add((1, 0), 4)], [1, 1, 2], "records");
        assert_eq!([add((1, 900), 4), add((1, 900), 4)], [2, 3], "bytes");
        assert_eq!([add((1, 0), 8), add((1, 0), 9)], [3, 0], "linger");
    }

    #[test]
    fn the_rotation_continues_after_a_partition_that_was_skipped() {
        let (mut rotation, now) = (Rotation::default(), Instant::now());
        assert_eq!(rotation.add((10, 0), LIMITS, now, |wanted| wanted), None);
        assert_eq!(rotation.add((10, 0), LIMITS, now, |_| Some(0)), Some(0));
        assert_eq!(rotation.add((10, 0), LIMITS, now, |_| Some(2)), Some(2));
        assert_eq!(rotation.add((10, 0), LIMITS, now, |wanted| wanted), Some(3));
    }
}
