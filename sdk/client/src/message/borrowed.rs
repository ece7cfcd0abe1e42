//! [`MessageRef`], an outgoing message that borrows its contents.

use std::fmt;

use bytes::{BufMut, Bytes};

use super::{Delay, Header, Message};

/// A message to send, which borrows its payload, key and headers.
///
/// [`Producer::send_borrowed`](crate::Producer::send_borrowed) copies them into the send buffer, so the caller can reuse
/// its own memory and allocates nothing for the message.
///
/// ```
/// use zms_sdk::MessageRef;
///
/// let (customer, payload) = (String::from("customer-7"), vec![1, 2, 3]);
/// let headers = [("type", "order".as_bytes())];
/// let message = MessageRef::new(&payload).key(&customer).headers(&headers);
/// assert_eq!(message.size(), 22);
/// ```
#[derive(Clone, Copy, Default)]
pub struct MessageRef<'a> {
    pub(crate) payload: Option<&'a [u8]>,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) headers: HeaderList<'a>,
    pub(crate) timestamp_ms: Option<i64>,
    pub(crate) partition: Option<i32>,
    pub(crate) delay: Delay,
}

impl<'a> MessageRef<'a> {
    /// Creates a message with a payload.
    pub fn new(payload: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        Self { payload: Some(payload.as_ref()), ..Self::default() }
    }

    /// Creates a message with a key and a null payload.
    pub fn tombstone(key: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        Self::default().key(key)
    }

    /// Sets the key.
    #[must_use]
    pub fn key(self, key: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        Self { key: Some(key.as_ref()), ..self }
    }

    /// Replaces the headers. Names may repeat.
    #[must_use]
    pub fn headers(self, headers: &'a [(&'a str, &'a [u8])]) -> Self {
        Self { headers: HeaderList::Pairs(headers), ..self }
    }

    /// Sets the timestamp, like [`Message::timestamp_ms`].
    #[must_use]
    pub fn timestamp_ms(self, timestamp: i64) -> Self {
        Self { timestamp_ms: Some(timestamp), ..self }
    }

    /// Sets the partition, like [`Message::partition`].
    #[must_use]
    pub fn partition(self, partition: i32) -> Self {
        Self { partition: Some(partition), ..self }
    }

    /// Sets the delay, like [`Message::delay_level`].
    #[must_use]
    pub fn delay_level(self, level: u8) -> Self {
        Self { delay: Delay::of_level(level), ..self }
    }

    /// Returns the total length of the payload, the key, and the headers' names and values.
    #[inline]
    pub fn size(&self) -> usize {
        let headers: usize = self.headers.map(|(name, value)| name.len() + length(value)).sum();
        length(self.payload) + length(self.key) + headers
    }

    #[inline]
    pub(crate) fn payload_len(&self) -> usize {
        length(self.payload)
    }
}

fn length(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(0, <[u8]>::len)
}

impl<'a> From<&'a Message> for MessageRef<'a> {
    #[inline]
    fn from(message: &'a Message) -> Self {
        Self {
            payload: message.payload.as_deref(),
            key: message.key.as_deref(),
            headers: HeaderList::Owned(&message.headers),
            timestamp_ms: message.timestamp_ms,
            partition: message.partition,
            delay: message.delay,
        }
    }
}

impl From<MessageRef<'_>> for Message {
    /// Copies the message.
    fn from(message: MessageRef<'_>) -> Self {
        let header = |(name, value): (&[u8], Option<&[u8]>)| Header {
            name: String::from_utf8_lossy(name).into_owned(),
            value: value.map(Bytes::copy_from_slice),
        };
        Self {
            payload: message.payload.map(Bytes::copy_from_slice),
            key: message.key.map(Bytes::copy_from_slice),
            headers: message.headers.map(header).collect(),
            timestamp_ms: message.timestamp_ms,
            partition: message.partition,
            delay: message.delay,
            ..Self::default()
        }
    }
}

impl fmt::Debug for MessageRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Message::from(*self).fmt(f)
    }
}

/// Iterates over the names and values of a message's headers, however they are stored.
#[derive(Clone, Copy)]
pub(crate) enum HeaderList<'a> {
    Owned(&'a [Header]),
    Pairs(&'a [(&'a str, &'a [u8])]),
    /// As [`encode`](Self::encode) has written them.
    Encoded(&'a [u8]),
}

/// The encoded length of a null value.
const NULL: u32 = u32::MAX;

impl HeaderList<'_> {
    /// The bytes that [`encode`](Self::encode) adds to each header.
    pub(crate) const FRAMING: usize = 2 * size_of::<u32>();

    /// Appends the headers to `into`. Each name and value must be shorter than 4 GiB.
    pub(crate) fn encode(self, into: &mut Vec<u8>) {
        for part in self.flat_map(|(name, value)| [Some(name), value]) {
            into.put_u32_ne(part.and_then(|part| u32::try_from(part.len()).ok()).unwrap_or(NULL));
            into.put_slice(part.unwrap_or_default());
        }
    }
}

impl Default for HeaderList<'_> {
    fn default() -> Self {
        Self::Pairs(&[])
    }
}

#[expect(clippy::copy_iterator, reason = "`MessageRef` is `Copy`, and each use starts from the first header")]
impl<'a> Iterator for HeaderList<'a> {
    type Item = (&'a [u8], Option<&'a [u8]>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::Owned(rest) => rest.split_off_first().map(|it| (it.name.as_bytes(), it.value.as_deref())),
            Self::Pairs(rest) => rest.split_off_first().map(|(name, value)| (name.as_bytes(), Some(*value))),
            Self::Encoded(rest) => Some((decode(rest)?, decode(rest))),
        }
    }
}

/// Reads one name or value. Returns `None` for a null value, and at the end.
fn decode<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, after) = rest.split_first_chunk()?;
    *rest = after;
    let length = Some(u32::from_ne_bytes(*length)).filter(|length| *length != NULL)?;
    rest.split_off(..length as usize)
}
