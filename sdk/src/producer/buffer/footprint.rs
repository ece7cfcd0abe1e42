//! The number of bytes that a message is charged in the send buffer.

use bytes::Bytes;

use crate::{engine::COPIED, message::Message, trace};

/// The memory that tracks one record here and in librdkafka, as measured by the memory test.
pub(crate) const RECORD_OVERHEAD: usize = 704 + trace::COST;
const HEADER_OVERHEAD: usize = 160;

/// Estimates the memory that a message occupies until its delivery report. The key and headers count twice because
/// librdkafka copies them, as it does the payload of a small message.
pub(crate) fn footprint(message: &Message) -> usize {
    let size = message.size();
    let payload = message.payload.as_ref().map_or(0, Bytes::len);
    let copied = if size > COPIED { size - payload } else { size };
    size.saturating_add(copied).saturating_add(RECORD_OVERHEAD + HEADER_OVERHEAD * message.headers.len())
}
