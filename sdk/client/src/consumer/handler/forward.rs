//! Converts a consumed message into one to send.

use super::{delivery::Delivery, stored_retry};
use crate::message::{Forwarded, Header, Message};

impl From<&Delivery> for Message {
    /// Creates a message with the same key, payload and headers. A null value stays null.
    ///
    /// The message keeps the original's [id](Message::id) only while you change nothing but its timestamp,
    /// because a consumer would otherwise drop it as a duplicate of any other message from the same original.
    ///
    /// The headers include `traceparent`, so the message stays in the original's trace. The partition is not kept, because
    /// another topic may not have it. Nor is the timestamp, because retention could then delete an old message at once. Set
    /// them with [`Message::partition`] and [`Message::timestamp_ms`] if you need them.
    fn from(delivery: &Delivery) -> Self {
        let headers =
            delivery.stored_headers().iter().filter(|header| !header.name.starts_with(stored_retry::PREFIX));
        Self {
            payload: delivery.payload_bytes(),
            key: delivery.key_bytes(),
            headers: headers.map(Header::from).collect(),
            forwarded: Forwarded(true),
            ..Self::default()
        }
    }
}

impl From<Delivery> for Message {
    /// Converts like `Message::from(&delivery)`.
    fn from(delivery: Delivery) -> Self {
        Self::from(&delivery)
    }
}
