//! Sends messages that borrow their contents.

use super::{handle::Producer, pipeline::SendResult, sending::Sending, status::SendError};
use crate::message::MessageRef;

impl Producer {
    /// Like [`send`](Self::send), for a message that borrows its contents.
    ///
    /// On a busy topic a small message is copied straight into the send buffer. Any other is first copied into a
    /// [`Message`](crate::Message).
    ///
    /// ```
    /// # async fn example(producer: zms_sdk::Producer, customer: &str, order: &[u8]) -> Result<(), zms_sdk::SendError> {
    /// use zms_sdk::MessageRef;
    ///
    /// producer.send_borrowed(MessageRef::new(order).key(customer)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The same as for [`send`](Self::send). A returned message is a copy.
    pub async fn send_borrowed(&self, message: MessageRef<'_>) -> SendResult {
        match self.stage_borrowed(message) {
            Some(sending) => sending.await,
            None => self.send_alone(message.into()).await,
        }
    }

    /// Like [`send_with`](Self::send_with), for a message that borrows its contents. On a busy topic, sending a small
    /// message needs no allocation of its own.
    pub async fn send_borrowed_with(
        &self,
        message: MessageRef<'_>,
        callback: impl FnOnce(SendResult) + Send + 'static,
    ) {
        if let Some(reservation) = self.topic.reserve(&message, false) {
            return reservation.fill_borrowed(message, callback);
        }
        self.send_alone_with(message.into(), callback).await;
    }

    /// Like [`try_send`](Self::try_send), for a message that borrows its contents.
    ///
    /// # Errors
    /// The same as for [`try_send`](Self::try_send). A returned message is a copy.
    pub fn try_send_borrowed(&self, message: MessageRef<'_>) -> Result<Sending, SendError> {
        self.stage_borrowed(message).map_or_else(|| self.try_send_alone(message.into()), Ok)
    }

    pub(super) fn stage_borrowed(&self, message: MessageRef<'_>) -> Option<Sending> {
        let reservation = self.topic.reserve(&message, true)?;
        let (reply, sending) = self.channel();
        reservation.fill_borrowed(message, reply);
        Some(sending)
    }
}
