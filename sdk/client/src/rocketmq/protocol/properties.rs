//! Maps a message's key, headers and timestamp to `RocketMQ`'s properties, an unordered map of non-empty text.
//!
//! Whatever fits that map is stored plainly, where other clients see it. The rest goes into one property, the envelope.

use std::borrow::Cow;

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};

/// The length field of the properties is a signed 16-bit number, and brokers add properties of their own.
pub(crate) const MAX_LENGTH: usize = 32_000;
/// Stands in for an empty or null payload, which brokers reject.
pub(crate) const PLACEHOLDER: &[u8] = &[0];

pub(crate) const DELAY: &str = "DELAY";
pub(crate) const DELIVERY_TIME: &str = "TIMER_DELIVER_MS";
pub(crate) const MESSAGE_ID: &str = "UNIQ_KEY";
const KEYS: &str = "KEYS";
const ENVELOPE: &str = "ZMS_ENVELOPE";
/// Names the original topic of a message in a group's retry topic. Handlers see it as a header.
const RETRY_TOPIC: &str = "RETRY_TOPIC";

/// `RocketMQ` names its own properties like this, so a header with one of these prefixes goes into the
/// envelope.
const RESERVED_PREFIXES: [&str; 5] = ["__", "DLQ_ORIGIN_", "INNER_", "POP_CK", "TIMER_"];

const ASSIGN: char = '\u{1}';
const SEPARATOR: char = '\u{2}';

pub(crate) type Header<'a> = (Cow<'a, str>, Option<Cow<'a, [u8]>>);

/// A payload that the body does not represent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum NoPayload {
    Null,
    Empty,
}

/// The parts of a message other than its body.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Attributes<'a> {
    pub(crate) key: Option<Cow<'a, [u8]>>,
    pub(crate) headers: Vec<Header<'a>>,
    /// A batch has one timestamp, so a message's own needs the envelope.
    pub(crate) timestamp_ms: Option<i64>,
    pub(crate) no_payload: Option<NoPayload>,
}

/// A stored format: later versions may only add fields.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Envelope {
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<NoPayload>,
    /// In base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp: Option<i64>,
    /// Empty if all headers are plain and sorted by name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    headers: Vec<ListedHeader>,
}

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum ListedHeader {
    /// The name of a property.
    Plain(String),
    /// A name, and a value in base64.
    Inline(String, Option<String>),
}

impl<'a> Attributes<'a> {
    /// Returns the topic from which a Java consumer has sent the message to its retry topic.
    pub(crate) fn retry_topic(&self) -> Option<&[u8]> {
        self.headers.iter().find(|(name, _)| name == RETRY_TOPIC)?.1.as_deref()
    }

    /// Appends the properties to `into`.
    pub(crate) fn encode(&self, into: &mut String) {
        let mut envelope =
            Envelope { payload: self.no_payload, timestamp: self.timestamp_ms, ..Envelope::default() };
        match self.key.as_deref().map(|key| (key, plain(key))) {
            Some((_, Some(key))) => append(into, KEYS, key),
            Some((key, None)) => envelope.key = Some(STANDARD.encode(key)),
            None => {}
        }
        let mut needs_list = !self.headers.is_sorted_by(|one, next| one.0 < next.0);
        for (index, (name, _)) in self.headers.iter().enumerate() {
            match self.plain_value(index) {
                Some(value) => append(into, name, value),
                None => needs_list = true,
            }
        }
        for (index, (name, value)) in self.headers.iter().enumerate().filter(|_| needs_list) {
            envelope.headers.push(match self.plain_value(index) {
                Some(_) => ListedHeader::Plain(name.to_string()),
                None => ListedHeader::Inline(name.to_string(), value.as_ref().map(|it| STANDARD.encode(it))),
            });
        }
        if envelope != Envelope::default() {
            append(into, ENVELOPE, &serde_json::to_string(&envelope).expect("strings and numbers serialize"));
        }
    }

    /// Of several headers with one name, only the last can be a property.
    fn plain_value(&self, index: usize) -> Option<&str> {
        let (name, value) = &self.headers[index];
        let is_free = !matches!(&**name, KEYS | ENVELOPE | RETRY_TOPIC)
            && !is_internal(name.as_bytes())
            && !RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        let is_last = || self.headers[index + 1..].iter().all(|(later, _)| later != name);
        plain(name.as_bytes()).filter(|_| is_free && is_last()).and(plain(value.as_deref()?))
    }

    /// Reads any client's properties. An envelope that cannot be read becomes a header.
    pub(crate) fn decode(properties: &'a [u8]) -> Self {
        let (mut attributes, mut envelope) = (Self::default(), None);
        for property in properties.split(|byte| *byte == SEPARATOR as u8) {
            let Some(at) = property.iter().position(|byte| *byte == ASSIGN as u8) else { continue };
            let (name, value) = (&property[..at], &property[at + 1..]);
            if name == KEYS.as_bytes() {
                attributes.key = Some(value.into());
            } else if let Some(found) =
                (name == ENVELOPE.as_bytes()).then(|| Envelope::parse(value)).flatten()
            {
                envelope = Some(found);
            } else if !is_internal(name) {
                attributes.headers.push((String::from_utf8_lossy(name), Some(value.into())));
            }
        }
        attributes.headers.sort_by(|one, other| one.0.cmp(&other.0));
        if let Some(envelope) = envelope {
            attributes.apply(envelope);
        }
        attributes
    }

    fn apply(&mut self, envelope: Envelope) {
        let bytes = |text: String| STANDARD.decode(text).ok().map(Cow::Owned);
        self.key = envelope.key.and_then(bytes).or(self.key.take());
        (self.timestamp_ms, self.no_payload) = (envelope.timestamp, envelope.payload);
        let mut unlisted = std::mem::take(&mut self.headers);
        for header in envelope.headers {
            self.headers.extend(match header {
                ListedHeader::Inline(name, value) => Some((name.into(), value.and_then(bytes))),
                ListedHeader::Plain(name) => {
                    unlisted.iter().position(|it| it.0 == name).map(|at| unlisted.remove(at))
                }
            });
        }
        self.headers.extend(unlisted);
    }
}

impl Envelope {
    fn parse(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }
}

/// Returns a property as it is stored, even one that [`Attributes`] hides.
pub(crate) fn find<'a>(properties: &'a [u8], name: &str) -> Option<&'a str> {
    let value = |property: &'a [u8]| property.strip_prefix(name.as_bytes())?.strip_prefix(&[ASSIGN as u8]);
    str::from_utf8(properties.split(|byte| *byte == SEPARATOR as u8).find_map(value)?).ok()
}

pub(crate) fn append(into: &mut String, name: &str, value: &str) {
    into.push_str(name);
    into.push(ASSIGN);
    into.push_str(value);
    into.push(SEPARATOR);
}

/// Returns `bytes` as text if a property can hold them.
fn plain(bytes: &[u8]) -> Option<&str> {
    let has_separator = bytes.iter().any(|byte| *byte == ASSIGN as u8 || *byte == SEPARATOR as u8);
    str::from_utf8(bytes).ok().filter(|text| !text.is_empty() && !has_separator)
}

/// Returns whether brokers or the Java client set or interpret this property.
fn is_internal(name: &[u8]) -> bool {
    matches!(
        name,
        b"1ST_POP_TIME"
            | b"ARRIVE_TIME"
            | b"CHECK_IMMUNITY_TIME_IN_SECONDS"
            | b"CLUSTER"
            | b"CONSUME_START_TIME"
            | b"CORRECTION_FLAG"
            | b"DELAY"
            | b"DLQ_ORIGIN_MESSAGE_ID"
            | b"DLQ_ORIGIN_TOPIC"
            | b"DUP_INFO"
            | b"EXTEND_UNIQ_INFO"
            | b"INNER_BASE"
            | b"INNER_MULTI_DISPATCH"
            | b"INNER_MULTI_QUEUE_OFFSET"
            | b"INNER_NUM"
            | b"INSTANCE_ID"
            | b"MAX_OFFSET"
            | b"MAX_RECONSUME_TIMES"
            | b"MIN_OFFSET"
            | b"MQ2_FLAG"
            | b"MSG_REGION"
            | b"ORIGIN_MESSAGE_ID"
            | b"PGROUP"
            | b"POP_CK"
            | b"POP_CK_OFFSET"
            | b"PUSH_REPLY_TIME"
            | b"REAL_QID"
            | b"REAL_TOPIC"
            | b"RECONSUME_TIME"
            | b"TIMER_DELAY_LEVEL"
            | b"TIMER_DELAY_MS"
            | b"TIMER_DELAY_SEC"
            | b"TIMER_DELIVER_MS"
            | b"TIMER_DEL_UNIQKEY"
            | b"TIMER_DEQUEUE_MS"
            | b"TIMER_ENQUEUE_MS"
            | b"TIMER_OUT_MS"
            | b"TIMER_ROLL_TIMES"
            | b"TRACE_ON"
            | b"TRANSACTION_CHECK_TIMES"
            | b"TRANSFER_FLAG"
            | b"TRAN_MSG"
            | b"TRAN_PREPARED_QUEUE_OFFSET"
            | b"UNIQ_KEY"
            | b"WAIT"
            | b"_SYS_MSG_PRIORITY_"
            | b"__BORNHOST"
            | b"__CRC32#"
            | b"__SHARDINGKEY"
            | b"__transactionId__"
    ) || name.starts_with(b"__RMQ.TRANSIENT.")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(attributes: &Attributes<'_>) -> String {
        let mut text = String::new();
        attributes.encode(&mut text);
        assert_eq!(&Attributes::decode(text.as_bytes()), attributes);
        text.replace(ASSIGN, "=").replace(SEPARATOR, ";")
    }

    fn header<'a>(name: &'a str, value: &'a [u8]) -> Header<'a> {
        (name.into(), Some(value.into()))
    }

    #[test]
    fn text_needs_no_envelope() {
        let headers = vec![header("TAGS", b"paid"), header("trace", b"7f")];
        let attributes = Attributes { key: Some(b"order-42".into()), headers, ..Attributes::default() };
        assert_eq!(encoded(&attributes), "KEYS=order-42;TAGS=paid;trace=7f;");
    }

    #[test]
    fn the_envelope_keeps_its_format() {
        let headers = vec![header("b", b"1"), header("b", b"2"), header("DELAY", b"3"), ("a".into(), None)];
        let (timestamp_ms, no_payload) = (Some(5), Some(NoPayload::Null));
        let attributes = Attributes { key: Some(b"\xff".into()), headers, timestamp_ms, no_payload };
        let envelope = r#"{"payload":"null","key":"/w==","timestamp":5,"headers":[["b","MQ=="],"b",["DELAY","Mw=="],["a",null]]}"#;
        assert_eq!(encoded(&attributes), format!("b=2;ZMS_ENVELOPE={envelope};"));
    }

    #[test]
    fn separators_cannot_add_properties() {
        let headers = vec![header("a", b"x\x02DELAY\x0118"), header("b\u{1}", b"x"), header("", b"")];
        let text = encoded(&Attributes { key: Some(b"\x02".into()), headers, ..Attributes::default() });
        assert_eq!(text.matches(';').count(), 1, "{text}");
    }

    #[test]
    fn a_header_that_an_earlier_release_would_hide_as_a_property_stays_in_the_envelope() {
        let attributes = Attributes { headers: vec![header("__TypeId__", b"1")], ..Attributes::default() };
        assert_eq!(encoded(&attributes), r#"ZMS_ENVELOPE={"headers":[["__TypeId__","MQ=="]]};"#);
    }

    #[test]
    fn internal_properties_are_hidden() {
        let decoded = Attributes::decode(b"z\x011\x02UNIQ_KEY\x01A\x02RETRY_TOPIC\x01t\x02ZMS_ENVELOPE\x01?");
        assert_eq!(decoded.headers, [header("RETRY_TOPIC", b"t"), header(ENVELOPE, b"?"), header("z", b"1")]);
    }
}
