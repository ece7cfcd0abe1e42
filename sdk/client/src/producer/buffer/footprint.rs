//! The number of bytes that a message is charged in the send buffer. The memory test checks these estimates.

use crate::{
    message::{HeaderList, Message, MessageRef},
    trace,
};

/// The memory that tracks a record that is sent by itself, here and in librdkafka.
pub(crate) const RECORD_OVERHEAD: usize = 704 + trace::COST;
/// The memory that tracks a block of packed records.
pub(crate) const BLOCK_OVERHEAD: usize = 384;
/// librdkafka's memory for any record.
const CLIENT_OVERHEAD: usize = 224 + trace::COST;
const HEADER_OVERHEAD: usize = 160;
/// The position and the caller of a record in its block.
const ENTRY_SIZE: usize = 64;
/// The channel that passes the result to a future.
const CHANNEL_SIZE: usize = 256;

/// Estimates the memory that a message occupies until its delivery report, if it is sent by itself. The key and headers
/// count twice because librdkafka copies them.
pub(crate) fn footprint(message: &Message) -> usize {
    footprint_of(&message.into())
}

pub(crate) fn footprint_of(message: &MessageRef<'_>) -> usize {
    let size = message.size();
    let overhead = RECORD_OVERHEAD + HEADER_OVERHEAD * message.headers.count();
    size.saturating_add(size - message.payload_len()).saturating_add(overhead)
}

/// The memory of a message that is packed into a block.
#[derive(Clone, Copy)]
pub(crate) struct PackedFootprint {
    /// The most that the message takes of the block's own memory.
    pub(crate) length: usize,
    /// The memory that is freed with the block, including `length`.
    pub(crate) in_block: usize,
    /// The memory that is freed with the record's delivery report.
    pub(crate) until_report: usize,
}

impl PackedFootprint {
    #[inline]
    pub(crate) fn of(message: &MessageRef<'_>, is_awaited: bool) -> Self {
        let (size, headers) = (message.size(), message.headers.count());
        let length = size + HeaderList::FRAMING * headers + trace::COST / 2;
        let client = size - message.payload_len() + CLIENT_OVERHEAD + HEADER_OVERHEAD / 2 * headers;
        Self {
            length,
            in_block: length + ENTRY_SIZE,
            until_report: client + if is_awaited { CHANNEL_SIZE } else { 0 },
        }
    }

    pub(crate) fn total(self) -> usize {
        self.in_block + self.until_report
    }
}
