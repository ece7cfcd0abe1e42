//! Timeouts supplied by callers.

use std::time::Duration;

/// Caps a timeout at one year, so that adding it to an instant cannot overflow.
pub(crate) fn bounded(limit: Duration) -> Duration {
    limit.min(Duration::from_hours(365 * 24))
}
