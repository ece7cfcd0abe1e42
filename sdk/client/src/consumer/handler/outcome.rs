//! The result of a handler call.

use std::{error::Error, fmt::Display, time::Duration};

use super::permanent::classify;
use crate::message::Receipt;

/// The result of handling a message.
///
/// Handlers ported from ZMS's Java client can return a [`ZmsAnswer`](crate::consumer::ZmsAnswer) instead.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The message is handled, and its offset can be committed.
    Done,
    /// Retry the message after the retry policy's backoff.
    Retry,
    /// Retry the message after this delay. This counts as a failed attempt, so the policy's attempt
    /// limit applies. Beyond that limit, the backoff replaces a delay of zero.
    ///
    /// The delay occupies no worker and blocks only the messages ordered after this one. However, the partition's
    /// committed offset cannot advance, and later messages fill its share of the buffer until fetching pauses. A
    /// one-hour delay on a busy partition therefore stops it for most of that hour. After a restart or a rebalance, the
    /// message is redelivered immediately as attempt 1. A [retry topic](crate::RetryPolicy::via_retry_topic)
    /// avoids both.
    RetryAfter(Duration),
    /// Send the message to the group's dead-letter topic with this reason, regardless of the remaining attempts and of
    /// [`RetryPolicy::then`](crate::RetryPolicy::then). Its offset can be committed once the dead letter is
    /// acknowledged. The reason is truncated to 1 KiB.
    DeadLetter(String),
    /// The message has failed for this reason, and another attempt cannot fix it. The remaining attempts are skipped, and
    /// [`RetryPolicy::then`](crate::RetryPolicy::then) applies at once. A
    /// [`PermanentError`](crate::consumer::PermanentError) converts into this.
    Permanent(String),
}

impl Outcome {
    /// [`Outcome::DeadLetter`] with a reason, formatted with `{:#}` so that an `anyhow` error keeps its causes.
    pub fn dead_letter(reason: impl Display) -> Self {
        Self::DeadLetter(format!("{reason:#}"))
    }
}

/// A return type for handlers: [`Outcome`], [`ZmsAnswer`](crate::consumer::ZmsAnswer), `()` or a [`Receipt`] for done,
/// or a `Result` of one of these.
///
/// The error can be any type that converts into `Box<dyn Error + Send + Sync>`, such as a `thiserror` enum,
/// `anyhow::Error` or a string. It means [`Outcome::Retry`], unless its `source()` chain has a
/// [`PermanentError`](crate::consumer::PermanentError) or a [permanent](crate::SendError::is_permanent) error of a send.
///
/// Logs, [`Inspection`](crate::consumer::Inspection) and dead letters show the error with its causes, as in
/// `decoding order: expected value`.
#[diagnostic::on_unimplemented(
    message = "a handler cannot return `{Self}`",
    label = "expected `()`, an `Outcome`, or a `Result` of either",
    note = "pass an async handler to `handle`, and any other to `handle_blocking`",
    note = "the error of a `Result` must convert into `Box<dyn Error + Send + Sync>`"
)]
pub trait IntoOutcome {
    /// Returns the outcome and, for a failure, its reason.
    fn into_outcome(self) -> (Outcome, Option<String>);
}

/// Any future. As a bound, it gives a handler that is not async a clearer error than [`Future`] does.
#[diagnostic::on_unimplemented(
    message = "this handler is not async",
    label = "returns `{Self}` instead of a future",
    note = "pass it to `handle_blocking`, or to `handle_batch_blocking` if it takes a `Batch`"
)]
pub trait HandlerFuture: Future {}

#[diagnostic::do_not_recommend]
impl<F: Future> HandlerFuture for F {}

impl IntoOutcome for Outcome {
    #[inline]
    fn into_outcome(self) -> (Outcome, Option<String>) {
        (self, None)
    }
}

impl IntoOutcome for () {
    #[inline]
    fn into_outcome(self) -> (Outcome, Option<String>) {
        (Outcome::Done, None)
    }
}

impl IntoOutcome for Receipt {
    #[inline]
    fn into_outcome(self) -> (Outcome, Option<String>) {
        (Outcome::Done, None)
    }
}

#[diagnostic::do_not_recommend]
impl<O: IntoOutcome, E: Into<Box<dyn Error + Send + Sync>>> IntoOutcome for Result<O, E> {
    #[inline]
    fn into_outcome(self) -> (Outcome, Option<String>) {
        self.map_or_else(classify, O::into_outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_convert_and_keep_the_reason() {
        assert_eq!(Ok::<(), String>(()).into_outcome(), (Outcome::Done, None));
        assert_eq!(Err::<(), _>("no stock").into_outcome(), (Outcome::Retry, Some("no stock".to_owned())));
        let later = Outcome::RetryAfter(Duration::from_secs(1));
        assert_eq!(Ok::<_, String>(later.clone()).into_outcome(), (later, None));
        let hopeless = Outcome::dead_letter("no such order");
        assert_eq!(hopeless.clone().into_outcome(), (hopeless, None));
        assert_eq!(().into_outcome(), (Outcome::Done, None));
    }
}
