//! The highest offsets that each cluster has acknowledged to this handle. A cutover offset must not be below them,
//! even where the cluster does not show those records to consumers yet.

use std::{
    array,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicI64, AtomicUsize, Ordering},
    },
    time::Instant,
};

use parking_lot::Mutex;
use zms_core::{metadata::name::ClusterName, migration::AckedRanges};

use super::recent_acks::RecentAcks;

/// One topic's acknowledged offsets on each cluster. The lock is not on the send path.
#[derive(Default)]
pub(crate) struct AckedByCluster(Mutex<Vec<(ClusterName, Arc<AckedOffsets>)>>);

impl AckedByCluster {
    pub(crate) fn on(&self, cluster: &ClusterName) -> Arc<AckedOffsets> {
        let mut all = self.0.lock();
        if let Some((_, acked)) = all.iter().find(|(name, _)| name == cluster) {
            return acked.clone();
        }
        let acked = Arc::new(AckedOffsets::default());
        all.push((cluster.clone(), acked.clone()));
        acked
    }

    /// Like [`on`](Self::on), but discards the cluster's offsets if no client uses them. They date from the last time
    /// that the topic was on that cluster, and it may have been recreated since.
    pub(super) fn for_new_client(&self, cluster: &ClusterName) -> Arc<AckedOffsets> {
        self.0.lock().retain(|(name, acked)| name != cluster || Arc::strong_count(acked) > 1);
        self.on(cluster)
    }

    pub(crate) fn rotate(&self) {
        self.0.lock().iter().for_each(|(_, acked)| acked.rotate());
    }

    /// Starts to collect every offset that `cluster` acknowledges. A cluster must have one collector at most.
    pub(crate) fn collect_ranges(&self, cluster: &ClusterName) -> RangeCollector {
        let acked = self.for_new_client(cluster);
        acked.recent.enable();
        RangeCollector { cluster: cluster.clone(), acked }
    }
}

/// Collects a cluster's acknowledged offsets until it is dropped.
pub(crate) struct RangeCollector {
    pub(crate) cluster: ClusterName,
    acked: Arc<AckedOffsets>,
}

impl RangeCollector {
    pub(crate) fn ranges(&self) -> AckedRanges {
        self.acked.recent.ranges(Instant::now())
    }
}

impl Drop for RangeCollector {
    fn drop(&mut self) {
        self.acked.recent.disable();
    }
}

/// For each partition, the highest recently acknowledged offset plus one, or 0 if there is none.
///
/// Old offsets are forgotten: their records are visible or lost by now, and a topic that was recreated since would
/// never reach them. There are two generations, and [`rotate`](Self::rotate) clears the older one.
#[derive(Default)]
pub(crate) struct AckedOffsets {
    generations: [Generation; 2],
    current: AtomicUsize,
    recent: RecentAcks,
}

/// Offsets are stored in chunks that double in size and never move, so that recording one is a single atomic maximum.
/// They are allocated on first use, because most topics of a large deployment are never sent to.
type Generation = OnceLock<Box<[Chunk; CHUNKS]>>;

type Chunk = OnceLock<Box<[AtomicI64]>>;

/// Enough for a million partitions.
const CHUNKS: usize = 20;

impl AckedOffsets {
    /// Records an acknowledgement. Call this for every record, before its in-flight count ends, which publishes it to
    /// other threads.
    pub(crate) fn record(&self, partition: i32, offset: i64) {
        self.recent.record(partition, offset);
        let Some((chunk, index)) = locate(partition) else { return };
        let generation = &self.generations[self.current.load(Ordering::Relaxed)];
        let chunks = generation.get_or_init(|| Box::new(array::from_fn(|_| OnceLock::new())));
        let chunk = chunks[chunk].get_or_init(|| (0..1 << chunk).map(|_| AtomicI64::new(0)).collect());
        chunk[index].fetch_max(offset.saturating_add(1), Ordering::Relaxed);
    }

    /// Returns the offsets, up to the last partition that has one.
    pub(crate) fn offsets(&self) -> Vec<i64> {
        let [mut offsets, others] = self.generations.each_ref().map(offsets_of);
        offsets.resize(offsets.len().max(others.len()), 0);
        for (offset, other) in offsets.iter_mut().zip(others) {
            *offset = other.max(*offset);
        }
        let used = offsets.iter().rposition(|offset| *offset > 0).map_or(0, |last| last + 1);
        offsets.truncate(used);
        offsets
    }

    /// Forgets the offsets that were recorded before the previous rotation.
    pub(crate) fn rotate(&self) {
        let next = 1 - self.current.load(Ordering::Relaxed);
        let chunks = self.generations[next].get().into_iter().flat_map(|chunks| chunks.iter());
        for offset in chunks.filter_map(OnceLock::get).flatten() {
            offset.store(0, Ordering::Relaxed);
        }
        self.current.store(next, Ordering::Relaxed);
    }
}

fn offsets_of(generation: &Generation) -> Vec<i64> {
    let mut offsets = Vec::new();
    for (number, chunk) in generation.get().into_iter().flat_map(|chunks| chunks.iter()).enumerate() {
        let Some(chunk) = chunk.get() else { continue };
        offsets.resize((1 << number) - 1, 0);
        offsets.extend(chunk.iter().map(|offset| offset.load(Ordering::Relaxed)));
    }
    offsets
}

/// Returns a partition's chunk and its index there. Chunk `n` starts with partition `2^n - 1`.
fn locate(partition: i32) -> Option<(usize, usize)> {
    let number = usize::try_from(partition).ok()? + 1;
    let chunk = usize::try_from(number.ilog2()).ok().filter(|chunk| *chunk < CHUNKS)?;
    Some((chunk, number - (1 << chunk)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_offset_of_each_partition_is_kept() {
        let acked = AckedOffsets::default();
        assert_eq!(acked.offsets(), Vec::<i64>::new());
        for (partition, offset) in [(3, 7), (0, 4), (3, 2), (-1, 9), (i32::MAX, 9)] {
            acked.record(partition, offset);
        }
        assert_eq!(acked.offsets(), [5, 0, 0, 8]);
        for partition in 0..1_000 {
            acked.record(partition, i64::from(partition));
        }
        let expected: Vec<i64> = (0..1_000).map(|partition| i64::from(partition) + 1).collect();
        assert_eq!(acked.offsets()[4..], expected[4..]);
    }

    #[test]
    fn two_rotations_forget_an_offset() {
        let acked = AckedOffsets::default();
        acked.record(1, 100);
        acked.rotate();
        acked.record(0, 7);
        assert_eq!(acked.offsets(), [8, 101]);
        acked.rotate();
        acked.record(1, 3);
        assert_eq!(acked.offsets(), [8, 4]);
        acked.rotate();
        acked.rotate();
        assert_eq!(acked.offsets(), Vec::<i64>::new());
    }

    #[test]
    fn the_offsets_of_a_few_partitions_take_little_memory() {
        let acked = AckedOffsets::default();
        acked.record(4, 9);
        let offsets = acked.offsets();
        assert_eq!(offsets, [0, 0, 0, 0, 10]);
        assert!(offsets.capacity() < 32, "{}", offsets.capacity());
    }
}
