//! How far a cluster has acknowledged a topic's messages to this handle: what a move must not pass by, even where the
//! cluster does not show it to readers yet.

use std::{
    array,
    sync::{
        OnceLock,
        atomic::{AtomicI64, AtomicUsize, Ordering},
    },
};

/// For each partition the offset after the highest acknowledged of late; 0: none.
///
/// Only of late: what is older is visible to readers, or given up, and offsets of a topic that was made anew since would never be
/// reached. There are two lots, of which the older one is forgotten by [`turn`](Self::turn).
#[derive(Default)]
pub(crate) struct Acked {
    lots: [Lot; 2],
    present: AtomicUsize,
}

/// Offsets stand in chunks that double in size and are never moved, so that noting one is a single atomic maximum. Made with
/// the first one: most topics of a large estate are known and never sent to.
type Lot = OnceLock<Box<[Chunk; CHUNKS]>>;

type Chunk = OnceLock<Box<[AtomicI64]>>;

/// Enough for a million partitions.
const CHUNKS: usize = 20;

impl Acked {
    /// Notes an acknowledgement. Seen by whoever has seen that its message is in flight no more, if it is noted before
    /// that.
    pub(crate) fn note(&self, partition: i32, offset: i64) {
        let Some((chunk, place)) = place_of(partition) else { return };
        let lot = &self.lots[self.present.load(Ordering::Relaxed)];
        let chunks = lot.get_or_init(|| Box::new(array::from_fn(|_| OnceLock::new())));
        let chunk = chunks[chunk].get_or_init(|| (0..1 << chunk).map(|_| AtomicI64::new(0)).collect());
        chunk[place].fetch_max(offset.saturating_add(1), Ordering::Relaxed);
    }

    /// All of it, up to the last partition that has any.
    pub(crate) fn offsets(&self) -> Vec<i64> {
        let [mut offsets, others] = self.lots.each_ref().map(offsets_of);
        offsets.resize(offsets.len().max(others.len()), 0);
        for (offset, other) in offsets.iter_mut().zip(others) {
            *offset = other.max(*offset);
        }
        let used = offsets.iter().rposition(|offset| *offset > 0).map_or(0, |last| last + 1);
        offsets.truncate(used);
        offsets
    }

    /// Forgets what was noted before the last call of this.
    pub(crate) fn turn(&self) {
        let next = 1 - self.present.load(Ordering::Relaxed);
        let chunks = self.lots[next].get().into_iter().flat_map(|chunks| chunks.iter());
        for offset in chunks.filter_map(OnceLock::get).flatten() {
            offset.store(0, Ordering::Relaxed);
        }
        self.present.store(next, Ordering::Relaxed);
    }
}

fn offsets_of(lot: &Lot) -> Vec<i64> {
    let mut offsets = Vec::new();
    for (number, chunk) in lot.get().into_iter().flat_map(|chunks| chunks.iter()).enumerate() {
        match chunk.get() {
            Some(chunk) => offsets.extend(chunk.iter().map(|offset| offset.load(Ordering::Relaxed))),
            None => offsets.resize(offsets.len() + (1 << number), 0),
        }
    }
    offsets
}

/// Chunk `n` begins with partition `2^n - 1`.
fn place_of(partition: i32) -> Option<(usize, usize)> {
    let number = usize::try_from(partition).ok()? + 1;
    let chunk = usize::try_from(number.ilog2()).ok().filter(|chunk| *chunk < CHUNKS)?;
    Some((chunk, number - (1 << chunk)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_offset_of_each_partition_is_kept() {
        let acked = Acked::default();
        assert_eq!(acked.offsets(), Vec::<i64>::new());
        for (partition, offset) in [(3, 7), (0, 4), (3, 2), (-1, 9), (i32::MAX, 9)] {
            acked.note(partition, offset);
        }
        assert_eq!(acked.offsets(), [5, 0, 0, 8]);
        for partition in 0..1_000 {
            acked.note(partition, i64::from(partition));
        }
        let expected: Vec<i64> = (0..1_000).map(|partition| i64::from(partition) + 1).collect();
        assert_eq!(acked.offsets()[4..], expected[4..]);
    }

    #[test]
    fn what_was_acknowledged_long_ago_is_forgotten() {
        let acked = Acked::default();
        acked.note(1, 100);
        acked.turn();
        acked.note(0, 7);
        assert_eq!(acked.offsets(), [8, 101]);
        acked.turn();
        acked.note(1, 3);
        assert_eq!(acked.offsets(), [8, 4]);
        acked.turn();
        acked.turn();
        assert_eq!(acked.offsets(), Vec::<i64>::new());
    }
}
