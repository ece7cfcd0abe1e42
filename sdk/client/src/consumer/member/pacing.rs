//! Decides when a member polls next, and whether it keeps its thread until then.

use std::time::{Duration, Instant};

use crate::consumer::scheduler::next_tick;

/// The longest wait between two polls of a member that is only waiting for records, unless it is idle.
const QUIET_WAIT: Duration = Duration::from_millis(100);
/// The longest wait during a cutover. Its usual steps wake the member, but manual switches and retries are timed.
pub(super) const URGENT_WAIT: Duration = Duration::from_millis(10);
/// The wait while a buffer is full. Workers that run dry stay idle until the next poll, and fast handlers empty their share
/// within a millisecond. The wait therefore starts low and doubles up to the maximum.
const MIN_BUSY_WAIT: Duration = Duration::from_micros(250);
const MAX_BUSY_WAIT: Duration = Duration::from_millis(5);
/// Up to this long, a member waits in its client. Getting a thread back would leave fast handlers without records.
const MAX_WAIT_ON_THREAD: Duration = Duration::from_millis(1);
/// A member that has had no message for this long is idle.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// The timing of one member's polls.
///
/// A member polls without a timeout, and sleeps in the scheduler until its client wakes it. A member that is
/// leaving waits in the client's poll instead.
pub(super) struct Pacing {
    /// `false` once the member [stays on its thread](Self::stay_on_thread).
    is_event_driven: bool,
    /// How long the member may wait for an event, in the client or in the scheduler.
    wait: Duration,
    /// Whether the last poll returned records.
    fetched: bool,
    /// Whether the last poll returned neither records nor an error. Only then does the client report what comes next.
    is_drained: bool,
    /// The client is not polled before this time.
    backoff_until: Option<Instant>,
    /// When the member last had a message in its buffer.
    active_at: Instant,
}

impl Pacing {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            is_event_driven: true,
            wait: QUIET_WAIT,
            fetched: false,
            is_drained: false,
            backoff_until: None,
            active_at: now,
        }
    }

    /// Makes every further poll wait briefly in the client, for loops that do not return to the scheduler.
    pub(super) fn stay_on_thread(&mut self) {
        (self.is_event_driven, self.wait) = (false, MAX_BUSY_WAIT);
    }

    /// Returns the timeout of the poll that is about to start, or `None` if the client must not be polled yet.
    pub(super) fn begin_poll(&mut self) -> Option<Duration> {
        if let Some(until) = self.backoff_until {
            let left = until.saturating_duration_since(Instant::now());
            if self.is_event_driven && !left.is_zero() {
                return None;
            }
            std::thread::sleep(left);
            self.backoff_until = None;
        }
        Some(if self.waits_in_client() { self.wait } else { Duration::ZERO })
    }

    pub(super) fn end_poll(&mut self, fetched: bool, failed: bool, has_buffered: bool) {
        (self.fetched, self.is_drained) = (fetched, !fetched && !failed);
        if fetched || has_buffered {
            self.active_at = Instant::now();
        }
    }

    /// Avoids spinning on a client that fails immediately. The delay is short while other partitions deliver.
    pub(super) fn back_off(&mut self) {
        self.backoff_until = Some(Instant::now() + if self.fetched { MAX_BUSY_WAIT } else { QUIET_WAIT });
    }

    /// Chooses the next wait.
    pub(super) fn update(&mut self, waits_for_workers: bool, is_urgent: bool) {
        self.wait = if !waits_for_workers {
            if is_urgent { URGENT_WAIT } else { QUIET_WAIT }
        } else if self.fetched || self.wait > MAX_BUSY_WAIT {
            MIN_BUSY_WAIT
        } else {
            (self.wait * 2).min(MAX_BUSY_WAIT)
        };
    }

    /// Shortens the next wait, so that it ends at `due`.
    pub(super) fn not_later_than(&mut self, due: Instant) {
        self.wait = self.wait.min(due.saturating_duration_since(Instant::now()).max(MIN_BUSY_WAIT));
    }

    /// Returns the time until which the member may sleep, unless it is woken.
    pub(super) fn next_poll(&self, now: Instant) -> Instant {
        if let Some(until) = self.backoff_until.filter(|_| self.is_event_driven) {
            until.min(now + self.wait)
        } else if self.waits_in_client() || !self.is_drained {
            now
        } else if self.wait == QUIET_WAIT && now >= self.active_at + IDLE_AFTER {
            next_tick(now)
        } else {
            now + self.wait
        }
    }

    fn waits_in_client(&self) -> bool {
        !self.is_event_driven || self.wait <= MAX_WAIT_ON_THREAD
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_sleeps_only_after_an_empty_poll() {
        let now = Instant::now();
        let mut pacing = Pacing::new(now);
        assert_eq!(pacing.begin_poll(), Some(Duration::ZERO));
        for (fetched, failed, wait) in
            [(true, false, Duration::ZERO), (false, true, Duration::ZERO), (false, false, QUIET_WAIT)]
        {
            pacing.end_poll(fetched, failed, false);
            assert_eq!(pacing.next_poll(now), now + wait);
        }
        let later = Instant::now() + IDLE_AFTER;
        assert_eq!(pacing.next_poll(later), next_tick(later));
    }

    #[test]
    fn a_member_keeps_its_thread_only_while_its_workers_are_fast() {
        let now = Instant::now();
        let mut pacing = Pacing::new(now);
        pacing.end_poll(false, false, true);
        let waits: Vec<_> = (0..6)
            .map(|_| {
                pacing.update(true, false);
                (pacing.begin_poll().unwrap().as_micros(), (pacing.next_poll(now) - now).as_micros())
            })
            .collect();
        assert_eq!(waits, [(250, 0), (500, 0), (1000, 0), (0, 2000), (0, 4000), (0, 5000)]);
    }

    #[test]
    fn a_member_that_stays_on_its_thread_waits_in_its_poll() {
        let now = Instant::now();
        let mut pacing = Pacing::new(now);
        pacing.stay_on_thread();
        assert_eq!(pacing.begin_poll(), Some(MAX_BUSY_WAIT));
        assert_eq!(pacing.next_poll(now + IDLE_AFTER), now + IDLE_AFTER);
    }
}
