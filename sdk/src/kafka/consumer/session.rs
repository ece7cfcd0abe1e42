//! Keeps a member's id through an outage that outlasts its session.
//!
//! A coordinator that restarts gives every stored member a new session. librdkafka forgets its member id when
//! its own session timer expires, and joins as a new member. The rebalance then waits for the old id for a
//! whole session, 45 seconds by default.
//!
//! librdkafka's timer runs only between rebalances. A member whose session is about to expire therefore gives
//! up its partitions and starts to rejoin, which it does with its id. A coordinator that has really expired
//! the id says so at once.
//!
//! A cooperative member first waits for metadata, and librdkafka does not repeat that request if it fails.
//! The member therefore requests metadata itself until it has asked to join.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::kafka::{
    config::ClientSettings,
    ffi::{ApiKey, Interceptor, Response},
};

/// A subscription to this topic starts the rebalance. It is replaced before the member joins.
pub(super) const PLACEHOLDER_TOPIC: &str = "zms-probe";

/// The pause between two requests for metadata.
const METADATA_INTERVAL: Duration = Duration::from_secs(1);

/// Follows a member's requests, and its way back into the group after an expiry.
pub(super) struct Session {
    limit: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    timer: Timer,
    /// The partitions that the listener has lost, but that librdkafka has not revoked yet.
    given_up: Vec<i32>,
    /// The group has rebalanced without revoking those, so the listener would never get them back.
    is_inconsistent: bool,
}

#[derive(Default, Clone, Copy)]
enum Timer {
    /// The coordinator may be silent for long.
    #[default]
    Rebalancing,
    Joined {
        last_response: Instant,
    },
    /// The member has not asked to join again.
    Expired {
        last_metadata: Instant,
    },
}

/// The next action of a member that has served its events in a poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SessionStep {
    Deliver,
    RequestMetadata,
    /// Other members may own the partitions before librdkafka has revoked them.
    AwaitRevocation,
    ReplaceClient,
}

impl Session {
    /// Returns `None` if the session is too short to tell an outage from a late heartbeat.
    pub(super) fn new(settings: &ClientSettings) -> Option<Self> {
        let duration = |property| settings.value(property).map(Duration::from_millis);
        // The margin also covers responses with an error, which do not restart librdkafka's timer.
        let limit = duration("session.timeout.ms")? * 4 / 5;
        (limit >= duration("heartbeat.interval.ms")? * 2).then(|| Self { limit, state: Mutex::default() })
    }

    /// Returns `true` once for each session that is about to expire.
    pub(super) fn take_expiry(&self, now: Instant) -> bool {
        let timer = &mut self.state.lock().timer;
        let expires = matches!(*timer, Timer::Joined { last_response } if now >= last_response + self.limit);
        if expires {
            *timer = Timer::Expired { last_metadata: now };
        }
        expires
    }

    pub(super) fn next_step(&self, now: Instant) -> SessionStep {
        let state = self.state.lock();
        match state.timer {
            _ if state.is_inconsistent => SessionStep::ReplaceClient,
            Timer::Expired { last_metadata } if now >= last_metadata + METADATA_INTERVAL => {
                SessionStep::RequestMetadata
            }
            _ if state.given_up.is_empty() => SessionStep::Deliver,
            _ => SessionStep::AwaitRevocation,
        }
    }

    /// Records the end of a request for metadata, whatever its result.
    pub(super) fn on_metadata(&self, now: Instant) {
        if let Timer::Expired { last_metadata } = &mut self.state.lock().timer {
            *last_metadata = now;
        }
    }

    /// Gives up the `assigned` partitions. Returns those that the listener still has.
    pub(super) fn give_up(&self, assigned: Vec<i32>) -> Vec<i32> {
        let owned = self.on_revocation(&assigned);
        self.state.lock().given_up = assigned;
        owned
    }

    /// Returns those of the `revoked` partitions that the listener still has.
    pub(super) fn on_revocation(&self, revoked: &[i32]) -> Vec<i32> {
        let given_up = &mut self.state.lock().given_up;
        let owned = revoked.iter().copied().filter(|partition| !given_up.contains(partition)).collect();
        given_up.retain(|partition| !revoked.contains(partition));
        owned
    }

    pub(super) fn on_assignment(&self) {
        let mut state = self.state.lock();
        state.is_inconsistent |= !state.given_up.is_empty();
    }
}

impl Interceptor for Session {
    fn on_request(&self, api: ApiKey) {
        if api == ApiKey::JOIN_GROUP {
            self.state.lock().timer = Timer::Rebalancing;
        }
    }

    fn on_response(&self, response: &Response<'_>) {
        if let (ApiKey::SYNC_GROUP, timer) | (ApiKey::HEARTBEAT, timer @ Timer::Joined { .. }) =
            (response.api, &mut self.state.lock().timer)
        {
            *timer = Timer::Joined { last_response: Instant::now() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(8);

    /// Returns a session that has given up partitions 0 and 1, and the time of its expiry.
    fn expired() -> (Session, Instant) {
        let joined = Instant::now();
        let state = State { timer: Timer::Joined { last_response: joined }, ..State::default() };
        let session = Session { limit: LIMIT, state: Mutex::new(state) };
        assert!(!session.take_expiry(joined + LIMIT / 2));
        assert!(session.take_expiry(joined + LIMIT));
        assert!(!session.take_expiry(joined + LIMIT * 2));
        assert_eq!(session.give_up(vec![0, 1]), [0, 1]);
        (session, joined + LIMIT)
    }

    #[test]
    fn a_member_requests_metadata_until_it_asks_to_join() {
        let (session, at) = expired();
        assert_eq!(session.next_step(at + METADATA_INTERVAL), SessionStep::RequestMetadata);
        session.on_metadata(at + METADATA_INTERVAL);
        assert_eq!(session.next_step(at + METADATA_INTERVAL), SessionStep::AwaitRevocation);
        assert_eq!(session.next_step(at + LIMIT), SessionStep::RequestMetadata);
        session.on_request(ApiKey::JOIN_GROUP);
        assert_eq!(session.next_step(at + LIMIT), SessionStep::AwaitRevocation);
    }

    #[test]
    fn the_listener_loses_a_partition_only_once() {
        let (session, at) = expired();
        assert_eq!(session.on_revocation(&[0, 1, 2]), [2]);
        session.on_assignment();
        assert_eq!(session.next_step(at), SessionStep::Deliver);
    }

    #[test]
    fn a_client_that_keeps_a_partition_after_giving_it_up_is_replaced() {
        let (session, at) = expired();
        session.on_revocation(&[0]);
        session.on_assignment();
        assert_eq!(session.next_step(at), SessionStep::ReplaceClient);
    }
}
