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

/// Measures the time since the coordinator last responded to a member.
pub(super) struct SessionTimer {
    limit: Duration,
    /// `None` during a rebalance, in which the coordinator may be silent for long.
    last_response: Mutex<Option<Instant>>,
    /// When metadata is due, between an expiry and the request to join.
    next_metadata: Mutex<Option<Instant>>,
}

impl SessionTimer {
    /// Returns `None` if the session is too short to tell an outage from a late heartbeat.
    pub(super) fn new(settings: &ClientSettings) -> Option<Self> {
        let duration = |property| settings.value(property).map(Duration::from_millis);
        // The margin also covers responses with an error, which do not restart librdkafka's timer.
        let limit = duration("session.timeout.ms")? * 4 / 5;
        (limit >= duration("heartbeat.interval.ms")? * 2).then(|| Self {
            limit,
            last_response: Mutex::new(None),
            next_metadata: Mutex::new(None),
        })
    }

    /// Returns `true` once for each session that is about to expire.
    pub(super) fn take_expiry(&self) -> bool {
        let expires = self.last_response.lock().take_if(|at| at.elapsed() >= self.limit).is_some();
        if expires {
            *self.next_metadata.lock() = Some(Instant::now() + METADATA_INTERVAL);
        }
        expires
    }

    /// Calls `request` if the member has been waiting for metadata since an expiry.
    pub(super) fn request_metadata_if_due(&self, request: impl FnOnce()) {
        if self.next_metadata.lock().is_some_and(|due| due <= Instant::now()) {
            request();
            if let Some(due) = &mut *self.next_metadata.lock() {
                *due = Instant::now() + METADATA_INTERVAL;
            }
        }
    }
}

impl Interceptor for SessionTimer {
    fn on_request(&self, api: ApiKey) {
        if api == ApiKey::JOIN_GROUP {
            *self.last_response.lock() = None;
            *self.next_metadata.lock() = None;
        }
    }

    fn on_response(&self, response: &Response<'_>) {
        match (response.api, &mut *self.last_response.lock()) {
            (ApiKey::SYNC_GROUP, last) | (ApiKey::HEARTBEAT, last @ Some(_)) => *last = Some(Instant::now()),
            _ => {}
        }
    }
}
