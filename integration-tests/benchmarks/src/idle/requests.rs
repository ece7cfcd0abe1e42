//! Counts the requests that a broker receives.

use std::{
    fmt,
    ops::Range,
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use zms_integration_tests::proxy::Proxy;

const FETCH: i16 = 1;
const OFFSET_COMMIT: i16 = 8;
const HEARTBEAT: i16 = 12;

/// The time and the API key of each request since the last count.
pub(super) struct RequestLog(Arc<Mutex<Vec<(SystemTime, i16)>>>);

impl RequestLog {
    pub(super) fn of(proxy: &Proxy) -> Self {
        let requests = Arc::new(Mutex::new(Vec::new()));
        let log = Self(Arc::clone(&requests));
        proxy.before_requests(move |bytes| {
            requests.lock().extend(api_keys(bytes).map(|key| (SystemTime::now(), key)));
        });
        log
    }

    /// Returns the rates within `window`, and empties the log.
    pub(super) fn take_rates(&self, window: &Range<SystemTime>, groups: usize) -> Rates {
        let mut requests = std::mem::take(&mut *self.0.lock());
        requests.retain(|(time, _)| window.contains(time));
        let rate = |selects: fn(i16) -> bool| {
            let count = requests.iter().filter(|(_, key)| selects(*key)).count();
            per_group_and_minute(count as u64, window, groups)
        };
        Rates {
            fetches: rate(|key| key == FETCH),
            commits: rate(|key| key == OFFSET_COMMIT),
            heartbeats: rate(|key| key == HEARTBEAT),
            other: rate(|key| ![FETCH, OFFSET_COMMIT, HEARTBEAT].contains(&key)),
        }
    }
}

/// Requests for each group and minute.
pub(super) struct Rates {
    fetches: f64,
    commits: f64,
    heartbeats: f64,
    other: f64,
}

impl fmt::Display for Rates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { fetches, commits, heartbeats, other } = self;
        write!(f, "fetches={fetches:.0} commits={commits:.1} heartbeats={heartbeats:.0} other={other:.0}")
    }
}

#[expect(clippy::cast_precision_loss, reason = "the counts are small")]
pub(super) fn per_group_and_minute(count: u64, window: &Range<SystemTime>, groups: usize) -> f64 {
    let time = window.end.duration_since(window.start).unwrap_or(Duration::ZERO);
    60.0 * count as f64 / time.as_secs_f64() / groups as f64
}

/// An idle client's requests are small, so each read of the proxy has whole ones.
fn api_keys(mut bytes: &[u8]) -> impl Iterator<Item = i16> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk()?;
        let (request, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        bytes = rest;
        request.first_chunk().copied().map(i16::from_be_bytes)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_of_one_read_is_counted() {
        let bytes = [0, 0, 0, 3, 0, 1, 9, 0, 0, 0, 2, 0, 12];
        assert_eq!(api_keys(&bytes).collect::<Vec<_>>(), [FETCH, HEARTBEAT]);
    }
}
