//! The request that the brokers deliver a message later.

use std::time::{SystemTime, UNIX_EPOCH};

/// No delay, a delay level or a time. Every message has one, so it is a single number: 0 for none, the
/// negated level, or the time in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Delay(i64);

impl Delay {
    pub(crate) fn of_level(level: u8) -> Self {
        Self(-i64::from(level))
    }

    pub(crate) fn until(time: SystemTime) -> Self {
        let ms = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().div_ceil(1_000_000);
        Self(i64::try_from(ms).unwrap_or(i64::MAX).max(1))
    }

    #[inline]
    pub(crate) fn is_set(self) -> bool {
        self.0 != 0
    }

    pub(crate) fn level(self) -> Option<u8> {
        u8::try_from(-self.0).ok().filter(|level| *level > 0)
    }

    #[cfg(feature = "rocketmq")]
    pub(crate) fn time_ms(self) -> Option<i64> {
        Some(self.0).filter(|ms| *ms > 0)
    }
}
