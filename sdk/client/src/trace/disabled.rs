//! No-op spans, for builds without the `opentelemetry` feature.
#![allow(clippy::unused_self, reason = "the signatures match those of the real spans")]

use super::{ConsumedRecord, SendFailure};
use crate::message::{Message, Receipt};

pub(crate) const COST: usize = 0;

/// The span of every send.
pub(crate) const UNTRACED: Option<SendSpan> = Some(SendSpan);

pub(crate) struct SendSpan;

pub(crate) struct ProcessSpan;

impl SendSpan {
    pub(crate) fn begin(_: &str, _: &mut Message) -> Self {
        Self
    }

    pub(crate) fn end<E>(&mut self, _: &Result<Receipt, E>, _: impl FnOnce(&E) -> SendFailure<'_>) {}
}

impl ProcessSpan {
    pub(crate) fn begin<T>(_: &[T], _: impl Fn(&T) -> ConsumedRecord<'_>) -> Self {
        Self
    }

    pub(crate) fn call<T>(&self, handler: impl FnOnce() -> T) -> T {
        handler()
    }

    pub(crate) fn end(self, _: impl FnOnce() -> Option<(&'static str, String)>) {}
}
