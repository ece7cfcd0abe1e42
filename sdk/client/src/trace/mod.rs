//! Trace propagation from producers to handlers, through the W3C `traceparent` record header.
//!
//! With the `opentelemetry` feature, sends and handler calls are spans of the globally installed tracer provider.
//! Without it, those span types are empty and compile to nothing. A call also has a `tracing` span.

mod call;
#[cfg(not(feature = "opentelemetry"))]
mod disabled;
#[cfg(feature = "opentelemetry")]
mod enabled;
mod system;
#[cfg(feature = "opentelemetry")]
mod w3c;

#[cfg(not(feature = "opentelemetry"))]
pub(crate) use disabled::{COST, ProcessSpan, SendSpan, UNTRACED};
#[cfg(feature = "opentelemetry")]
pub(crate) use enabled::{COST, ProcessSpan, SendSpan, UNTRACED};

pub use self::system::messaging_system;
pub(crate) use self::{call::CallSpan, system::note_broker_kind};
use crate::message::{Header, Message, headers::Headers};

const PARENT: &str = "traceparent";
const STATE: &str = "tracestate";

/// Makes an output a child of the current span. Without one, the output stays in the trace of its `input`.
pub(crate) fn continue_in(output: &mut Message, input: Headers<'_>) {
    #[cfg(feature = "opentelemetry")]
    enabled::name_current_span(output);
    if output.headers.iter().all(|header| header.name != PARENT) {
        output
            .headers
            .extend([PARENT, STATE].into_iter().filter_map(|name| input.last(name)).map(Header::from));
    }
}

/// The parts of a consumed record that a span needs.
#[cfg_attr(not(feature = "opentelemetry"), expect(dead_code, reason = "only spans read the fields"))]
pub(crate) struct ConsumedRecord<'a> {
    pub(crate) cluster: &'a str,
    pub(crate) topic: &'a str,
    pub(crate) group: &'a str,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) headers: Headers<'a>,
}

/// The parts of a failed send that a span needs.
#[cfg_attr(not(feature = "opentelemetry"), expect(dead_code, reason = "only spans read the fields"))]
#[derive(Default)]
pub(crate) struct SendFailure<'a> {
    pub(crate) cluster: Option<&'a str>,
    /// The broker may have written the record despite the error.
    pub(crate) is_unknown: bool,
}
