//! Watermarks that decide when a partition is paused and resumed.

/// A number of buffered messages and their size, or a limit on both.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    /// Number of messages.
    pub messages: usize,
    /// Total size in bytes.
    pub bytes: usize,
}

impl Load {
    /// Divides this limit into `parts` shares of at least one message and one byte.
    #[must_use]
    pub fn share(self, parts: usize) -> Self {
        let parts = parts.max(1);
        Self { messages: (self.messages / parts).max(1), bytes: (self.bytes / parts).max(1) }
    }

    fn reaches(self, limit: Self) -> bool {
        self.messages >= limit.messages || self.bytes >= limit.bytes
    }

    fn within_half_of(self, limit: Self) -> bool {
        self.messages <= limit.messages / 2 && self.bytes <= limit.bytes / 2
    }
}

/// Pauses at the high watermark and resumes at half of it. The gap is wide because pausing can be expensive: the client
/// may discard what it has prefetched.
#[derive(Debug, Clone, Copy, Default)]
pub struct Backpressure {
    paused: bool,
}

impl Backpressure {
    /// Updates the state with the current load. Returns `true` if the partition may fetch.
    pub fn update(&mut self, load: Load, high: Load) -> bool {
        self.apply(load.reaches(high), load.within_half_of(high))
    }

    /// Like [`update`](Self::update), for a plain count.
    pub fn update_count(&mut self, count: usize, high: usize) -> bool {
        self.apply(count >= high, count <= high / 2)
    }

    fn apply(&mut self, pause: bool, resume: bool) -> bool {
        self.paused = pause || (self.paused && !resume);
        !self.paused
    }
}

/// The most messages that one poll may return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PollSize {
    /// The limit for one partition.
    pub each: usize,
    /// The limit for all partitions together.
    pub total: usize,
}

/// Divides a subscription's buffer among its partitions.
///
/// A third of each share is reserved for the batch that arrives before a pause takes effect. The partitions therefore
/// stay within the total, and a stuck one cannot use the shares of the others.
#[derive(Debug, Clone, Copy)]
pub struct Watermarks {
    total: Load,
    share: Load,
}

impl Watermarks {
    /// Divides `total` among `partitions`.
    pub fn new(total: Load, partitions: usize) -> Self {
        Self { total, share: total.share(partitions) }
    }

    /// Returns the load at which a partition is paused.
    pub fn high(&self) -> Load {
        Load { messages: (self.share.messages * 2 / 3).max(1), bytes: (self.share.bytes / 3 * 2).max(1) }
    }

    /// Returns the load to compare with [`high`](Self::high): the partition's unfinished messages, or everything that
    /// it keeps in memory once `all` partitions together use a third of the buffer.
    ///
    /// Memory is freed per batch, so one stuck key can pin most of what was fetched after it even though nearly all of
    /// that is done. That is harmless in a mostly empty buffer, but in a full one it would stop every partition.
    pub fn counted(&self, unfinished: Load, in_memory: Load, all: Load) -> Load {
        if !all.reaches(Load { messages: self.total.messages / 3, bytes: self.total.bytes / 3 }) {
            return unfinished;
        }
        Load {
            messages: unfinished.messages.max(in_memory.messages),
            bytes: unfinished.bytes.max(in_memory.bytes),
        }
    }

    /// Returns the tracker window size at which a partition is paused: ten times its share, and at most `max`.
    ///
    /// A done message frees its payload but stays in the window, so one stuck message would let the window grow
    /// forever. An entry is much smaller than a message, hence the factor of ten. One batch may exceed the limit.
    pub fn ahead(&self, max: usize) -> usize {
        self.share.messages.saturating_mul(10).min(max).max(1)
    }

    /// Returns how many messages of about `typical_bytes` to poll while `load` is buffered, at most `max`. The result
    /// is at least 1, so a message larger than the buffer still gets through.
    pub fn batch(&self, load: Load, typical_bytes: usize, max: usize) -> usize {
        let messages = self.total.messages.saturating_sub(load.messages).min(self.share.messages / 3);
        let bytes = self.total.bytes.saturating_sub(load.bytes).min(self.share.bytes / 3);
        messages.min(bytes / typical_bytes.max(1)).clamp(1, max.max(1))
    }

    /// Allows one [`batch`](Self::batch) for each partition. A poll takes time for every assigned partition,
    /// so its total stops shrinking with their shares.
    pub fn poll_size(&self, load: Load, typical_bytes: usize, max: usize) -> PollSize {
        const FEW_PARTITIONS: usize = 16;
        let each = self.batch(load, typical_bytes, max);
        let total = Self::new(self.total, FEW_PARTITIONS).batch(load, typical_bytes, max);
        PollSize { each, total: total.max(each) }
    }

    /// Returns `true` if `load` is below the total limit.
    pub fn has_room(&self, load: Load) -> bool {
        !load.reaches(self.total)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HIGH: Load = Load { messages: 10, bytes: 1000 };

    fn load(messages: usize, bytes: usize) -> Load {
        Load { messages, bytes }
    }

    #[test]
    fn a_poll_of_a_wide_topic_covers_many_partitions_and_fits_the_buffer() {
        let total = load(48_000, 48_000_000);
        let size = |partitions, used| Watermarks::new(total, partitions).poll_size(used, 1000, 5000);
        assert_eq!(size(8, load(0, 0)), PollSize { each: 2000, total: 2000 });
        assert_eq!(size(2000, load(0, 0)), PollSize { each: 8, total: 1000 });
        assert_eq!(size(2000, load(47_980, 0)), PollSize { each: 8, total: 20 });
    }

    #[test]
    fn either_limit_pauses_and_both_must_fall_to_resume() {
        let mut backpressure = Backpressure::default();
        assert!(backpressure.update(load(9, 999), HIGH));
        assert!(!backpressure.update(load(1, 1000), HIGH));
        assert!(!backpressure.update(load(6, 0), HIGH), "stays closed between the marks");
        assert!(backpressure.update(load(5, 500), HIGH));
        assert!(!backpressure.update(load(10, 0), HIGH));
    }

    #[test]
    fn a_limit_of_one_message_opens_when_empty() {
        let mut backpressure = Backpressure::default();
        let one = load(1, 1);
        assert!(!backpressure.update(load(1, 50), one));
        assert!(backpressure.update(load(0, 0), one));
    }

    #[test]
    fn batches_shrink_with_large_messages_but_never_to_nothing() {
        let watermarks = Watermarks::new(load(90, 9000), 3);
        assert_eq!(watermarks.batch(load(0, 0), 1, 500), 10);
        assert_eq!(watermarks.batch(load(0, 0), 500, 500), 2);
        assert_eq!(watermarks.batch(load(0, 0), 1, 3), 3);
        assert_eq!(watermarks.batch(load(89, 0), 1, 500), 1);
        assert_eq!(watermarks.batch(load(900, 90_000), 500, 500), 1);
    }

    #[test]
    fn the_window_is_ten_shares_up_to_the_maximum() {
        assert_eq!(Watermarks::new(load(1000, 1), 10).ahead(20_000), 1000);
        assert_eq!(Watermarks::new(load(50_000, 1), 1).ahead(20_000), 20_000);
        assert_eq!(Watermarks::new(load(1, 1), 10).ahead(0), 1);
    }

    #[test]
    fn a_count_uses_the_same_hysteresis() {
        let mut backpressure = Backpressure::default();
        let states = [9, 10, 6, 5, 9].map(|count| backpressure.update_count(count, 10));
        assert_eq!(states, [true, false, false, true, true]);
    }

    proptest! {
        #[test]
        fn shares_never_add_up_to_more_than_the_whole(messages in 1_usize..100_000, parts in 1_usize..500) {
            let whole = load(messages.max(parts), usize::MAX);
            prop_assert!(whole.share(parts).messages * parts <= whole.messages);
        }

        #[test]
        fn an_empty_partition_always_flows(loads in proptest::collection::vec((0_usize..30, 0_usize..3000), 0..50)) {
            let mut backpressure = Backpressure::default();
            for (messages, bytes) in loads {
                backpressure.update(load(messages, bytes), HIGH);
            }
            prop_assert!(backpressure.update(Load::default(), HIGH));
        }

        /// The worst case: partitions are fetched in random order and never handled.
        #[test]
        fn stuck_partitions_stay_within_the_total(total in 30_usize..5000, parts in 1_usize..10, picks in proptest::collection::vec(0_usize..10, 0..300)) {
            let total = load(total, usize::MAX);
            let watermarks = Watermarks::new(total, parts);
            let mut held = vec![0; parts];
            let mut backpressures = vec![Backpressure::default(); parts];
            for pick in picks {
                let part = pick % parts;
                if backpressures[part].update(load(held[part], 0), watermarks.high()) {
                    held[part] += watermarks.batch(load(held.iter().sum(), 0), 1, 500);
                }
                prop_assert!(held[part] <= total.share(parts).messages);
            }
            prop_assert!(held.iter().sum::<usize>() <= total.messages);
        }
    }
}
