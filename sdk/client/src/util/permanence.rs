//! Finds the SDK's permanent errors in the chain of another error.
//!
//! A downcast cannot do that. `#[error(transparent)]`, `io::Error` and a boxed `anyhow::Error` never return the
//! error that they wrap, and `Error::provide` is unstable. They all forward `source()` to it, though, so a
//! permanent error reports itself from there.

use std::{cell::Cell, error::Error, iter::successors};

/// Bounds a chain that contains a cycle.
const MAX_DEPTH: usize = 1_000;

thread_local! {
    static WAS_REACHED: Cell<bool> = const { Cell::new(false) };
}

/// A permanent error calls this in its `source()`.
pub(crate) fn report() {
    WAS_REACHED.set(true);
}

/// Returns whether `error`, or any error that it wraps or has as a source, is permanent.
pub(crate) fn is_in_chain(error: &dyn Error) -> bool {
    WAS_REACHED.set(false);
    successors(error.source(), |&cause| cause.source()).take(MAX_DEPTH).for_each(drop);
    WAS_REACHED.get()
}
