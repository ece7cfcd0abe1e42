//! Decides which further pulls accompany a queue's next one.
//!
//! By default a broker returns at most 32 records for a pull, or 8 from its disk. With one pull at a time, a
//! distant consumer would get only that many in a round trip.

/// The most pulls that one queue has in flight.
const MAX_PULLS: usize = 8;

#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    /// The number of records to which the broker has limited the last response.
    limit: usize,
    /// The pulls of the next round, including the first.
    pulls: usize,
}

impl ReadAhead {
    /// Returns the offset and the number of records of each pull that follows the one at `offset`. All of
    /// them lie below `end`, and fit into `room` records together with the first.
    pub(super) fn plan(&self, offset: i64, end: i64, room: usize) -> Vec<(i64, usize)> {
        let Some(fitting) = room.checked_div(self.limit) else { return Vec::new() };
        let starts = (offset..end).step_by(self.limit).take(self.pulls.min(fitting));
        starts.skip(1).map(|start| (start, self.limit)).collect()
    }

    /// Notes that a round's first pull has asked for `room` records, and has got `received`. The pulls double
    /// only while that number stays the same, so that few responses are fetched in vain.
    pub(super) fn update(&mut self, room: usize, received: usize, are_all_used: bool) {
        let limit = if received < room { received } else { 0 };
        let is_steady = are_all_used && limit == self.limit;
        *self = Self { limit, pulls: if is_steady { (self.pulls * 2).clamp(1, MAX_PULLS) } else { 1 } };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(responses: &[usize]) -> ReadAhead {
        let mut ahead = ReadAhead::default();
        for received in responses {
            ahead.update(1000, *received, true);
        }
        ahead
    }

    #[test]
    fn the_pulls_double_while_the_broker_returns_equal_numbers() {
        assert_eq!(after(&[32]).plan(100, 9999, 1000), []);
        assert_eq!(after(&[32; 3]).plan(100, 9999, 1000), [(132, 32), (164, 32), (196, 32)]);
        assert_eq!(after(&[8; 50]).plan(100, 9999, 1000).len(), MAX_PULLS - 1);
    }

    #[test]
    fn no_pull_goes_beyond_the_log_or_the_memory() {
        assert_eq!(after(&[32; 9]).plan(100, 164, 1000), [(132, 32)]);
        assert_eq!(after(&[32; 9]).plan(100, 9999, 95), [(132, 32)]);
        assert_eq!(after(&[32; 9]).plan(100, 0, 1000), []);
    }

    #[test]
    fn an_uneven_response_returns_to_one_pull() {
        for last in [0, 31, 1000] {
            assert_eq!(after(&[32, 32, 32, last]).plan(100, 9999, 1000), []);
        }
        let mut ahead = after(&[32; 9]);
        ahead.update(1000, 32, false);
        assert_eq!(ahead.plan(100, 9999, 1000), []);
    }
}
