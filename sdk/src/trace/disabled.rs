//! No traces.
#![allow(clippy::unused_self, reason = "as with traces")]

use super::ConsumedRecord;
use crate::message::{Message, Receipt};

/// What the header takes of the send buffer.
pub(crate) const COST: usize = 0;

/// A message on its way.
pub(crate) struct SendSpan;

/// A call of a handler.
pub(crate) struct ProcessSpan;

impl SendSpan {
    pub(crate) fn begin(_: &str, _: &mut Message) -> Self {
        Self
    }

    pub(crate) fn end<E>(&mut self, _: &Result<Receipt, E>, _: impl FnOnce(&E) -> bool) {}
}

impl ProcessSpan {
    pub(crate) fn begin<T>(_: &[T], _: impl Fn(&T) -> ConsumedRecord<'_>) -> Self {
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
