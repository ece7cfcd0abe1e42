//! No traces.
#![allow(clippy::unused_self, reason = "as with traces")]

use crate::{
    consumer::Delivery,
    message::{Message, Receipt},
    producer::SendError,
};

/// What the header takes of the send buffer.
pub(crate) const COST: usize = 0;

/// A message on its way.
pub(crate) struct Sending;

/// A call of a handler.
pub(crate) struct Handling;

impl Sending {
    pub(crate) fn begin(_: &str, _: &mut Message) -> Self {
        Self
    }

    pub(crate) fn end(&mut self, _: &Result<Receipt, SendError>) {}
}

impl Handling {
    pub(crate) fn begin(_: &[Delivery]) -> Self {
        Self
    }

    pub(crate) fn call<T>(&self, handler: impl FnOnce() -> T) -> T {
        handler()
    }

    pub(crate) fn wait<F: Future>(&self, handler: F) -> F {
        handler
    }

    pub(crate) fn end(self, _: impl FnOnce() -> Option<(&'static str, String)>) {}
}
