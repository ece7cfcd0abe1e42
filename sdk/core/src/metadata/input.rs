//! Parses and formats values as users type them in files, environment variables and flags.
//!
//! The registry has a narrower grammar ([`property::parse_duration`]) that every client version must be able to read.
//! [`registry_value`] converts to it.

use std::time::Duration;

use bytesize::ByteSize;
use jiff::{
    Span, SpanRelativeTo, SpanRound, Unit,
    fmt::friendly::{Spacing, SpanParser, SpanPrinter},
};

use crate::metadata::property;

/// Parses a duration such as `20ms`, `1.5s`, `5 min` or `1h30m`. It must be a whole number of milliseconds, and every
/// number but a lone `0` needs a unit. A day has 24 hours. Months and years have no fixed length, and are
/// refused.
pub fn duration(text: &str) -> Option<Duration> {
    let text = text.trim().to_ascii_lowercase();
    if text == "0" {
        return Some(Duration::ZERO);
    }
    // jiff takes a comma for a decimal point, so `1,000ms` would be one millisecond.
    if text.contains(',') {
        return None;
    }
    let span = SpanParser::new().parse_span(&text).ok()?;
    let duration = Duration::try_from(span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?).ok()?;
    duration.subsec_nanos().is_multiple_of(1_000_000).then_some(duration)
}

/// Formats milliseconds as `7d` or `10m4s800ms`, which [`duration`] reads back exactly. Returns `None` for
/// more than about 20,000 years.
pub fn format_millis(millis: u64) -> Option<String> {
    let span = Span::new().try_milliseconds(i64::try_from(millis).ok()?).ok()?;
    let span = span.round(SpanRound::new().largest(Unit::Day).days_are_24_hours()).ok()?;
    let mut text = String::new();
    SpanPrinter::new().spacing(Spacing::None).print_span(&span, jiff::fmt::StdFmtWrite(&mut text)).ok()?;
    Some(text)
}

/// Parses a size into bytes, rounding down. `32MiB` and `32Mi` are powers of 1024, `32MB` and `32M` powers of 1000.
pub fn size(text: &str) -> Option<u64> {
    let text = text.trim();
    // `65.000` may mean sixty-five thousand.
    let is_fraction_of_bytes =
        text.contains('.') && !text.trim_end_matches(['b', 'B']).ends_with(char::is_alphabetic);
    let ByteSize(bytes) = text.parse().ok()?;
    // bytesize saturates.
    let has_overflowed = bytes == u64::MAX;
    (!is_fraction_of_bytes && !has_overflowed).then_some(bytes)
}

/// Formats a size as `10GiB` or `2.5GB` if [`size`] reads that back exactly, and as a plain number otherwise.
pub fn format_size(bytes: u64) -> String {
    let (binary, decimal) = (ByteSize(bytes).display().iec(), ByteSize(bytes).display().si());
    let rounded =
        [format!("{binary:.0}"), format!("{decimal:.0}"), format!("{binary:.1}"), format!("{decimal:.1}")];
    let exact = rounded.into_iter().find(|text| size(text) == Some(bytes));
    exact.map_or_else(|| bytes.to_string(), |text| text.replace(' ', ""))
}

/// Parses a whole number such as `50000` or `50_000`.
pub fn count(text: &str) -> Option<u64> {
    text.trim().replace('_', "").parse().ok()
}

/// Parses `true`, `yes`, `on` or `1`, and their opposites, in any case.
pub fn flag(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// Normalizes the name of an enum value: `DeadLetter`, `dead_letter` and `dead-letter` all become `deadletter`.
pub fn keyword(text: &str) -> String {
    text.trim().replace(['-', '_', ' '], "").to_ascii_lowercase()
}

/// Removes the whitespace around the value of a Kafka property, unless it could be part of a secret.
pub fn property_value<'a>(name: &str, value: &'a str) -> &'a str {
    let is_verbatim = ["password", "passphrase", "secret", "pem"].iter().any(|end| name.ends_with(end));
    if is_verbatim && !property::is_reference(value.trim()) { value } else { value.trim() }
}

/// Rewrites a setting of a cluster, topic or group in the registry's grammar. A value that cannot be parsed is only
/// trimmed, so that validation can report it.
pub fn registry_value(name: &str, value: &str) -> String {
    let value = property_value(name, value);
    let rewritten = match name {
        "linger" | "deliveryTimeout" | "maxPollInterval" | "sessionTimeout"
            if property::parse_duration(value).is_none() =>
        {
            duration(value).map(|duration| match duration.subsec_millis() {
                0 => format!("{}s", duration.as_secs()),
                _ => format!("{}ms", duration.as_millis()),
            })
        }
        "batchSize" => size(value).map(|bytes| bytes.to_string()),
        "profile" => Some(value.to_ascii_lowercase()),
        _ => None,
    };
    rewritten.unwrap_or_else(|| value.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_and_stored_in_the_registry_grammar() {
        for (text, millis, stored) in [
            ("0", 0, "0"),
            ("20ms", 20, "20ms"),
            (" 2 m\r", 120_000, "2 m"),
            ("1.5s", 1_500, "1500ms"),
            ("1m30s", 90_000, "90s"),
            ("5min", 300_000, "300s"),
            ("10S", 10_000, "10s"),
            ("1 hour 30 minutes", 5_400_000, "5400s"),
            ("1h30m", 5_400_000, "5400s"),
            ("1d", 86_400_000, "86400s"),
            ("5M", 300_000, "300s"),
            ("20MS", 20, "20ms"),
        ] {
            assert_eq!(duration(text), Some(Duration::from_millis(millis)), "{text}");
            assert_eq!(registry_value("linger", text), stored);
            assert_eq!(property::parse_duration(stored), duration(text), "{text}");
        }
    }

    #[test]
    fn sizes_have_decimal_and_binary_units() {
        for (text, bytes) in [
            ("512", 512),
            ("512B", 512),
            ("1KB", 1000),
            ("1kib", 1024),
            ("32MB", 32_000_000),
            ("32M", 32_000_000),
            ("32Mi", 32 << 20),
            (" 32 mib ", 32 << 20),
            ("1.5GiB", 3 << 29),
            ("0.1KiB", 102),
        ] {
            assert_eq!(size(text), Some(bytes), "{text}");
            assert_eq!(registry_value("batchSize", text), bytes.to_string());
        }
    }

    #[test]
    fn formatted_values_are_read_back_exactly() {
        for (millis, text) in
            [(0, "0s"), (604_800, "10m4s800ms"), (7_200_000, "2h"), (34_560_000_000, "400d")]
        {
            assert_eq!(format_millis(millis).unwrap(), text);
            assert_eq!(duration(text), Some(Duration::from_millis(millis)));
        }
        assert_eq!(format_millis(u64::MAX), None);
        for (bytes, text) in [
            (0, "0B"),
            (64 << 10, "64KiB"),
            (1 << 40, "1TiB"),
            (10_000_000_000, "10GB"),
            (3 << 29, "1.5GiB"),
            (1_048_588, "1048588"),
        ] {
            assert_eq!(format_size(bytes), text);
            assert_eq!(size(text), Some(bytes));
        }
    }

    #[test]
    fn ambiguous_and_oversized_values_are_rejected() {
        for text in [
            "",
            "5",
            "s",
            "1m30",
            "1,5s",
            "1,000ms",
            "2h ago",
            "1y",
            "1 5s",
            "1.2.3s",
            "-1s",
            "0.5ms",
            "1mo",
            "18446744073709551615ms1ms",
        ] {
            assert_eq!(duration(text), None, "{text}");
        }
        for text in ["", "MiB", "-1", "65.000", "65.000 B", "1,5MB", "1M1K", "32Mbit", "99999999999999GiB"] {
            assert_eq!(size(text), None, "{text}");
        }
        for text in ["", "_", "50.000", "50,000", "50k", "-1"] {
            assert_eq!(count(text), None, "{text}");
        }
        assert_eq!(flag("-1"), None);
    }

    #[test]
    fn clients_trim_properties_of_the_registry_but_not_secrets() {
        for (name, stored, used) in [
            ("security.protocol", "SASL_SSL ", "SASL_SSL"),
            ("sasl.password", " hunter2 ", " hunter2 "),
            ("sasl.password", "${file:/run/pw} ", "${file:/run/pw}"),
        ] {
            let settings = [(name.to_owned(), stored.to_owned())].into();
            assert_eq!(property::screen(property::Scope::Cluster, &settings).0[name], used);
        }
    }
}
