//! Converts timeouts for librdkafka.

use std::time::{Duration, Instant};

/// No limit is longer: librdkafka counts milliseconds in 32 bits and reads a negative number as "for ever".
const MAX_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// When a limit that begins now ends.
pub(in crate::kafka) fn deadline(timeout: Duration) -> Instant {
    Instant::now() + timeout.min(MAX_TIMEOUT)
}

pub(super) fn milliseconds(timeout: Duration) -> i32 {
    i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_beyond_32_bits_of_milliseconds_stays_a_limit() {
        assert!(deadline(Duration::MAX) <= Instant::now() + MAX_TIMEOUT);
    }
}
