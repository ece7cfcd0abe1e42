//! Reads and shows the values of Kafka's topic configs with units.

use zms_core::metadata::input;

/// Stands for -1 in a retention.
const UNLIMITED: &str = "unlimited";
/// Kafka uses the largest numbers for "never".
const LONGEST_MS: u64 = 100 * 365 * 86_400_000;

/// Returns the value that the brokers expect. One without a valid unit stays as it is, for them to judge.
pub(crate) fn parse(name: &str, value: &str) -> String {
    let number = match name.rsplit_once('.') {
        _ if is_retention(name) && value.trim() == UNLIMITED => return "-1".to_owned(),
        // People write this for months, and it would be read as minutes.
        Some((_, "ms")) if value.trim_end().ends_with('M') => None,
        Some((_, "ms")) => input::duration(value).map(|duration| duration.as_millis().to_string()),
        Some((_, "bytes")) => input::size(value).map(|bytes| bytes.to_string()),
        _ => None,
    };
    number.unwrap_or_else(|| value.to_owned())
}

/// Returns a value for people, which [`parse`] turns into the same number.
pub(crate) fn shown(name: &str, value: &str) -> String {
    match (name.rsplit_once('.'), value.parse::<u64>()) {
        _ if is_retention(name) && value == "-1" => UNLIMITED.to_owned(),
        (Some((_, "ms")), Ok(millis @ 1..LONGEST_MS)) => {
            input::format_millis(millis).unwrap_or_else(|| value.to_owned())
        }
        (Some((_, "bytes")), Ok(bytes @ 1..)) => input::format_size(bytes),
        _ => value.to_owned(),
    }
}

fn is_retention(name: &str) -> bool {
    matches!(name, "retention.ms" | "retention.bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shown_value_is_read_back_exactly() {
        for (name, value, text) in [
            ("retention.ms", "604800000", "7d"),
            ("retention.ms", "604800", "10m4s800ms"),
            ("retention.ms", "-1", "unlimited"),
            ("retention.bytes", "10737418240", "10GiB"),
            ("retention.bytes", "10000000000", "10GB"),
            ("max.message.bytes", "1048588", "1048588"),
            ("max.compaction.lag.ms", "9223372036854775807", "9223372036854775807"),
            ("local.retention.ms", "-2", "-2"),
            ("min.compaction.lag.ms", "0", "0"),
            ("cleanup.policy", "compact", "compact"),
        ] {
            assert_eq!(shown(name, value), text);
            assert_eq!(parse(name, text), value);
        }
    }

    #[test]
    fn a_wrong_or_ambiguous_unit_is_left_to_the_brokers() {
        for (name, text) in [
            ("retention.ms", "10GiB"),
            ("retention.ms", "1M"),
            ("retention.bytes", "7d"),
            ("min.insync.replicas", "2m"),
        ] {
            assert_eq!(parse(name, text), text);
        }
    }
}
