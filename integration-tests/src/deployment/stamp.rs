//! How a workload's messages carry their producer and number.
//!
//! A lane is a sequence of messages that must stay in order: those of one key, or those of one partition.

use zms_core::verify::{Position, Stream, read_stamp, stamp};
use zms_sdk::Message;

use crate::guarantees::Record;

/// The header with the stamp of a message that is numbered within its key, if the payload is not the stamp.
const KEY_STAMP: &str = "key-stamp";
/// The header with the stamp of a message that is numbered within its partition.
const PARTITION_STAMP: &str = "partition-stamp";

/// Builds a message from its lane and its number in that lane.
pub type Content = fn(lane: u16, number: u64) -> Message;

/// What a lane is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LaneKind {
    Key,
    Partition,
}

impl LaneKind {
    pub(super) fn stream(self, producer: &str, lane: impl std::fmt::Display) -> Stream {
        let key = match self {
            Self::Key => format!("key-{lane}"),
            Self::Partition => format!("partition-{lane}"),
        };
        Stream { producer: producer.to_owned(), key }
    }

    /// Builds a message that [`read`] recognises.
    pub(super) fn message(self, producer: &str, lane: u16, number: u64, content: Option<Content>) -> Message {
        let stamp = stamp(producer, number);
        let message = content.map_or_else(|| Message::new(stamp.clone()), |content| content(lane, number));
        match self {
            Self::Partition => message.partition(lane.into()).header(PARTITION_STAMP, stamp),
            Self::Key if content.is_some() => {
                message.key(self.stream(producer, lane).key).header(KEY_STAMP, stamp)
            }
            Self::Key => message.key(self.stream(producer, lane).key),
        }
    }
}

/// Parses a delivered message. Returns `None` if it has no stamp.
pub(super) fn read<'a>(
    at: Position,
    key: Option<&[u8]>,
    payload: Option<&'a [u8]>,
    header: impl Fn(&str) -> Option<&'a [u8]>,
) -> Option<Record> {
    let Some(stamp) = header(PARTITION_STAMP) else {
        return Record::read(header(KEY_STAMP).or(payload)?, key, at);
    };
    let (producer, number) = read_stamp(stamp)?;
    Some(Record { stream: LaneKind::Partition.stream(producer, at.partition), number, at })
}
