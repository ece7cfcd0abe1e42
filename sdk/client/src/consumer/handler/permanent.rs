//! Errors that another attempt cannot fix.

use std::{error::Error, fmt};

use super::{error_chain, outcome::Outcome};
use crate::util::permanence;

/// An error that another attempt cannot fix. A handler that returns it skips the remaining attempts, and the
/// [last step](crate::RetryPolicy::then) of the retry policy applies at once.
///
/// It stays permanent anywhere in the `source()` chain of a handler's error: inside an `anyhow` or `eyre` error with
/// any context, and with `#[from]`, `#[source]` or `#[error(transparent)]` of `thiserror`. The text does not matter,
/// so an error that only quotes it is an ordinary one. The same holds for a [permanent](crate::SendError::is_permanent)
/// error of a send.
///
/// If it fails a whole batch, the SDK passes each message again in a batch of its own, without counting the
/// failed call as an attempt. Return one outcome for each message to avoid those calls.
///
/// ```
/// use zms_sdk::{Delivery, consumer::PermanentError};
///
/// async fn bill(order: Delivery) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
///     let customer = order.key().ok_or_else(|| PermanentError::new("the order has no key"))?;
///     let customer = std::str::from_utf8(customer).map_err(PermanentError::new)?;
///     println!("billing {customer}");
///     Ok(())
/// }
/// ```
#[derive(Debug)]
pub struct PermanentError(Box<dyn Error + Send + Sync>);

impl PermanentError {
    /// Marks an error or a message as permanent. Its text and its sources stay the same.
    pub fn new(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self(error.into())
    }
}

impl fmt::Display for PermanentError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `Outcome::dead_letter` gets the causes in this way.
        if f.alternate() { f.write_str(&error_chain::describe(&self.0)) } else { self.0.fmt(f) }
    }
}

impl Error for PermanentError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        permanence::report();
        self.0.source()
    }
}

impl From<PermanentError> for Outcome {
    fn from(error: PermanentError) -> Self {
        Self::Permanent(error_chain::describe(&error))
    }
}

/// Returns the outcome and the reason for a handler's error.
pub(super) fn classify(error: impl Into<Box<dyn Error + Send + Sync>>) -> (Outcome, Option<String>) {
    let error = error.into();
    let reason = error_chain::describe(&error);
    let is_permanent = permanence::is_in_chain(&*error);
    (if is_permanent { Outcome::Permanent(reason.clone()) } else { Outcome::Retry }, Some(reason))
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;
    use crate::consumer::{IntoOutcome, IntoOutcomes};

    type Boxed = Box<dyn Error + Send + Sync>;

    #[derive(Debug, thiserror::Error)]
    enum Own {
        #[error(transparent)]
        Transparent(PermanentError),
        #[error("billing")]
        Source(#[source] PermanentError),
        #[error("{0}")]
        Quoted(PermanentError),
    }

    fn error() -> PermanentError {
        PermanentError::new(anyhow::anyhow!("no digits").context("bad id"))
    }

    fn outcome(error: impl Into<Boxed>) -> Outcome {
        Err::<(), _>(error).into_outcome().0
    }

    #[test]
    fn wrapped_errors_stay_permanent_and_keep_their_causes() {
        let plain = Outcome::Permanent("bad id: no digits".to_owned());
        assert_eq!(outcome(error()), plain);
        assert_eq!(Outcome::from(error()), plain);
        assert_eq!(outcome(Boxed::from(error())), plain);
        assert_eq!(outcome(io::Error::other(error())), plain);
        assert_eq!(outcome(anyhow::Error::from(error())), plain);
        assert_eq!(outcome(Own::Transparent(error())), plain);

        let wrapped = Outcome::Permanent("billing: bad id: no digits".to_owned());
        let with_context = || anyhow::Error::from(error()).context("billing");
        assert_eq!(outcome(with_context()), wrapped);
        assert_eq!(outcome(Boxed::from(with_context())), wrapped);
        assert_eq!(outcome(Own::Source(error())), wrapped);
        assert_eq!(outcome(Boxed::from(Own::Source(error()))), wrapped);
        assert_eq!(Err::<Vec<Outcome>, _>(with_context()).into_outcomes().of(0).0, wrapped);
    }

    #[test]
    fn an_error_that_only_quotes_a_permanent_one_is_retried() {
        assert!(error().source().is_some(), "this must not affect the next error");
        assert_eq!(outcome(error().to_string()), Outcome::Retry);
        assert_eq!(outcome(Own::Quoted(error())), Outcome::Retry);
    }
}
