//! Tells a slow rebalance from a lost coordinator.
//!
//! A member of a classic group sends no heartbeats while it waits for the response to its join, which comes
//! only when the slowest member has joined too. The coordinator evicts no member that is waiting like this.

use std::time::{Duration, Instant};

use super::{member_fetcher::Member, session::Session};
use crate::kafka::ffi::{self, BackgroundCalls, ErrorCode};

/// The timeout of a request, and the longest time between two. Most rebalances end before the first.
const INTERVAL: Duration = Duration::from_secs(3);

/// A short session needs more frequent requests, so that one slow response does not end it.
const REQUESTS_PER_SESSION: u32 = 4;

/// Asks the coordinator whether the group is still rebalancing, without blocking the member's polls.
pub(super) struct RebalanceWatch {
    group: String,
    requested_at: Instant,
    request: Option<BackgroundCalls<bool>>,
}

impl RebalanceWatch {
    pub(super) fn new(group: String) -> Self {
        Self { group, requested_at: Instant::now(), request: None }
    }

    pub(super) fn poll(&mut self, member: &Member, session: &Session) {
        if let Some(request) = &self.request {
            let Some(response) = request.result(Duration::ZERO) else { return };
            // A broker that cannot describe groups is at least connected, and tells no more than that.
            if matches!(response, Ok(true) | Err(ErrorCode::UNSUPPORTED_FEATURE)) {
                session.on_rebalance_confirmed(self.requested_at);
            }
            self.request = None;
        }
        let interval = INTERVAL.min(session.limit / REQUESTS_PER_SESSION);
        let is_due = |confirmed_at: &Instant| self.requested_at.max(*confirmed_at).elapsed() >= interval;
        let is_waiting = session.confirmed_before_rebalance().as_ref().is_some_and(is_due);
        let Some(coordinator) = is_waiting.then(|| session.coordinator()).flatten() else { return };
        let (request, group) =
            (BackgroundCalls::new(member.context().poll_waker.waker()), self.group.clone());
        self.requested_at = Instant::now();
        request
            .start(member.client(), move |client| ffi::is_rebalancing(client, coordinator, &group, INTERVAL));
        self.request = Some(request);
    }
}
