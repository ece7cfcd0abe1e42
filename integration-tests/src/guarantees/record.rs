//! A numbered message and its location.

use std::fmt;

use zms_core::verify::{Position, Stream, read_stamp};

/// A numbered message, with its producer and its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Its producer and key.
    pub stream: Stream,
    /// Its number within the stream.
    pub number: u64,
    /// Its cluster, partition and offset.
    pub at: Position,
}

impl Record {
    /// Parses a delivered message. Returns `None` unless the payload is a [`stamp`](zms_core::verify::stamp).
    pub fn read(payload: &[u8], key: Option<&[u8]>, at: Position) -> Option<Self> {
        let (producer, number) = read_stamp(payload)?;
        let key = String::from_utf8_lossy(key.unwrap_or_default()).into_owned();
        Some(Self { stream: Stream { producer: producer.to_owned(), key }, number, at })
    }

    /// Returns the offset, or `None` if it is unknown (negative).
    pub(super) fn offset(&self) -> Option<u64> {
        u64::try_from(self.at.offset).ok()
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Stream { producer, key }, Position { cluster, partition, offset }) = (&self.stream, &self.at);
        write!(
            f,
            "message {} of key `{key}` from `{producer}` at {cluster}/{partition}@{offset}",
            self.number
        )
    }
}
