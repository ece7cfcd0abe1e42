//! The spans of a handler call.

use std::{future::poll_fn, pin::Pin};

use tracing::{Level, Span};

use super::{ConsumedRecord, ProcessSpan};

/// The manual names this target, so that a filter can turn the span off.
const TARGET: &str = "zms_sdk::handler";

/// The `tracing` span that gives a handler's log events their context, and the OpenTelemetry span.
pub(crate) struct CallSpan {
    /// Boxed, so that a call moves only a null pointer while the level is off.
    log: Option<Box<Span>>,
    trace: ProcessSpan,
}

impl CallSpan {
    /// The fields of a batch's span are those of its first message.
    #[inline]
    pub(crate) fn begin<T>(messages: &[T], describe: impl Fn(&T) -> ConsumedRecord<'_>) -> Self {
        let is_enabled = tracing::span_enabled!(target: TARGET, Level::INFO);
        let log = messages.first().filter(|_| is_enabled).map(|first| Box::new(log_span(&describe(first))));
        Self { log, trace: ProcessSpan::begin(messages, describe) }
    }

    /// Calls a blocking handler within the spans.
    #[inline]
    pub(crate) fn call<T>(&self, handler: impl FnOnce() -> T) -> T {
        let _entered = self.log.as_deref().map(Span::enter);
        self.trace.call(handler)
    }

    /// Runs an async handler within the spans.
    #[inline]
    pub(crate) fn wait<F: Future>(&self, mut handler: Pin<&mut F>) -> impl Future<Output = F::Output> {
        poll_fn(move |context| self.call(|| handler.as_mut().poll(context)))
    }

    /// Ends the spans. For a failed call, `failure` returns its `error.type` and description.
    #[inline]
    pub(crate) fn end(self, failure: impl FnOnce() -> Option<(&'static str, String)>) {
        self.trace.end(failure);
    }
}

#[cold]
fn log_span(&ConsumedRecord { group, topic, partition, offset, .. }: &ConsumedRecord<'_>) -> Span {
    tracing::info_span!(target: TARGET, parent: None, "handle", %group, %topic, partition, offset)
}
