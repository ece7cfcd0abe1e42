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
    /// before the last step of the retry policy. It quotes no value from the payload.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, PermanentError> {
        let (what, json) = match self.payload() {
            None => ("a tombstone", &b"null"[..]),
            Some([]) => ("an empty payload", &b"null"[..]),
            Some(payload) => ("the payload", payload),
        };
        serde_json::from_slice(json).map_err(|error| {
            PermanentError::new(format!(
                "cannot decode {what} as {}: {}",
                type_name::<T>(),
                without_values(&error)
            ))
        })
    }
}

/// Returns the part of an error that describes the type, and not the payload.
fn without_values(error: &serde_json::Error) -> String {
    const NAMING_A_FIELD: [&str; 2] = ["missing field `", "duplicate field `"];
    // These have the form "<kind> <value>, expected <what the type takes>".
    const QUOTING_A_VALUE: [&str; 5] =
        ["invalid type: ", "invalid value: ", "invalid length ", "unknown variant `", "unknown field `"];
    let text = error.to_string();
    let starts_with = |forms: &[&str]| forms.iter().any(|form| text.starts_with(form));
    if !error.is_data() || starts_with(&NAMING_A_FIELD) {
        return text;
    }
    match text.rsplit_once(", expected ") {
        Some((found, expected)) if starts_with(&QUOTING_A_VALUE) => {
            format!("{}, expected {expected}", found.split(['`', '"']).next().unwrap_or_default().trim_end())
        }
        _ => format!("the type has rejected a value at line {} column {}", error.line(), error.column()),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    #[expect(dead_code, reason = "only the errors matter")]
    struct Order {
        id: u8,
        state: Option<Result<u8, u8>>,
        count: Option<Count>,
    }

    #[derive(Debug, Deserialize)]
    #[serde(try_from = "String")]
    struct Count;

    impl TryFrom<String> for Count {
        type Error = String;

        fn try_from(text: String) -> Result<Self, String> {
            Err(format!("it is {text}, expected {text}"))
        }
    }

    #[test]
    fn an_error_says_what_the_type_expects_and_quotes_no_value() {
        for (json, start) in [
            (r#"{"id":4111}"#, "invalid value: integer, expected u8 at line 1 column 10"),
            (r#"{"id":"4111, expected 4111"}"#, "invalid type: string, expected u8"),
            (r#"{"4111":1}"#, "unknown field, expected one of `id`"),
            (r#"{"state":{"4111":1}}"#, "unknown variant, expected `Ok` or `Err`"),
            (r#"{"count":"4111"}"#, "the type has rejected a value at line 1"),
            ("{}", "missing field `id`"),
            ("{4111}", "key must be a string"),
        ] {
            let text = without_values(&serde_json::from_str::<Order>(json).unwrap_err());
            assert!(text.starts_with(start) && !text.contains("4111"), "{json}: {text}");
        }
    }
}
