//! Limits in time, as callers give them.

use std::time::Duration;

/// A limit that can be added to any clock's time: for ever is a year.
pub(crate) fn bounded(limit: Duration) -> Duration {
    limit.min(Duration::from_secs(365 * 24 * 60 * 60))
}
