//! Parses RFC 3339 times and their usual ISO 8601 variants into milliseconds since the Unix epoch.

use jiff::{
    civil::{Time, date},
    fmt::temporal::Pieces,
};

/// Parses a time such as `2024-05-01T12:00:00Z` or `2024-05-01 20:00+0800`. A date alone is midnight UTC, and
/// fractions are truncated to milliseconds. A time of day without a UTC offset is refused, because hosts
/// would disagree about it.
pub(crate) fn parse_millis(text: &str) -> Option<i64> {
    // Without hyphens, a date cannot be told from an offset or a Unix timestamp.
    let has_hyphens = text.get(4..5) == Some("-");
    // jiff reads second 60 as 59, which would start a consumer too early.
    let is_leap_second = text.contains(":60");
    if !has_hyphens || is_leap_second {
        return None;
    }
    let pieces = Pieces::parse(text).ok()?;
    let (time, offset) = match pieces.time() {
        Some(time) => (time, pieces.to_numeric_offset()?.seconds()),
        None if pieces.time_zone_annotation().is_none() => (Time::midnight(), 0),
        None => return None,
    };
    let local = pieces.date().to_datetime(time).duration_since(date(1970, 1, 1).at(0, 0, 0, 0));
    Some(i64::try_from(local.as_millis()).ok()? - i64::from(offset) * 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_become_milliseconds_since_the_epoch() {
        for (text, millis) in [
            ("1970-01-01T00:00:00Z", 0),
            ("1970-01-01T00:00:00.5z", 500),
            ("1969-12-31T23:59:59Z", -1000),
            ("2000-02-29T00:00:00Z", 951_782_400_000),
            ("2024-05-01T12:00:00Z", 1_714_564_800_000),
            ("2024-05-01t14:00:00.0019+02:00", 1_714_564_800_001),
            ("2024-05-01 06:30:00-05:30", 1_714_564_800_000),
            ("2024-05-01T12:00:00.123456789Z", 1_714_564_800_123),
            ("9999-12-31T23:59:59Z", 253_402_300_799_000),
            ("2024-05-01", 1_714_521_600_000),
            ("2024-05-01T12:00Z", 1_714_564_800_000),
            ("2024-05-01T20:00:00+0800", 1_714_564_800_000),
            ("2024-05-01 20:00:00,5+08", 1_714_564_800_500),
            ("2024-05-01T20:00+08:00[Asia/Shanghai]", 1_714_564_800_000),
        ] {
            assert_eq!(parse_millis(text), Some(millis), "{text}");
        }
    }

    #[test]
    fn invalid_times_and_times_without_an_offset_are_rejected() {
        for text in [
            "",
            "20240501",
            "1714564800000",
            "01/05/2024",
            "2024-05-01[Asia/Shanghai]",
            "2024-05-01T12:00:00",
            "2024-13-01T12:00:00Z",
            "2024-02-30T12:00:00Z",
            "2023-02-29T12:00:00Z",
            "2024-05-01T24:00:00Z",
            "2024-05-01T12:00:00.Z",
            "2024-05-01T12:00:00Z ",
            "2024-5-01T12:00:00Z",
            "+024-05-01T12:00:00Z",
            "２０２４-05-01T12:00:00Z",
            "yesterday",
            "2016-12-31T23:59:60Z",
        ] {
            assert_eq!(parse_millis(text), None, "{text}");
        }
    }
}
