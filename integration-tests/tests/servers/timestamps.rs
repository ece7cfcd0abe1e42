//! Record timestamps for tests that set their own.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// One day ago, in milliseconds since the Unix epoch. With a fixed date, the broker's next retention check would delete the
/// records, possibly before the test has read them.
pub(crate) static YESTERDAY_MS: LazyLock<i64> = LazyLock::new(|| {
    let yesterday = SystemTime::now() - Duration::from_hours(24);
    yesterday.duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
});
