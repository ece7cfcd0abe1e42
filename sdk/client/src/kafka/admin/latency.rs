//! Extends the timeouts of admin requests for a distant or throttled cluster.
//!
//! Many requests first open a client, which takes two connections, each of eight round trips with TLS and
//! SASL. A client that times out is discarded, so every attempt with a fixed timeout would fail.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::kafka::ffi::{Interceptor, Response};

/// The round trips of the longest request: a new client's connections, a coordinator's lookup and the
/// request.
const ROUND_TRIPS: u32 = 30;
/// The callers' timeouts suffice below this round trip time.
const NEAR: Duration = Duration::from_millis(50);
/// By default a quota on request time delays one request by at most this long.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);
/// How long a throttle is expected to recur.
const THROTTLE_VALIDITY: Duration = Duration::from_secs(60);

/// The time that one client's requests take.
#[derive(Default)]
pub(in crate::kafka) struct Latency {
    /// The fastest response shows the distance, whereas a slow one may come from a broker that is failing.
    fastest: Mutex<Option<Duration>>,
    throttle: Mutex<Option<(Duration, Instant)>>,
}

impl Latency {
    pub(super) fn throttled(&self, time: Duration) {
        if time >= NEAR {
            *self.throttle.lock() = Some((time, Instant::now()));
        }
    }

    /// Returns how long a recent throttle has lasted.
    pub(super) fn recent_throttle(&self) -> Option<Duration> {
        self.throttle.lock().filter(|(_, at)| at.elapsed() < THROTTLE_VALIDITY).map(|(time, _)| time)
    }

    /// Returns the time to add to a timeout.
    pub(in crate::kafka) fn allowance(&self) -> Duration {
        let round_trip = self.fastest.lock().unwrap_or_default() + self.recent_throttle().unwrap_or_default();
        if round_trip < NEAR { Duration::ZERO } else { round_trip.min(MAX_ROUND_TRIP) * ROUND_TRIPS }
    }
}

impl Interceptor for Latency {
    fn on_response(&self, response: &Response<'_>) {
        let mut fastest = self.fastest.lock();
        *fastest = Some(fastest.map_or(response.round_trip, |time| time.min(response.round_trip)));
    }
}
