//! The return values of ZMS's Java handlers, for ported code.

use std::{fmt, str::FromStr, time::Duration};

use super::outcome::{IntoOutcome, Outcome};

macro_rules! answers {
    ($($(#[$doc:meta])* $variant:ident = $name:literal => $outcome:expr;)*) => {
        /// A return value of a handler in ZMS's Java client. A ported handler can return it directly or in a `Result`.
        /// Each value maps to an [`Outcome`]:
        ///
        /// | ZMS | here |
        /// |---|---|
        /// | `SUCCEED` | [`Outcome::Done`] |
        /// | `RETRY`, `FAILURE` | [`Outcome::Retry`]: retry after the backoff of the [`RetryPolicy`](crate::consumer::RetryPolicy) |
        /// | `RETRY_1S`, `5S`, `10S`, `30S` | [`Outcome::RetryAfter`] that many seconds |
        /// | `RETRY_1M` to `RETRY_10M`, `20M`, `30M` | [`Outcome::RetryAfter`] that many minutes |
        /// | `RETRY_1H`, `RETRY_2H` | [`Outcome::RetryAfter`] one or two hours |
        ///
        /// Every value except `SUCCEED` counts as a failed attempt under the retry policy. ZMS's Kafka client treated
        /// all of them as `SUCCEED`, so a handler that always failed went unnoticed there. This SDK retries its
        /// messages.
        ///
        /// ```
        /// use zms_sdk::{Delivery, Outcome, consumer::ZmsAnswer};
        ///
        /// fn handle(delivery: &Delivery) -> ZmsAnswer {
        ///     if delivery.payload().is_some() { ZmsAnswer::Succeed } else { ZmsAnswer::Retry30S }
        /// }
        ///
        /// let read: ZmsAnswer = "RETRY_10M".parse().unwrap();
        /// assert_eq!(Outcome::from(read), Outcome::RetryAfter(std::time::Duration::from_secs(600)));
        /// ```
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum ZmsAnswer {
            $($(#[$doc])* $variant,)*
        }

        impl ZmsAnswer {
            /// All values.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Returns the name in ZMS's Java client.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }
        }

        impl From<ZmsAnswer> for Outcome {
            fn from(answer: ZmsAnswer) -> Self {
                match answer { $(ZmsAnswer::$variant => $outcome,)* }
            }
        }
    };
}

const fn seconds(seconds: u64) -> Outcome {
    Outcome::RetryAfter(Duration::from_secs(seconds))
}

const fn minutes(minutes: u64) -> Outcome {
    seconds(minutes * 60)
}

answers! {
    /// The message is handled.
    Succeed = "SUCCEED" => Outcome::Done;
    /// The same as `RETRY`.
    Failure = "FAILURE" => Outcome::Retry;
    /// Retry after the retry policy's backoff.
    Retry = "RETRY" => Outcome::Retry;
    /// Retry after 1 second.
    Retry1S = "RETRY_1S" => seconds(1);
    /// Retry after 5 seconds.
    Retry5S = "RETRY_5S" => seconds(5);
    /// Retry after 10 seconds.
    Retry10S = "RETRY_10S" => seconds(10);
    /// Retry after 30 seconds.
    Retry30S = "RETRY_30S" => seconds(30);
    /// Retry after 1 minute.
    Retry1M = "RETRY_1M" => minutes(1);
    /// Retry after 2 minutes.
    Retry2M = "RETRY_2M" => minutes(2);
    /// Retry after 3 minutes.
    Retry3M = "RETRY_3M" => minutes(3);
    /// Retry after 4 minutes.
    Retry4M = "RETRY_4M" => minutes(4);
    /// Retry after 5 minutes.
    Retry5M = "RETRY_5M" => minutes(5);
    /// Retry after 6 minutes.
    Retry6M = "RETRY_6M" => minutes(6);
    /// Retry after 7 minutes.
    Retry7M = "RETRY_7M" => minutes(7);
    /// Retry after 8 minutes.
    Retry8M = "RETRY_8M" => minutes(8);
    /// Retry after 9 minutes.
    Retry9M = "RETRY_9M" => minutes(9);
    /// Retry after 10 minutes.
    Retry10M = "RETRY_10M" => minutes(10);
    /// Retry after 20 minutes.
    Retry20M = "RETRY_20M" => minutes(20);
    /// Retry after 30 minutes.
    Retry30M = "RETRY_30M" => minutes(30);
    /// Retry after 1 hour.
    Retry1H = "RETRY_1H" => minutes(60);
    /// Retry after 2 hours.
    Retry2H = "RETRY_2H" => minutes(120);
}

impl IntoOutcome for ZmsAnswer {
    fn into_outcome(self) -> (Outcome, Option<String>) {
        let failed = self != Self::Succeed;
        (self.into(), failed.then(|| format!("the handler answered {self}")))
    }
}

impl fmt::Display for ZmsAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Error for a string that is not the name of a [`ZmsAnswer`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a ZMS answer; expected SUCCEED, FAILURE, RETRY or RETRY_<delay>, such as RETRY_10S")]
pub struct UnknownAnswer(String);

impl FromStr for ZmsAnswer {
    type Err = UnknownAnswer;

    /// Parses a name, ignoring case.
    fn from_str(name: &str) -> Result<Self, UnknownAnswer> {
        let found = Self::ALL.iter().find(|answer| answer.as_str().eq_ignore_ascii_case(name));
        found.copied().ok_or_else(|| UnknownAnswer(name.chars().take(40).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_delay_is_the_one_in_its_name() {
        let failures: [ZmsAnswer; 2] = [ZmsAnswer::Failure, ZmsAnswer::Retry];
        for &answer in ZmsAnswer::ALL {
            let delay = answer.as_str().strip_prefix("RETRY_").map(|text| {
                let (number, unit) = text.split_at(text.len() - 1);
                let unit = match unit {
                    "S" => 1,
                    "M" => 60,
                    _ => 3600,
                };
                Duration::from_secs(number.parse::<u64>().unwrap() * unit)
            });
            let expected = match delay {
                Some(delay) => Outcome::RetryAfter(delay),
                None if failures.contains(&answer) => Outcome::Retry,
                None => Outcome::Done,
            };
            assert_eq!(Outcome::from(answer), expected, "{answer}");
        }
        assert_eq!(ZmsAnswer::ALL.len(), 21);
    }

    #[test]
    fn parsing_ignores_case_and_rejects_unknown_names() {
        for &answer in ZmsAnswer::ALL {
            assert_eq!(answer.as_str().parse(), Ok(answer));
            assert_eq!(answer.as_str().to_lowercase().parse(), Ok(answer));
        }
        let error = "RETRY_11M".parse::<ZmsAnswer>().unwrap_err();
        assert!(error.to_string().contains("RETRY_11M"));
    }

    #[test]
    fn the_failure_reason_names_the_answer() {
        assert_eq!(ZmsAnswer::Succeed.into_outcome(), (Outcome::Done, None));
        let (_, reason) = Ok::<_, String>(ZmsAnswer::Retry5S).into_outcome();
        assert_eq!(reason.as_deref(), Some("the handler answered RETRY_5S"));
    }
}
