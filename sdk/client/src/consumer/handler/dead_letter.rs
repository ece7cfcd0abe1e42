//! Dead letters and the sink that publishes them.

use bytes::Bytes;
use zms_core::{metadata::name::TopicName, text::MAX_REASON_BYTES};

use super::{delivery::Delivery, stored_retry};
use crate::message::{Header, Message};

/// Publishes dead letters. By default a subscription uses its [`Zms`](crate::Zms) handle.
/// [`Subscriber::dead_letters`](crate::Subscriber::dead_letters) sets another sink, for example in tests.
pub trait DeadLetterSink: Send + Sync {
    /// Publishes `letter` without blocking, and calls `done` exactly once with the result, on any thread and possibly
    /// before returning. `Ok` must mean that the dead letter is durable, because the original's offset is then
    /// committed.
    fn bury(&self, letter: DeadLetter, done: DeadLetterCallback);
}

/// Receives the result of publishing a dead letter. Dropping it counts as a failure. The original message stays blocked
/// until the callback is called or dropped.
pub type DeadLetterCallback = Box<dyn FnOnce(Result<(), DeadLetterError>) + Send>;

/// A failed message on its way to a dead-letter topic.
#[derive(Debug)]
#[non_exhaustive]
pub struct DeadLetter {
    /// The dead-letter topic.
    pub topic: TopicName,
    /// The original key, payload and headers, plus headers that describe the failure.
    pub message: Message,
}

/// Error for a dead letter that was not acknowledged. The SDK publishes it again, which may create a duplicate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct DeadLetterError {
    reason: String,
}

impl DeadLetterError {
    /// Creates an error. `reason` appears in logs and inspections, so it should give the cause and the fix.
    pub fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into() }
    }
}

/// The prefix of the headers that the SDK adds to a dead letter.
const PREFIX: &str = "__zms.dlq.";

impl DeadLetter {
    /// Builds the dead letter for a delivery. Earlier dead-letter headers are replaced, so a replayed message that
    /// fails again does not grow. All other headers keep their order.
    ///
    /// The key selects the partition. The original timestamp is not kept, because retention could then delete the dead
    /// letter of an old message immediately.
    pub(crate) fn new(topic: TopicName, delivery: &Delivery, error: &str) -> Self {
        let (mut headers, times) = application_headers(delivery);
        headers.extend(failure_headers(delivery, error, times.saturating_add(1)));
        let (payload, key) = (delivery.payload_bytes(), delivery.key_bytes());
        Self { topic, message: Message { payload, key, headers, ..Message::default() } }
    }
}

/// Returns the application's headers, and how often the message was dead-lettered before.
fn application_headers(delivery: &Delivery) -> (Vec<Header>, u64) {
    let (mut kept, mut times) = (Vec::new(), 0);
    for header in delivery.stored_headers() {
        match header.name.strip_prefix(PREFIX) {
            Some("times") => times = header.value.map_or(0, parse_count),
            Some(_) => {}
            None if header.name.starts_with(stored_retry::PREFIX) => {}
            None => kept.push(header.into()),
        }
    }
    (kept, times)
}

fn failure_headers(delivery: &Delivery, error: &str, times: u64) -> impl Iterator<Item = Header> {
    let timestamp = delivery.timestamp_ms().map(|ms| ms.to_string());
    let values = [
        ("cluster", Some(delivery.cluster().to_string())),
        ("topic", Some(delivery.topic().to_string())),
        ("partition", Some(delivery.partition().to_string())),
        ("offset", Some(delivery.offset().to_string())),
        ("timestamp", timestamp),
        ("group", Some(delivery.group().to_string())),
        ("attempts", Some(delivery.attempt().to_string())),
        ("error", Some(error[..error.floor_char_boundary(MAX_REASON_BYTES)].to_owned())),
        ("times", Some(times.to_string())),
    ];
    values.into_iter().filter_map(|(name, value)| {
        Some(Header { name: format!("{PREFIX}{name}"), value: Some(Bytes::from(value?)) })
    })
}

fn parse_count(text: &[u8]) -> u64 {
    std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use zms_core::consumer::backpressure::Load;

    use super::*;
    use crate::{
        consumer::handler::delivery::{Origin, RecordBatch},
        engine::RecordsBuilder,
    };

    fn delivery(message: &Message) -> Delivery {
        let mut records = RecordsBuilder::with_capacity(3, Load::default());
        records.push(42, message.timestamp_ms, message.key.as_deref(), message.payload.as_deref());
        for header in &message.headers {
            records.header(&header.name, header.value.as_deref());
        }
        RecordBatch::new(Origin::example(), "log".into(), std::sync::Arc::default(), records.build())
            .delivery(0, 5)
    }

    fn letter(message: &Message, error: &str) -> Message {
        DeadLetter::new(TopicName::new("dlq.billing").unwrap(), &delivery(message), error).message
    }

    fn own(message: &Message, name: &str) -> Option<String> {
        let name = format!("{PREFIX}{name}");
        let mut found = message.headers.iter().filter(|header| header.name == name);
        let value = found.next()?.value.clone().map(|value| String::from_utf8(value.to_vec()).unwrap());
        assert!(found.next().is_none(), "{name} twice");
        value
    }

    #[test]
    fn a_dead_letter_has_the_original_message_and_its_coordinates() {
        let original = Message::new("paid").key("o-1").header("b", "1").null_header("a").header("b", "2");
        let dead_letter = letter(&original.clone().timestamp_ms(77), "no such customer");
        assert_eq!((&dead_letter.key, &dead_letter.payload), (&original.key, &original.payload));
        assert_eq!(dead_letter.headers[..3], original.headers[..]);
        assert_eq!((dead_letter.partition, dead_letter.timestamp_ms), (None, None));
        let values =
            ["cluster", "topic", "partition", "offset", "timestamp", "group", "attempts", "error", "times"]
                .map(|name| own(&dead_letter, name).unwrap());
        assert_eq!(values, ["a", "orders", "3", "42", "77", "billing", "5", "no such customer", "1"]);
    }

    #[test]
    fn absent_stays_absent_and_empty_stays_empty() {
        let absent = letter(&Message::default(), "no");
        assert_eq!((&absent.key, &absent.payload, own(&absent, "timestamp")), (&None, &None, None));
        let empty = letter(&Message::new("").key(""), "no");
        assert_eq!((empty.key, empty.payload), (Some(Bytes::new()), Some(Bytes::new())));
    }

    #[test]
    fn a_replayed_message_that_fails_again_does_not_grow() {
        let mut message = Message::new("paid").header("mine", "kept");
        for times in 1..=9 {
            message = letter(&message, &format!("error {times}"));
            assert_eq!(own(&message, "times"), Some(times.to_string()));
            assert_eq!(own(&message, "error"), Some(format!("error {times}")));
        }
        assert_eq!(message.headers[0].name, "mine");
        let forged = letter(&Message::new("paid").header("__zms.dlq.times", [0xff, 0x00].as_slice()), "no");
        assert_eq!(own(&forged, "times").as_deref(), Some("1"));
    }

    #[test]
    fn long_errors_are_cut_between_characters() {
        let cut = own(&letter(&Message::new("paid"), &"€".repeat(5000)), "error").unwrap();
        assert_eq!(cut, "€".repeat(MAX_REASON_BYTES / 3));
    }
}
