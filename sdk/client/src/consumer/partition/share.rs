//! Tells a wait to catch up whether the member has all partitions that it will get.
//!
//! A cooperative rebalance has two rounds. After the first, a new member has none of the partitions that
//! others are giving up, and would seem to have caught up.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Some brokers never describe a group, so the member's own assignment counts after this time without an
/// answer.
const UNKNOWN_LIMIT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Share(Mutex<State>);

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum State {
    /// No partition lacked an owner at the last check, or nobody has asked.
    #[default]
    Final,
    Requested,
    /// Without an answer since this time.
    Checking(Instant),
}

impl Share {
    pub(crate) fn request_check(&self) {
        *self.0.lock() = State::Requested;
    }

    pub(crate) fn is_final(&self) -> bool {
        *self.0.lock() == State::Final
    }

    /// Returns `true` once after each request.
    pub(crate) fn begin_check(&self, now: Instant) -> bool {
        let mut state = self.0.lock();
        let is_requested = *state == State::Requested;
        if is_requested {
            *state = State::Checking(now);
        }
        is_requested
    }

    /// Records whether every partition has an owner, if that is known. Returns `true` if another check is
    /// needed.
    pub(crate) fn end_check(&self, is_complete: Option<bool>, now: Instant) -> bool {
        let mut state = self.0.lock();
        if let State::Checking(since) = *state {
            *state = match is_complete {
                Some(false) => State::Checking(now),
                None if now.duration_since(since) < UNKNOWN_LIMIT => *state,
                Some(true) | None => State::Final,
            };
        }
        *state != State::Final
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_ends_the_wait_only_if_the_brokers_never_describe_the_group() {
        for (is_complete, ends) in [(None, true), (Some(false), false)] {
            let (share, start) = (Share::default(), Instant::now());
            share.request_check();
            assert!(share.begin_check(start) && share.end_check(is_complete, start));
            share.end_check(is_complete, start + UNKNOWN_LIMIT * 2);
            assert_eq!(share.is_final(), ends);
        }
    }
}
