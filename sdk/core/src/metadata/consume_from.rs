//! The start offset policy of a consumer group.

use std::{fmt, str::FromStr};

use crate::metadata::rfc3339::parse_millis;

/// Where a group starts on a partition without a committed offset, like Kafka's `auto.offset.reset`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum ConsumeFrom {
    /// At the oldest retained message.
    #[default]
    Earliest,
    /// At the log end offset at the time of the first assignment.
    Latest,
    /// At the first message with a timestamp at or after this one, in milliseconds since the Unix epoch. If there is
    /// none, behaves like `Latest`.
    Timestamp(i64),
}

/// An error from parsing a [`ConsumeFrom`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid starting point {text:?}; use {expected}",
    expected = ConsumeFrom::ACCEPTED
)]
pub struct NotAStart {
    text: String,
}

impl ConsumeFrom {
    /// A description of the accepted syntax, for error messages.
    pub const ACCEPTED: &str = "earliest, latest, a date such as 2024-05-01 (UTC), a time with its UTC offset such as \
        2024-05-01T12:00:00Z or 2024-05-01T20:00+08:00, or timestamp:<milliseconds since 1970>";
}

impl FromStr for ConsumeFrom {
    type Err = NotAStart;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let lower = text.trim().to_ascii_lowercase();
        let time = || match lower.strip_prefix("timestamp:") {
            // Negative timestamps have special meanings in Kafka's protocol.
            Some(millis) => millis.trim().parse().ok().filter(|millis| *millis >= 0),
            None => parse_millis(&lower).filter(|millis| *millis >= 0),
        };
        match lower.as_str() {
            "earliest" => Ok(Self::Earliest),
            "latest" => Ok(Self::Latest),
            _ => {
                time().map(Self::Timestamp).ok_or_else(|| NotAStart { text: text.chars().take(64).collect() })
            }
        }
    }
}

impl fmt::Display for ConsumeFrom {
    /// Writes a form that [`FromStr`] accepts.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Earliest => f.write_str("earliest"),
            Self::Latest => f.write_str("latest"),
            Self::Timestamp(millis) => write!(f, "timestamp:{millis}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn display_and_parse_round_trip() {
        for from in
            [ConsumeFrom::Earliest, ConsumeFrom::Latest, ConsumeFrom::Timestamp(0), ConsumeFrom::Timestamp(7)]
        {
            assert_eq!(from.to_string().parse(), Ok(from));
        }
        assert_eq!("LATEST".parse(), Ok(ConsumeFrom::Latest));
        assert_eq!("1970-01-01T00:00:01Z".parse(), Ok(ConsumeFrom::Timestamp(1000)));
    }

    #[test]
    fn invalid_text_is_rejected_with_the_accepted_syntax() {
        for text in ["", "middle", "timestamp:", "timestamp:-1", "timestamp:soon", "1969-01-01T00:00:00Z"] {
            let refused = text.parse::<ConsumeFrom>().unwrap_err().to_string();
            assert!(refused.contains("earliest, latest"), "{refused}");
        }
    }
}
