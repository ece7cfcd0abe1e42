//! Copies librdkafka's fetched messages into [`Records`].

use zms_core::consumer::backpressure::Load;

use crate::{
    engine::{Records, RecordsBuilder},
    kafka::ffi::MessageRef,
};

/// Copies the next batch of `messages`, which belong to one partition. The copy lets the caller release them at once; a
/// consumer cannot close while one exists.
pub(super) fn next_records<'a>(
    messages: &mut (impl Iterator<Item = MessageRef<'a>> + Clone),
) -> Option<Records> {
    let load = batch_size(messages.clone());
    let mut copied = RecordsBuilder::with_capacity(messages.clone().next()?.partition(), load);
    for message in messages.take(load.messages) {
        copied.push(message.offset(), message.timestamp_ms(), message.key(), message.payload());
        message.each_header(|name, value| copied.header(name, value));
        // `batch_size` does not count headers.
        if !RecordsBuilder::fits(copied.load(), 0) {
            break;
        }
    }
    Some(copied.build())
}

/// Returns the count and size of the messages that fit in one batch, without their headers.
fn batch_size<'a>(messages: impl Iterator<Item = MessageRef<'a>>) -> Load {
    let mut load = Load::default();
    for message in messages {
        let size = message.payload().map_or(0, <[u8]>::len) + message.key().map_or(0, <[u8]>::len);
        if !RecordsBuilder::fits(load, size) {
            break;
        }
        load = Load { messages: load.messages + 1, bytes: load.bytes + size };
    }
    load
}
