//! Enforces `message.max.bytes`, with extra room for dead letters.
//!
//! librdkafka has one limit for all records of a client. It gets a higher one, and the configured limit is checked here.

use crate::message::{Header, Message};

/// librdkafka's default of `message.max.bytes` and `batch.size`.
const CLIENT_DEFAULT: usize = 1_000_000;
/// The highest `message.max.bytes` that librdkafka accepts.
const CLIENT_MAX: usize = 1_000_000_000;
/// Kafka's default of `max.message.bytes`. Other producers can write messages up to this size.
const BROKER_DEFAULT: usize = 1_048_588;
/// How far librdkafka's limit lies above the configured one.
const HEADROOM: usize = 128 << 10;
/// The bytes that librdkafka counts for a record's framing.
const RECORD_OVERHEAD: usize = 36;
const DEAD_LETTER_PREFIX: &str = "__zms.dlq.";
/// The SDK may add these to a dead letter too.
const TRACE_HEADERS: [&str; 2] = ["traceparent", "tracestate"];

#[derive(Debug, Clone, Copy)]
pub(super) struct SizeLimit {
    pub(super) message: usize,
    pub(super) batch: usize,
}

impl SizeLimit {
    pub(super) fn read(property: impl Fn(&str) -> Option<usize>) -> Self {
        let message = property("message.max.bytes").unwrap_or(CLIENT_DEFAULT);
        Self { message, batch: property("batch.size").unwrap_or(CLIENT_DEFAULT).min(message) }
    }

    /// The properties for librdkafka. Batches stay within the configured limit.
    pub(super) fn properties(self) -> [(&'static str, usize); 2] {
        [("message.max.bytes", (self.message + HEADROOM).min(CLIENT_MAX)), ("batch.size", self.batch)]
    }

    pub(super) fn allows(self, message: &Message) -> bool {
        let size = RECORD_OVERHEAD + message.size() + message.headers.iter().map(framing).sum::<usize>();
        if size <= self.message {
            return true;
        }
        let is_dead_letter = |header: &Header| header.name.starts_with(DEAD_LETTER_PREFIX);
        let added: usize = message
            .headers
            .iter()
            .filter(|header| is_dead_letter(header) || TRACE_HEADERS.contains(&header.name.as_str()))
            .map(|header| framing(header) + header.name.len() + value_len(header))
            .sum();
        let limit = if self.message == CLIENT_DEFAULT { BROKER_DEFAULT } else { self.message };
        message.headers.iter().any(is_dead_letter) && size - added <= limit
    }
}

/// The bytes of a header's two lengths, which are zigzag varints.
fn framing(header: &Header) -> usize {
    let varint = |length: usize| (length * 2 + 1).ilog2() as usize / 7 + 1;
    varint(header.name.len()) + varint(value_len(header))
}

fn value_len(header: &Header) -> usize {
    header.value.as_deref().map_or(0, <[u8]>::len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configured_limit_exempts_only_the_headers_of_a_dead_letter() {
        let limit = SizeLimit::read(|name| (name == "message.max.bytes").then_some(2_000));
        assert_eq!(limit.properties()[1], ("batch.size", 2_000));
        for (payload, header, is_allowed) in [
            (1_964, "__zms.dlq.error", true),
            (1_965, "__zms.dlq.error", false),
            (1_964, "traceparent", false),
            (1_860, "h", true),
            (1_861, "h", false),
        ] {
            let message = Message::new(vec![7; payload]).header(header, vec![7; 100]);
            assert_eq!(limit.allows(&message), is_allowed, "{payload} bytes and {header}");
        }
    }
}
