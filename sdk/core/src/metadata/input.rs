//! Parses values as users type them in files, environment variables and flags.
//!
//! The registry has a narrower grammar ([`property::parse_duration`]) that every client version must be able to read.
//! [`registry_value`] converts to it.

use std::time::Duration;

use crate::metadata::property;

/// Parses a duration such as `20ms`, `1.5s`, `5 min` or `1h30m`. It must be a whole number of milliseconds, and every
/// number but a lone `0` needs a unit.
pub fn duration(text: &str) -> Option<Duration> {
    let mut rest = text.trim();
    if rest == "0" {
        return Some(Duration::ZERO);
    }
    let mut total: u64 = 0;
    loop {
        let term = Quantity::take(&mut rest)?;
        let factor = match term.unit.as_str() {
            "ms" | "msec" | "msecs" | "millis" | "millisecond" | "milliseconds" => 1,
            "s" | "sec" | "secs" | "second" | "seconds" => 1_000,
            "m" | "min" | "mins" | "minute" | "minutes" => 60_000,
            "h" | "hr" | "hrs" | "hour" | "hours" => 3_600_000,
            "d" | "day" | "days" => 86_400_000,
            _ => return None,
        };
        total = total.checked_add(term.exact(factor)?)?;
        if rest.is_empty() {
            return Some(Duration::from_millis(total));
        }
    }
}

/// Parses a size into bytes, rounding down. `32MiB` and `32Mi` are powers of 1024, `32MB` and `32M` powers of 1000.
pub fn size(text: &str) -> Option<u64> {
    let quantity = Quantity::parse(text)?;
    let factor = match quantity.unit.strip_suffix('b').unwrap_or(&quantity.unit) {
        "" | "byte" | "bytes" => return quantity.integer(),
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "t" => 1_000_000_000_000,
        "ki" => 1 << 10,
        "mi" => 1 << 20,
        "gi" => 1 << 30,
        "ti" => 1 << 40,
        _ => return None,
    };
    quantity.rounded_down(factor)
}

/// Parses a whole number such as `50000` or `50_000`.
pub fn count(text: &str) -> Option<u64> {
    let text = text.trim();
    Quantity::parse(text.strip_prefix('+').unwrap_or(text)).filter(|it| it.unit.is_empty())?.integer()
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

/// The decimal number `digits / scale` with its unit in lower case.
struct Quantity {
    digits: u128,
    scale: u128,
    unit: String,
}

impl Quantity {
    fn parse(text: &str) -> Option<Self> {
        let mut rest = text.trim();
        Self::take(&mut rest).filter(|_| rest.is_empty())
    }

    /// Removes one quantity from the start of `rest`.
    fn take(rest: &mut &str) -> Option<Self> {
        let number = take_while(rest, |c| c.is_ascii_digit() || c == '.' || c == '_').replace('_', "");
        let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
        Some(Self {
            digits: format!("{whole}{fraction}").parse().ok()?,
            scale: 10_u128.checked_pow(fraction.len().try_into().ok()?)?,
            unit: take_while(rest, char::is_alphabetic).to_ascii_lowercase(),
        })
    }

    /// Rejects any fraction: `50.000` may mean fifty thousand.
    fn integer(&self) -> Option<u64> {
        self.rounded_down(1).filter(|_| self.scale == 1)
    }

    fn exact(&self, factor: u128) -> Option<u64> {
        let is_whole = self.digits.checked_mul(factor)?.is_multiple_of(self.scale);
        self.rounded_down(factor).filter(|_| is_whole)
    }

    fn rounded_down(&self, factor: u128) -> Option<u64> {
        (self.digits.checked_mul(factor)? / self.scale).try_into().ok()
    }
}

/// Removes and returns the matching prefix, and skips the whitespace after it.
fn take_while<'a>(rest: &mut &'a str, matches: impl Fn(char) -> bool) -> &'a str {
    let (taken, left) = rest.split_at(rest.find(|c| !matches(c)).unwrap_or(rest.len()));
    *rest = left.trim_start();
    taken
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
            (".5d", 43_200_000, "43200s"),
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
            ("512 bytes", 512),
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
    fn ambiguous_and_oversized_values_are_rejected() {
        for text in [
            "",
            "5",
            "s",
            "1m30",
            "1,5s",
            "1 5s",
            "1.2.3s",
            "-1s",
            "0.5ms",
            "1mo",
            "18446744073709551615ms1ms",
        ] {
            assert_eq!(duration(text), None, "{text}");
        }
        for text in ["", "MiB", "-1", "65.000", "1,5MB", "1M1K", "32Mbit", "99999999999999GiB"] {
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
