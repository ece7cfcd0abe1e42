//! Waiting until every send of a topic has its result.

use std::{ops::Deref, time::Duration};

use tokio::time::timeout;

use super::pipeline::topic::Topic;

/// How often a flush checks its topic. Delivery reports wake it earlier only while the gate holds.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Keeps a topic from counting as idle while results are passed to callers.
///
/// A message leaves the gate or the hold queue before its callback runs, so that a slow callback delays no cutover. Create
/// the guard before the message leaves, and drop it after the callback.
pub(crate) struct CompletionGuard<T: Deref<Target = Topic>>(T);

impl<T: Deref<Target = Topic>> CompletionGuard<T> {
    pub(crate) fn new(topic: T) -> Self {
        topic.holding().completing += 1;
        Self(topic)
    }
}

impl<T: Deref<Target = Topic>> Drop for CompletionGuard<T> {
    fn drop(&mut self) {
        self.0.holding().completing -= 1;
        if self.0.gate.is_held() {
            self.0.reports.notify_waiters();
        }
    }
}

impl Topic {
    /// Waits until no message is held or in flight and all callbacks have returned.
    pub(crate) async fn idle(&self) {
        while !self.is_idle() {
            let _either_way = timeout(POLL_INTERVAL, self.reports.notified()).await;
        }
    }

    /// Reads all counts under the lock, so that a message that a callback sends is not missed.
    fn is_idle(&self) -> bool {
        let holding = self.holding();
        holding.is_empty() && holding.completing == 0 && self.gate.in_flight() == 0
    }
}
