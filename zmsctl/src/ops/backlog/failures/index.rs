//! Keeps one small value for each record of a window that moves through a log, so that no record is read
//! twice.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use zms_sdk_client::{
    GroupName,
    engine::{LogRange, Record},
};

use super::{
    figure::Figure,
    log_reader::{ClusterLog, LogReader},
};
use crate::{
    context::{Context, run_blocking},
    error::CommandError,
};

/// A count stops reading a log after this time. The next one continues there.
pub(super) const READ_LIMIT: Duration = Duration::from_secs(30);
/// The values are read again after this time, because compaction deletes records without moving an offset.
const MAX_AGE: Duration = Duration::from_secs(3600);

pub(super) struct Index<T> {
    partitions: Vec<Partition<T>>,
    created_at: Instant,
}

struct Partition<T> {
    /// The offsets that have been read.
    read: LogRange,
    /// By offset.
    values: VecDeque<(i64, T)>,
}

impl<T> Default for Index<T> {
    fn default() -> Self {
        Self { partitions: Vec::new(), created_at: Instant::now() }
    }
}

impl<T: Send + 'static> Index<T> {
    /// Moves the window to the ranges of `window`, and reads the records that are new in it for up to
    /// `limit`. Returns a figure of 0 that says whether the values are complete.
    pub(super) async fn update(
        &mut self,
        context: &Context,
        mut window: ClusterLog,
        group: &GroupName,
        limit: Duration,
        mut value_of: impl FnMut(&Record<'_>) -> Option<T> + Send + 'static,
    ) -> Figure {
        window.ranges = self.move_to(&window.ranges);
        if window.is_empty() {
            return Figure::default();
        }
        let mut index = std::mem::take(self);
        let group = group.clone();
        let timeout = context.timeout();
        let updated = async {
            let registry = context.registry().await?;
            run_blocking(move || {
                let reader = LogReader::open(window, &group, &registry);
                let read = reader.and_then(|reader| index.read(reader, timeout, limit, &mut value_of));
                Ok((index, read))
            })
            .await
        };
        let is_complete = updated.await.and_then(|(index, is_complete)| {
            *self = index;
            is_complete
        });
        is_complete.map_or_else(Figure::unknown, |is_complete| Figure::truncated_if(!is_complete))
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.partitions.iter().flat_map(|partition| &partition.values).map(|(_, value)| value)
    }

    /// Drops the values outside `window`, and returns the offsets in it that have not been read.
    fn move_to(&mut self, window: &[LogRange]) -> Vec<LogRange> {
        if self.created_at.elapsed() > MAX_AGE {
            *self = Self::default();
        }
        let empty = |low| Partition { read: LogRange { low, high: low }, values: VecDeque::new() };
        self.partitions.resize_with(window.len(), || empty(0));
        let missing = self.partitions.iter_mut().zip(window).map(|(partition, wanted)| {
            // A window moves back if offsets are reset, or if the log is truncated or created again.
            if wanted.low < partition.read.low || wanted.high < partition.read.high {
                *partition = empty(wanted.low);
            }
            let passed = partition.values.partition_point(|(offset, _)| *offset < wanted.low);
            partition.values.drain(..passed);
            partition.read = LogRange { low: wanted.low, high: partition.read.high.max(wanted.low) };
            LogRange { low: partition.read.high, high: wanted.high }
        });
        missing.collect()
    }

    /// Returns `false` if it has stopped at `limit`. Blocks.
    fn read(
        &mut self,
        mut reader: LogReader,
        timeout: Duration,
        limit: Duration,
        value_of: &mut impl FnMut(&Record<'_>) -> Option<T>,
    ) -> Result<bool, CommandError> {
        let started = Instant::now();
        while !reader.remaining().is_empty() && started.elapsed() < limit {
            let advanced = reader.advance(&reader.unfinished(), timeout, |record| {
                let partition = usize::try_from(record.partition).ok().map(|id| &mut self.partitions[id]);
                if let Some((partition, value)) = partition.zip(value_of(record)) {
                    partition.values.push_back((record.offset, value));
                }
            });
            for (partition, remaining) in self.partitions.iter_mut().zip(&reader.remaining().ranges) {
                partition.read.high = remaining.low;
            }
            advanced?;
        }
        Ok(reader.remaining().is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_new_offsets_of_a_window_are_read() {
        let range = |low, high| LogRange { low, high };
        // The window, the offsets that must be read, and the values that remain.
        let cases = [
            (range(2, 5), range(5, 5), vec![2, 3, 4]),
            (range(4, 9), range(5, 9), vec![4]),
            (range(7, 9), range(7, 9), vec![]),
            (range(0, 5), range(0, 5), vec![]),
            (range(2, 4), range(2, 4), vec![]),
        ];
        for (window, missing, kept) in cases {
            let partition = Partition { read: range(2, 5), values: (2..5).map(|it| (it, it)).collect() };
            let mut index = Index { partitions: vec![partition], created_at: Instant::now() };
            assert_eq!(index.move_to(&[window, range(1, 3)]), [missing, range(1, 3)]);
            assert_eq!(index.values().copied().collect::<Vec<_>>(), kept);
        }
    }
}
