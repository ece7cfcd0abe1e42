//! The W3C Trace Context header format: <https://www.w3.org/TR/trace-context/>.

use std::str::FromStr;

use opentelemetry::trace::{SpanContext, SpanId, TraceFlags, TraceId, TraceState};

/// Formats the `traceparent` header for the children of `span`.
pub(super) fn parent(span: &SpanContext) -> String {
    let sampled = span.trace_flags() & TraceFlags::SAMPLED;
    format!("00-{}-{}-{:02x}", span.trace_id(), span.span_id(), sampled.to_u8())
}

/// Parses the headers, which are untrusted input. Returns `None` if `parent` is malformed.
pub(super) fn span(parent: &[u8], state: Option<&[u8]>) -> Option<SpanContext> {
    let parent = str::from_utf8(parent).ok()?;
    let mut parts = parent.split('-');
    let mut part = |length| parts.next().filter(|part| part.len() == length && part.bytes().all(is_hex));
    let (version, trace, span, flags) = (part(2)?, part(32)?, part(16)?, part(2)?);
    // Version ff is invalid. Later versions may add fields, but version 00 has exactly four.
    if version == "ff" || (version == "00" && parts.next().is_some()) {
        return None;
    }
    let flags = TraceFlags::new(u8::from_str_radix(flags, 16).ok()?) & TraceFlags::SAMPLED;
    let state = state.and_then(|state| TraceState::from_str(str::from_utf8(state).ok()?).ok());
    let (trace, span) = (TraceId::from_hex(trace).ok()?, SpanId::from_hex(span).ok()?);
    let span = SpanContext::new(trace, span, flags, true, state.unwrap_or_default());
    span.is_valid().then_some(span)
}

fn is_hex(byte: u8) -> bool {
    matches!(byte, b'0'..=b'9' | b'a'..=b'f')
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[test]
    fn headers_round_trip() {
        let read = span(PARENT.as_bytes(), Some(b"vendor=1")).unwrap();
        assert_eq!(parent(&read), PARENT);
        assert_eq!(
            (read.is_remote(), read.is_sampled(), read.trace_state().header()),
            (true, true, "vendor=1".into())
        );
    }

    #[test]
    fn malformed_headers_are_ignored() {
        let longer = format!("{PARENT}-00");
        let later = longer.replacen("00", "01", 1);
        for (text, is_read) in [
            (PARENT, true),
            (&later, true),
            (&longer, false),
            ("", false),
            ("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331", false),
            ("ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", false),
            ("00-0AF7651916CD43DD8448EB211C80319C-b7ad6b7169203331-01", false),
            ("00-00000000000000000000000000000000-b7ad6b7169203331-01", false),
            ("00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01", false),
            ("00-0af7651916cd43dd8448eb211c80319c-b7ad6b716920333-101", false),
        ] {
            assert_eq!(span(text.as_bytes(), None).is_some(), is_read, "{text}");
        }
        assert!(span(&[0xff; 55], None).is_none());
    }
}
