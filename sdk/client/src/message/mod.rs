//! Outgoing messages, their headers and their receipts.

mod borrowed;
mod delay;
pub(crate) mod headers;

use std::time::SystemTime;

use bytes::Bytes;
use serde::Serialize;
use zms_core::metadata::name::{ClusterName, TopicName};

pub use self::borrowed::MessageRef;
pub(crate) use self::{borrowed::HeaderList, delay::Delay};

/// librdkafka sends any number of headers, but cannot read a record that has more than these.
pub(crate) const MAX_HEADERS: usize = 100_000;

/// A message to send.
///
/// The key, headers, timestamp and partition reach the broker unchanged. A null payload (a tombstone) is distinct from
/// an empty one. `Message::from` converts a [`Delivery`](crate::Delivery) for forwarding.
///
/// ```
/// use zms_sdk::Message;
/// let message = Message::new("paid").key("order-42").header("trace", "7f");
/// assert_eq!(message.payload().unwrap(), "paid".as_bytes());
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Message {
    pub(crate) payload: Option<Bytes>,
    pub(crate) key: Option<Bytes>,
    pub(crate) headers: Vec<Header>,
    pub(crate) timestamp_ms: Option<i64>,
    pub(crate) partition: Option<i32>,
    pub(crate) delay: Delay,
    pub(crate) forwarded: Forwarded,
}

/// Whether a message is an unchanged copy of a delivery. The brokers do not see that, so comparisons ignore
/// it.
#[derive(Debug, Clone, Copy, Default, Eq)]
pub(crate) struct Forwarded(pub(crate) bool);

impl PartialEq for Forwarded {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// A message header. Names may repeat, and order is preserved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// The name.
    pub name: String,
    /// The value. A null value is distinct from an empty one.
    pub value: Option<Bytes>,
}

/// The name of the header that holds a message's tag.
pub(crate) const TAG_HEADER: &str = "TAGS";
/// The name of the header that holds a message's id.
pub(crate) const ID_HEADER: &str = "__zms.id";

impl Message {
    /// The name of the header that holds a message's tag, as `RocketMQ` names it.
    pub const TAG_HEADER: &'static str = TAG_HEADER;

    /// Creates a message with the given payload.
    pub fn new(payload: impl Into<Bytes>) -> Self {
        Self { payload: Some(payload.into()), ..Self::default() }
    }

    /// Creates a message whose payload is `value` as JSON. [`Delivery::json`](crate::Delivery::json) decodes
    /// it.
    ///
    /// ```
    /// #[derive(serde::Serialize)]
    /// struct Order {
    ///     id: u64,
    /// }
    ///
    /// let message = zms_sdk::Message::json(&Order { id: 42 })?.key("order-42");
    /// assert_eq!(message.payload().unwrap(), r#"{"id":42}"#);
    /// # Ok::<(), serde_json::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if `value` has no JSON form, such as a map whose keys are neither strings nor numbers.
    pub fn json(value: &(impl Serialize + ?Sized)) -> Result<Self, serde_json::Error> {
        serde_json::to_vec(value).map(Self::new)
    }

    /// Creates a message with a null payload, which deletes `key` from a compacted topic.
    pub fn tombstone(key: impl Into<Bytes>) -> Self {
        Self { key: Some(key.into()), ..Self::default() }
    }

    /// Sets or replaces the payload.
    #[must_use]
    pub fn with_payload(mut self, payload: impl Into<Bytes>) -> Self {
        self.payload = Some(payload.into());
        self.changed()
    }

    /// Sets the key. Messages with the same key go to the same partition, in order.
    ///
    /// Takes an owned or `'static` value without copying it. For a borrowed one, use [`key_copied`](Self::key_copied).
    #[must_use]
    pub fn key<K>(mut self, key: K) -> Self
    where
        K: Into<Bytes>, // Use `key_copied` for a borrowed key.
    {
        self.key = Some(key.into());
        self.changed()
    }

    /// Like [`key`](Self::key), with a copy of a borrowed value such as a `&str`, a `&String` or a `&[u8]`.
    ///
    /// ```
    /// fn paid(order_id: &str) -> zms_sdk::Message {
    ///     zms_sdk::Message::new("paid").key_copied(order_id)
    /// }
    /// ```
    #[must_use]
    pub fn key_copied(self, key: impl AsRef<[u8]>) -> Self {
        self.key(Bytes::copy_from_slice(key.as_ref()))
    }

    /// Adds a [`TAG_HEADER`](Self::TAG_HEADER) header, which subscriptions can filter on with
    /// [`Subscriber::tags`](crate::Subscriber::tags). If there are several, the last one applies.
    #[must_use]
    pub fn tag(self, tag: impl Into<String>) -> Self {
        self.header(TAG_HEADER, tag.into())
    }

    /// Sets or replaces the id by which a consumer can recognise a duplicate; see
    /// [`Delivery::id`](crate::Delivery::id). The SDK does not compare ids.
    ///
    /// Derive the id from the event, such as `order-42-paid`, so that it is the same when you send again. It
    /// is stored in the header `__zms.id`.
    #[must_use]
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.headers.retain(|header| header.name != ID_HEADER);
        self.header(ID_HEADER, id.into())
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self = self.changed();
        self.headers.push(Header { name: name.into(), value: Some(value.into()) });
        self
    }

    /// Adds a header with a null value.
    #[must_use]
    pub fn null_header(mut self, name: impl Into<String>) -> Self {
        self = self.changed();
        self.headers.push(Header { name: name.into(), value: None });
        self
    }

    /// Sets the timestamp in milliseconds since the Unix epoch. Defaults to the time at which the message is passed to
    /// the broker's client.
    #[must_use]
    pub fn timestamp_ms(mut self, timestamp: i64) -> Self {
        self.timestamp_ms = Some(timestamp);
        self
    }

    /// Sets the partition, overriding the partitioner.
    #[must_use]
    pub fn partition(mut self, partition: i32) -> Self {
        self.partition = Some(partition);
        self.changed()
    }

    /// Has the brokers deliver the message later. Levels 1 to 18 are by default 1 s, 5 s, 10 s, 30 s, 1 to 10 minutes, 20 and
    /// 30 minutes, and 1 and 2 hours; 0 is no delay. The message is not ordered with others, and its receipt has no offset.
    ///
    /// Only `RocketMQ` has delay levels. Elsewhere the send fails with
    /// [`FailureKind::Unsupported`](crate::producer::FailureKind::Unsupported).
    #[must_use]
    pub fn delay_level(mut self, level: u8) -> Self {
        self.delay = Delay::of_level(level);
        self.changed()
    }

    /// Has the brokers deliver the message at `time`, or at once if that has passed. This replaces a
    /// [delay level](Self::delay_level). The message is not ordered with others, and its receipt has no
    /// offset.
    ///
    /// It needs the timer of `RocketMQ` 5, which by default has a precision of one second and a limit of
    /// three days. With any other broker the send fails with
    /// [`FailureKind::Unsupported`](crate::producer::FailureKind::Unsupported).
    /// [`Subscriber::delay`](crate::Subscriber::delay) works with all of them.
    #[must_use]
    pub fn deliver_at(mut self, time: SystemTime) -> Self {
        self.delay = Delay::until(time);
        self.changed()
    }

    /// Removes the id that the message has taken over from a delivery, which it no longer equals.
    #[inline]
    pub(crate) fn changed(mut self) -> Self {
        if std::mem::take(&mut self.forwarded.0) {
            self.headers.retain(|header| header.name != ID_HEADER);
        }
        self
    }

    /// Returns the [delay level](Self::delay_level), if the message has one.
    pub fn delay(&self) -> Option<u8> {
        self.delay.level()
    }

    /// Returns the payload, or `None` for a tombstone.
    pub fn payload(&self) -> Option<&Bytes> {
        self.payload.as_ref()
    }

    /// Returns the key.
    pub fn key_bytes(&self) -> Option<&Bytes> {
        self.key.as_ref()
    }

    /// Returns the headers, in order.
    pub fn headers(&self) -> &[Header] {
        &self.headers
    }

    /// Returns the total size of the key, payload and headers in bytes.
    pub fn size(&self) -> usize {
        let headers: usize =
            self.headers.iter().map(|h| h.name.len() + h.value.as_ref().map_or(0, Bytes::len)).sum();
        self.key.as_ref().map_or(0, Bytes::len) + self.payload.as_ref().map_or(0, Bytes::len) + headers
    }
}

/// The location of an acknowledged message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// The cluster that acknowledged the message.
    pub cluster: ClusterName,
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: i32,
    /// The offset, or `None` if the broker did not report one: with `acks=0`, for a deduplicated retry, or for a delayed
    /// message.
    pub offset: Option<i64>,
    /// The timestamp in milliseconds since the Unix epoch, if known.
    pub timestamp_ms: Option<i64>,
}
