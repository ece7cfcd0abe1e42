//! Errors that another attempt cannot fix.

use std::{cell::Cell, error::Error, fmt};

use super::{error_chain, outcome::Outcome};

/// An error that another attempt cannot fix. A handler that returns it skips the remaining attempts, and the
/// [last step](crate::RetryPolicy::then) of the retry policy applies at once.
///
/// It stays permanent inside an `anyhow` or `eyre` error with any context, in the `source()` chain of a boxed error, and
/// inside any other error whose message includes it (`#[error(transparent)]` or `{0}` with `thiserror`). Converting it
/// to a string makes it an ordinary error.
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

thread_local! {
    /// Set whenever this thread displays a `PermanentError`.
    static DISPLAYED: Cell<bool> = const { Cell::new(false) };
}

impl PermanentError {
    /// Marks an error or a message as permanent. Its text and its sources stay the same.
    pub fn new(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self(error.into())
    }
}

impl fmt::Display for PermanentError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        DISPLAYED.set(true);
        // A handler's own error type offers no `source()`, but a transparent one passes the alternate flag on.
        if f.alternate() { f.write_str(&error_chain::describe(&self.0)) } else { self.0.fmt(f) }
    }
}

impl Error for PermanentError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.0.source()
    }
}

impl From<PermanentError> for Outcome {
    fn from(error: PermanentError) -> Self {
        Self::Permanent(error_chain::describe(&error))
    }
}

/// Returns the outcome and the reason for a handler's error, which `describe` formats with its causes.
///
/// A handler's error only has to implement `Display`, so a wrapper such as `anyhow::Error` cannot be searched by
/// downcasting. Formatting does reach every cause, and a `PermanentError` records that it was reached.
pub(super) fn classify(describe: impl FnOnce() -> String) -> (Outcome, Option<String>) {
    DISPLAYED.set(false);
    let reason = describe();
    let outcome = if DISPLAYED.get() { Outcome::Permanent(reason.clone()) } else { Outcome::Retry };
    (outcome, Some(reason))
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
    }

    fn error() -> PermanentError {
        PermanentError::new(anyhow::anyhow!("no digits").context("bad id"))
    }

    fn outcome(error: impl fmt::Display + 'static) -> Outcome {
        Err::<(), _>(error).into_outcome_with_causes().0
    }

    #[test]
    fn wrapped_errors_stay_permanent_and_keep_their_causes() {
        let plain = Outcome::Permanent("bad id: no digits".to_owned());
        assert_eq!(outcome(error()), plain);
        assert_eq!(Outcome::from(error()), plain);
        assert_eq!(outcome(Boxed::from(error())), plain);
        assert_eq!(outcome(io::Error::other(error())), plain);
        assert_eq!(outcome(Own::Transparent(error())), plain);

        let wrapped = Outcome::Permanent("billing: bad id: no digits".to_owned());
        let with_context = || anyhow::Error::from(error()).context("billing");
        assert_eq!(outcome(with_context()), wrapped);
        assert_eq!(outcome(Boxed::from(with_context())), wrapped);
        assert_eq!(outcome(Boxed::from(Own::Source(error()))), wrapped);
        assert_eq!(Err::<Vec<Outcome>, _>(with_context()).into_outcomes_with_causes().of(0).0, wrapped);
    }

    #[test]
    fn a_permanent_error_that_was_only_logged_does_not_affect_the_next_error() {
        assert_eq!(outcome(error().to_string()), Outcome::Retry);
    }
}
