//! Formats a handler's error with its causes.

use std::{any::Any, error::Error, fmt::Display, io, iter::successors, sync::Arc};

/// Bounds a `source()` chain that contains a cycle.
const MAX_CAUSES: usize = 32;

/// Returns `error: cause: root cause`.
pub(crate) fn describe<E: Display + 'static>(error: &E) -> String {
    // anyhow and eyre print their chain in the alternate format.
    let mut text = format!("{error:#}");
    let causes = successors(as_error(error).and_then(Error::source), |&cause| cause.source());
    for cause in causes.take(MAX_CAUSES).map(ToString::to_string) {
        // Many errors already quote their source.
        if !text.contains(&cause) {
            text.push_str(": ");
            text.push_str(&cause);
        }
    }
    text
}

/// The errors of some callbacks only have to implement `Display`, so `source()` is reachable just for the types named here.
fn as_error(error: &dyn Any) -> Option<&(dyn Error + 'static)> {
    if let Some(boxed) = error.downcast_ref::<Box<dyn Error + Send + Sync>>() {
        Some(&**boxed)
    } else if let Some(boxed) = error.downcast_ref::<Box<dyn Error + Send>>() {
        Some(&**boxed)
    } else if let Some(boxed) = error.downcast_ref::<Box<dyn Error>>() {
        Some(&**boxed)
    } else if let Some(shared) = error.downcast_ref::<Arc<dyn Error + Send + Sync>>() {
        Some(&**shared)
    } else {
        Some(error.downcast_ref::<io::Error>()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::{IntoOutcomes, Outcome};

    const CHAIN: &str = "billing: decoding order: unexpected end";

    fn error() -> anyhow::Error {
        anyhow::anyhow!("unexpected end").context("decoding order").context("billing")
    }

    #[test]
    fn every_supported_error_type_gives_the_whole_chain() {
        let boxed = || Box::<dyn Error + Send + Sync>::from(error());
        assert_eq!(describe(&error()), CHAIN);
        assert_eq!(describe(&boxed()), CHAIN);
        assert_eq!(describe::<Box<dyn Error + Send>>(&error().into()), CHAIN);
        assert_eq!(describe::<Box<dyn Error>>(&error().into()), CHAIN);
        assert_eq!(describe::<Arc<dyn Error + Send + Sync>>(&boxed().into()), CHAIN);
        assert_eq!(describe(&io::Error::other(boxed())), CHAIN);
        assert_eq!(Outcome::dead_letter(error()), Outcome::DeadLetter(CHAIN.to_owned()));
    }

    #[test]
    fn nested_and_batch_results_keep_the_chain() {
        let boxed = || Box::<dyn Error + Send + Sync>::from(error());
        let nested = Ok::<_, String>(Err::<(), _>(boxed())).into_outcomes();
        let batch = Err::<Vec<Outcome>, _>(boxed()).into_outcomes();
        assert_eq!(nested.of(0), (Outcome::Retry, Some(CHAIN.to_owned())));
        assert_eq!(batch, nested);
    }

    #[test]
    fn a_quoted_cause_is_not_repeated() {
        let quoting = anyhow::anyhow!("disk full").context("cannot save: disk full");
        assert_eq!(describe::<Box<dyn Error>>(&quoting.into()), "cannot save: disk full");
    }
}
