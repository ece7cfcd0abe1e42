//! Chooses how much the backlog reader fetches for a partition in one turn.
//!
//! A broker limits a fetch before decompression, and fills it up with the beginning of the next batch, which
//! the client discards. A fetch therefore has to cover many batches, or exactly one.

use std::ops::AddAssign;

/// The fetch size at which a broker returns one whole batch of one partition for each request.
pub(super) const SINGLE_BATCH: usize = 1;
/// The number of batches in a fetch at which the discarded one matters little. With eight, it was up to an
/// eighth of the traffic.
const WANTED_BATCHES: usize = 12;
/// The reader is replaced when its fetches have fewer batches than this. A reader of four to six batches
/// wasted up to a quarter of its traffic.
const MIN_BATCHES: usize = 8;
/// Each turn costs a round trip, so it takes this much however many partitions share the pool.
const MIN_TURN: usize = 32 << 10;
/// A turn can be a few times smaller than expected by chance, because the estimates follow the largest ones.
const SMALL_TURN_FACTOR: usize = 8;
/// The memory that librdkafka uses for each record until the SDK has copied it.
const CLIENT_OVERHEAD: usize = 400;
/// The unit of [`FetchSizer::expansion`].
const PERCENT: usize = 100;
/// The expansion that is assumed until one has been measured.
const ASSUMED_EXPANSION: usize = 12 * PERCENT;
/// A reader is replaced if the best fetch size is below its own divided by the first of these, or reaches its
/// own multiplied by the second. Each replacement costs new connections, and the estimates change constantly.
const SHRINK_TOLERANCE: usize = 2;
const GROWTH_TOLERANCE: usize = 3;
/// A turn takes one part in this many of a partition's part of the pool, so that the next one can begin
/// before it is handled.
const TURNS_PER_PARTITION: usize = 2;
/// To cover enough batches, a turn may take one part in this many of the pool. Slow handlers hold a turn's
/// memory for long, while the other partitions wait for it.
const SLOW_TURNS_PER_POOL: usize = 96;
/// The same for fast handlers, which finish a long turn quickly.
const FAST_TURNS_PER_POOL: usize = 8;
/// On arrival, a turn takes at most one part in this many of the pool, including [`CLIENT_OVERHEAD`].
const PEAKS_PER_POOL: usize = 2;
/// A response to the reader takes at most one part in this many of the pool before decompression.
const RESPONSES_PER_POOL: usize = 6;
const MIN_RESPONSE_LIMIT: usize = 64 << 10;
const MAX_RESPONSE_LIMIT: usize = 16 << 20;
/// A lower sample has the weight of one in this many in an estimate.
const DECAY_DIVISOR: usize = 8;

/// The records of one fetch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Fetched {
    /// Their size in memory.
    pub bytes: usize,
    /// Their number.
    pub records: usize,
    /// The number of batches in which their producers wrote them.
    pub batches: usize,
}

impl AddAssign for Fetched {
    fn add_assign(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.records += other.records;
        self.batches += other.batches;
    }
}

/// The facts about a backlog that decide the size of a turn.
#[derive(Debug, Clone, Copy)]
pub(super) struct Demand {
    /// The memory for all turns.
    pub(super) pool: usize,
    pub(super) partitions: usize,
    /// Whether the handlers have kept up with the fetches.
    pub(super) is_fast: bool,
}

/// Estimates the memory that a fetch takes, from the earlier ones.
#[derive(Debug, Default)]
pub(super) struct FetchSizer {
    /// The bytes in memory for each hundred bytes of fetch size.
    expansion: Option<usize>,
    batch: usize,
    record: usize,
}

impl FetchSizer {
    /// Learns the size of records and batches.
    pub(super) fn observe(&mut self, fetched: Fetched) {
        self.batch = follow(self.batch, fetched.bytes / fetched.batches.max(1));
        self.record = fetched.bytes / fetched.records.max(1);
    }

    /// Learns the compression from a fetch, if it shows any. `has_more` says that the log continues.
    pub(super) fn observe_compression(&mut self, fetched: Fetched, fetch_size: usize, has_more: bool) {
        // A fetch that has reached the end of a log still shows that the compression is at least this high.
        let exceeds_estimate = fetched.bytes > self.kept_bytes(fetch_size);
        if has_more || exceeds_estimate {
            self.observe_full(fetched, fetch_size);
        }
    }

    /// Learns the compression from a fetch that `fetch_size` has cut short.
    pub(super) fn observe_full(&mut self, fetched: Fetched, fetch_size: usize) {
        let measured = (fetched.bytes.saturating_mul(PERCENT) / fetch_size).max(PERCENT);
        // A single batch may exceed the fetch size, so it gives only an upper bound.
        if fetched.batches > 1 || measured < self.expansion() {
            self.expansion = Some(follow(self.expansion.unwrap_or(0), measured));
        }
    }

    /// Returns the memory that the records of one fetch are expected to keep.
    pub(super) fn kept_bytes(&self, fetch_size: usize) -> usize {
        (fetch_size.saturating_mul(self.expansion()) / PERCENT).max(self.batch)
    }

    /// Returns the memory that one fetch is expected to take on arrival.
    pub(super) fn peak_bytes(&self, fetch_size: usize) -> usize {
        let kept = self.kept_bytes(fetch_size);
        kept.saturating_add((kept / self.record.max(1)).saturating_mul(CLIENT_OVERHEAD))
    }

    /// Returns whether a full turn has brought far less than those of other partitions, and too little for its
    /// round trip. One fetch size serves all partitions, and suits the largest batches and the best codec.
    pub(super) fn is_too_small(&self, fetched: Fetched, fetch_size: usize) -> bool {
        fetched.bytes < MIN_TURN.min(self.kept_bytes(fetch_size) / SMALL_TURN_FACTOR)
    }

    /// Returns the fetch size for a new reader.
    pub(super) fn choose(&self, demand: Demand) -> usize {
        let size = self.turn_size(demand);
        // One batch less allows for rounding.
        if demand.is_fast || self.covers(size, WANTED_BATCHES - 1) { size } else { SINGLE_BATCH }
    }

    /// Returns whether a reader's fetch size is close enough to the best one to keep the reader.
    pub(super) fn suits(&self, current: usize, demand: Demand) -> bool {
        if current == SINGLE_BATCH {
            return self.choose(demand) == SINGLE_BATCH;
        }
        let size = self.turn_size(demand);
        // Fast handlers get fetches of few batches only if a new reader would not cover enough either.
        let may_cover_few = demand.is_fast && !self.covers(size, WANTED_BATCHES - 1);
        let tolerated = current / SHRINK_TOLERANCE..current.saturating_mul(GROWTH_TOLERANCE);
        let wastes_little = self.covers(current, MIN_BATCHES);
        tolerated.contains(&size) && (wastes_little || may_cover_few)
    }

    /// Returns the fetch size whose records take the memory that a turn should have.
    fn turn_size(&self, Demand { pool, partitions, is_fast }: Demand) -> usize {
        let fair = pool / partitions.max(1) / TURNS_PER_PARTITION;
        let turns_per_pool = if is_fast { FAST_TURNS_PER_POOL } else { SLOW_TURNS_PER_POOL };
        let for_batches = self.batch.saturating_mul(WANTED_BATCHES).min(pool / turns_per_pool);
        let most_records = pool / PEAKS_PER_POOL / (self.record + CLIENT_OVERHEAD);
        let largest = most_records.saturating_mul(self.record);
        let turn = fair.max(for_batches).min(largest).max(MIN_TURN);
        let compressed = turn.saturating_mul(PERCENT) / self.expansion();
        compressed.clamp(SINGLE_BATCH + 1, max_response(pool))
    }

    fn covers(&self, fetch_size: usize, batches: usize) -> bool {
        self.kept_bytes(fetch_size) >= self.batch.saturating_mul(batches)
    }

    fn expansion(&self) -> usize {
        self.expansion.unwrap_or(ASSUMED_EXPANSION)
    }
}

/// Returns the limit of a response to the reader. It bounds the harm of a sudden rise in compression.
pub(super) fn max_response(pool: usize) -> usize {
    (pool / RESPONSES_PER_POOL).clamp(MIN_RESPONSE_LIMIT, MAX_RESPONSE_LIMIT)
}

/// Rises at once and falls slowly, because a low estimate costs memory.
fn follow(estimate: usize, sample: usize) -> usize {
    sample.max(estimate - estimate / DECAY_DIVISOR + sample / DECAY_DIVISOR)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const POOL: usize = 24 << 20;

    fn measured(batch: usize, compression: usize) -> FetchSizer {
        let mut sizer = FetchSizer::default();
        let fetched = Fetched { bytes: 10 * batch, records: batch / 100, batches: 10 };
        sizer.observe(fetched);
        sizer.observe_full(fetched, fetched.bytes / compression);
        sizer
    }

    #[test]
    fn a_lone_partition_gets_large_fetches_and_many_get_one_batch_each() {
        let sizer = measured(64_000, 1);
        let size = |partitions, is_fast| sizer.choose(Demand { pool: POOL, partitions, is_fast });
        assert_eq!(size(1, false), 4 << 20);
        assert_eq!(size(200, false), SINGLE_BATCH);
        assert_eq!(size(200, true), 12 * 64_000);
    }

    #[test]
    fn a_reader_of_few_batches_is_replaced_for_fast_handlers_too_if_more_fit() {
        let demand = Demand { pool: POOL, partitions: 50, is_fast: true };
        assert!(!measured(64_000, 1).suits(5 * 64_000, demand));
        assert!(measured(64_000, 1).suits(8 * 64_000, demand));
        assert!(measured(900_000, 1).suits(3 * 900_000, demand));
    }

    proptest! {
        #[test]
        fn a_chosen_size_fits_the_pool_wastes_little_and_is_kept(
            batch in 1000_usize..2_000_000,
            compression in 1_usize..30,
            partitions in 1_usize..3000,
            is_fast: bool,
        ) {
            let sizer = measured(batch, compression);
            let demand = Demand { pool: POOL, partitions, is_fast };
            let size = sizer.choose(demand);
            prop_assert!(sizer.peak_bytes(size) <= POOL / 2 + 1000);
            prop_assert!(is_fast || size == SINGLE_BATCH || size * compression >= 6 * batch);
            prop_assert!(sizer.suits(size, demand));
        }
    }
}
