//! Looks up log start and end offsets, tolerating unavailable partitions.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::engine::{ConsumerControl, EngineError, LogRange};

/// The minimum timeout per request, which keeps one leaderless partition from using up the whole timeout.
const MIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the log ranges that could be read within about `timeout`, and the last error.
///
/// Tries a single request first, because each request may queue behind a long-polling fetch on the same connection.
/// Then retries the missing partitions individually, so that those with a leader still succeed.
pub(crate) fn log_ranges(
    control: &dyn ConsumerControl,
    partitions: &[i32],
    timeout: Duration,
) -> (BTreeMap<i32, LogRange>, Option<EngineError>) {
    let (deadline, request_timeout) = (Instant::now() + timeout, MIN_REQUEST_TIMEOUT.max(timeout / 4));
    let mut found = BTreeMap::new();
    if let Ok(all) = control.log_ranges(partitions, request_timeout.min(timeout)) {
        found.extend(all);
    }
    let mut failure = None;
    for &partition in partitions {
        let remaining = deadline.saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            break;
        }
        if found.contains_key(&partition) {
            continue;
        }
        match control.log_ranges(&[partition], remaining.min(request_timeout)) {
            Ok(one) => found.extend(one),
            Err(error) => failure = Some(error),
        }
    }
    (found, failure)
}
