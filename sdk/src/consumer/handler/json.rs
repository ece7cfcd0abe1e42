//! JSON payloads.

use std::any::type_name;

use serde::Deserialize;

use super::{
    delivery::Delivery,
    outcome::{HandlerFuture, IntoOutcome},
    permanent::PermanentError,
};

impl Delivery {
    /// Decodes the payload as JSON. A tombstone and an empty payload are read as `null`, which an `Option` accepts.
    ///
    /// # Errors
    /// Fails if the payload is not a `T`. The error is permanent, so a handler that returns it with `?` is not retried
    /// before the last step of the retry policy. It can quote a value from the payload.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, PermanentError> {
        let (what, json) = match self.payload() {
            None => ("a tombstone", &b"null"[..]),
            Some([]) => ("an empty payload", &b"null"[..]),
            Some(payload) => ("the payload", payload),
        };
        serde_json::from_slice(json).map_err(|error| {
            PermanentError::new(format!("cannot decode {what} as {}: {error}", type_name::<T>()))
        })
    }
}

/// A handler for [`Subscriber::handle_json`](crate::Subscriber::handle_json). It is implemented for every async function
/// or closure that takes `(T, Delivery)` and returns an [`IntoOutcome`].
pub trait JsonHandler<T>: Fn(T, Delivery) -> Self::Future + Send + Sync + 'static {
    /// The future of one call.
    type Future: Future<Output: IntoOutcome + 'static> + Send + 'static;
}

impl<T, H, F> JsonHandler<T> for H
where
    H: Fn(T, Delivery) -> F + Send + Sync + 'static,
    F: HandlerFuture<Output: IntoOutcome + 'static> + Send + 'static,
{
    type Future = F;
}
