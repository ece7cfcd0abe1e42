//! The argument and the result of a batch handler.

use std::{error::Error, slice, vec};

use super::{
    delivery::Delivery,
    outcome::{IntoOutcome, Outcome},
};

/// The messages passed to a batch handler: at least one, all from one partition, in offset order.
///
/// Retries from a [retry topic](crate::RetryPolicy::via_retry_topic) come in batches of their own, which can
/// mix partitions and topics.
#[derive(Debug, Clone)]
pub struct Batch(pub(crate) Vec<Delivery>);

impl Batch {
    /// Returns the number of messages.
    #[expect(clippy::len_without_is_empty, reason = "a batch is never empty")]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the messages in offset order.
    pub fn iter(&self) -> slice::Iter<'_, Delivery> {
        self.0.iter()
    }

    /// Returns the messages in offset order.
    pub fn as_slice(&self) -> &[Delivery] {
        &self.0
    }
}

impl IntoIterator for Batch {
    type Item = Delivery;
    type IntoIter = vec::IntoIter<Delivery>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a> IntoIterator for &'a Batch {
    type Item = &'a Delivery;
    type IntoIter = slice::Iter<'a, Delivery>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

/// A return type for batch handlers.
///
/// Any [`IntoOutcome`] type gives one outcome for the whole batch. A `Vec<Outcome>` gives one per message, in order,
/// and may be wrapped in a `Result` whose error fails them all. Messages without an outcome are retried, and surplus
/// outcomes are ignored.
///
/// A permanent failure of a whole batch does not say which message caused it. Each message is therefore passed to the
/// handler again in a batch of its own, and the failed call does not count as an attempt.
#[diagnostic::on_unimplemented(
    message = "a batch handler cannot return `{Self}`",
    label = "expected `()`, an `Outcome`, a `Vec<Outcome>`, or a `Result` of one of them",
    note = "pass an async handler to `handle_batch`, and any other to `handle_batch_blocking`",
    note = "the error of a `Result` must convert into `Box<dyn Error + Send + Sync>`"
)]
pub trait IntoOutcomes {
    /// Converts the value into outcomes.
    fn into_outcomes(self) -> Outcomes;
}

/// The outcomes of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcomes {
    /// One outcome for all messages and, for a failure, its reason.
    Same(Outcome, Option<String>),
    /// One outcome per message.
    Each(Vec<Outcome>),
}

impl Outcomes {
    /// Returns the outcome of the message at `index`.
    pub(crate) fn of(&self, index: usize) -> (Outcome, Option<String>) {
        match self {
            Self::Same(outcome, reason) => (outcome.clone(), reason.clone()),
            Self::Each(outcomes) => match outcomes.get(index) {
                Some(outcome) => (outcome.clone(), None),
                None => (
                    Outcome::Retry,
                    Some("the batch handler returned no outcome for this message".to_owned()),
                ),
            },
        }
    }

    /// Returns the first outcome that is not `Done`, or `Done` if there is none.
    pub(crate) fn worst(&self) -> (Outcome, Option<String>) {
        match self {
            Self::Same(outcome, reason) => (outcome.clone(), reason.clone()),
            Self::Each(outcomes) => {
                let failed = outcomes.iter().find(|outcome| **outcome != Outcome::Done);
                (failed.cloned().unwrap_or(Outcome::Done), None)
            }
        }
    }
}

#[diagnostic::do_not_recommend]
impl<T: IntoOutcome> IntoOutcomes for T {
    fn into_outcomes(self) -> Outcomes {
        let (outcome, reason) = self.into_outcome();
        Outcomes::Same(outcome, reason)
    }
}

impl IntoOutcomes for Outcomes {
    fn into_outcomes(self) -> Outcomes {
        self
    }
}

impl IntoOutcomes for Vec<Outcome> {
    fn into_outcomes(self) -> Outcomes {
        Outcomes::Each(self)
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> IntoOutcomes for Result<Vec<Outcome>, E> {
    fn into_outcomes(self) -> Outcomes {
        match self {
            Ok(outcomes) => Outcomes::Each(outcomes),
            Err(error) => Err::<(), E>(error).into_outcomes(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_outcome_applies_to_all_messages_and_a_list_to_each() {
        assert_eq!(().into_outcomes().of(7), (Outcome::Done, None));
        let failed = Err::<(), _>("no stock").into_outcomes();
        assert_eq!(failed.of(3), (Outcome::Retry, Some("no stock".to_owned())));
        let each = vec![Outcome::Done, Outcome::Retry].into_outcomes();
        assert_eq!((each.of(0).0, each.of(1).0), (Outcome::Done, Outcome::Retry));
        assert_eq!(each.of(2).0, Outcome::Retry, "no outcome is no success");
        let failed = Err::<Vec<Outcome>, _>("down").into_outcomes();
        assert_eq!(failed.of(0), (Outcome::Retry, Some("down".to_owned())));
    }
}
