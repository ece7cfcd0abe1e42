//! Parses and formats times and durations.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::{Interval, MissedTickBehavior, interval};
use zms_sdk_client::consumer::ConsumeFrom;

/// The last millisecond of the year 9999.
const LATEST_MS: u64 = 253_402_300_799_999;

/// Returns the current time in milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

/// Formats a time as `2024-05-01T12:00:00Z`.
pub(crate) fn utc(unix_ms: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(unix_ms.min(LATEST_MS))).to_string()
}

/// Formats the time elapsed since `unix_ms` as `2h 5m 7s`.
pub(crate) fn since(unix_ms: u64) -> String {
    humantime::format_duration(Duration::from_secs(now_ms().saturating_sub(unix_ms) / 1000)).to_string()
}

/// Parses a duration argument, which must be positive and at most a week.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    const MAX: Duration = Duration::from_hours(7 * 24);
    match zms_core::metadata::input::duration(text) {
        None => Err("expected a number with a unit, such as 500ms, 30s, 5m or 1h".to_owned()),
        Some(duration) if duration.is_zero() => Err("expected a duration above 0".to_owned()),
        Some(duration) if duration > MAX => Err("expected at most a week (168h)".to_owned()),
        Some(duration) => Ok(duration),
    }
}

/// Returns an interval that does not catch up on missed ticks.
pub(crate) fn ticker(period: Duration) -> Interval {
    let mut interval = interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}

/// Parses a `consumeFrom` value, and rejects a `timestamp:` that is evidently not in milliseconds.
pub(crate) fn consume_from(text: &str) -> Result<ConsumeFrom, String> {
    let from = text.parse().map_err(|_| format!("expected {}", ConsumeFrom::ACCEPTED))?;
    let is_number = text.to_ascii_lowercase().contains("timestamp:");
    match from {
        ConsumeFrom::Timestamp(seconds @ 1_000_000_000..10_000_000_000) if is_number => Err(format!(
            "timestamps are in milliseconds, so this is {}; for {} write timestamp:{seconds}000",
            utc(seconds.unsigned_abs()),
            utc(seconds.unsigned_abs() * 1000)
        )),
        ConsumeFrom::Timestamp(millis) if is_number && millis.unsigned_abs() > LATEST_MS => {
            Err("timestamps are in milliseconds (13 digits), so this is after the year 9999".to_owned())
        }
        from => Ok(from),
    }
}

/// Like [`consume_from`], and also parses a time before now: `-2h` or `2h ago`.
pub(crate) fn position(text: &str) -> Result<ConsumeFrom, String> {
    const RELATIVE: &str = "-2h or '2h ago'";
    let duration = zms_core::metadata::input::duration;
    let ago = text.trim().strip_prefix('-').or_else(|| text.trim().strip_suffix("ago"));
    match ago.and_then(duration) {
        Some(ago) => {
            let millis = u128::from(now_ms()).saturating_sub(ago.as_millis());
            Ok(ConsumeFrom::Timestamp(i64::try_from(millis).unwrap_or(i64::MAX)))
        }
        None if text.parse::<ConsumeFrom>().is_ok() => consume_from(text),
        None => Err(format!("expected a time before now such as {RELATIVE}, or {}", ConsumeFrom::ACCEPTED)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_need_a_unit_and_are_bounded() {
        assert_eq!(parse_duration("90s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("1min 1.5s"), Ok(Duration::from_millis(61_500)));
        assert_eq!(parse_duration("500ms"), Ok(Duration::from_millis(500)));
        for invalid in ["", "5", "s", "-1s", "0s", "1 month", "9999h"] {
            assert!(parse_duration(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_relative_time_is_before_now() {
        for text in ["-2h", "2h ago", "1h 60m ago"] {
            let before = now_ms();
            let Ok(ConsumeFrom::Timestamp(millis)) = position(text) else { panic!("{text}") };
            assert!((before..=now_ms()).contains(&(millis.unsigned_abs() + 7_200_000)), "{text}");
        }
        assert_eq!(position("-99999d"), Ok(ConsumeFrom::Timestamp(0)));
        for invalid in ["2h", "-2", "ago", "--2h"] {
            assert!(position(invalid).unwrap_err().contains("'2h ago'"), "{invalid}");
        }
    }

    #[test]
    fn timestamps_in_other_units_are_refused() {
        assert_eq!(consume_from("timestamp:1714564800000"), Ok(ConsumeFrom::Timestamp(1_714_564_800_000)));
        assert_eq!(consume_from("timestamp:0"), Ok(ConsumeFrom::Timestamp(0)));
        assert!(consume_from("timestamp:1714564800").unwrap_err().ends_with("write timestamp:1714564800000"));
        assert!(consume_from("timestamp:1714564800000000").unwrap_err().contains("13 digits"));
    }
}
