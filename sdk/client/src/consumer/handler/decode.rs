//! The message types of handlers.

use std::ops::{Deref, DerefMut};

use serde::de::DeserializeOwned;

use super::{delivery::Delivery, permanent::PermanentError};

/// A type of message that a handler of [`Handlers`](crate::consumer::Handlers) can take.
///
/// [`Json`] decodes JSON, `Option` accepts tombstones too, and `()` decodes nothing. Implement it for any
/// other format, such as Protobuf:
///
/// ```
/// use zms_sdk::{Delivery, consumer::{Decode, PermanentError}};
///
/// struct Text(String);
///
/// impl Decode for Text {
///     fn decode(delivery: &Delivery) -> Result<Self, PermanentError> {
///         let text = str::from_utf8(delivery.payload().unwrap_or_default()).map_err(PermanentError::new)?;
///         Ok(Self(text.to_owned()))
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "a handler cannot take `{Self}` as its message",
    note = "take `Json<{Self}>` for JSON, take `()` to decode nothing, or implement `Decode`"
)]
pub trait Decode: Sized {
    /// Decodes a message. It must not block.
    ///
    /// # Errors
    /// Fails if the message is not of this type. The handler is then not called, and the
    /// [last step](crate::RetryPolicy::then) of the retry policy applies at once.
    fn decode(delivery: &Delivery) -> Result<Self, PermanentError>;
}

/// A payload that [`Delivery::json`] has decoded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Json<T>(pub T);

impl<T: DeserializeOwned> Decode for Json<T> {
    fn decode(delivery: &Delivery) -> Result<Self, PermanentError> {
        delivery.json().map(Self)
    }
}

impl<T> Deref for Json<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for Json<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

/// A tombstone is `None`.
impl<T: Decode> Decode for Option<T> {
    fn decode(delivery: &Delivery) -> Result<Self, PermanentError> {
        delivery.payload().map(|_| T::decode(delivery)).transpose()
    }
}

impl Decode for () {
    fn decode(_: &Delivery) -> Result<Self, PermanentError> {
        Ok(())
    }
}
