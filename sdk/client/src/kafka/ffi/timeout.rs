//! Converts timeouts for librdkafka.

use std::time::{Duration, Instant};

/// The longest timeout. librdkafka counts milliseconds in 32 bits and treats a negative number as infinite.
const MAX_TIMEOUT: Duration = Duration::from_hours(24);

/// Returns the time at which a timeout that starts now expires.
pub(crate) fn deadline(timeout: Duration) -> Instant {
    Instant::now() + timeout.min(MAX_TIMEOUT)
}

/// Returns the time until a deadline, or zero after it.
pub(crate) fn remaining(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

pub(super) fn milliseconds(timeout: Duration) -> i32 {
    i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_beyond_32_bits_of_milliseconds_is_capped() {
        assert!(deadline(Duration::MAX) <= Instant::now() + MAX_TIMEOUT);
    }
}
