//! Serializes payloads directly into the send buffer.

use std::io;

use serde::Serialize;
use tokio::time::Instant;

use super::{
    buffer::{WriteError, WrittenPayload, footprint},
    handle::{AcquireFailure, Producer},
    pipeline::SendResult,
    status::{Returned, SendError},
};
use crate::{engine::COPIED, message::Message};

impl Producer {
    /// Sends a message whose payload `write` serializes directly into the send buffer.
    ///
    /// The payload needs no allocation of its own, and small payloads share a block. The key, headers, timestamp and
    /// partition come from `message`, whose own payload is dropped. Otherwise this behaves like [`send`](Self::send),
    /// also when the future is dropped.
    ///
    /// `write` runs on the caller's thread. It must write the same bytes on every call, because it is called again if
    /// the payload did not fit the available memory.
    ///
    /// ```
    /// # async fn example(producer: zms_sdk::Producer) -> Result<(), zms_sdk::SendError> {
    /// use zms_sdk::Message;
    ///
    /// let (id, cents) = (42, 1999);
    /// let message = Message::default().key(format!("order-{id}"));
    /// producer.send_written(message, |payload| write!(payload, "{id};{cents}")).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The same as for [`send`](Self::send), and [`NotWritten`](SendError::NotWritten) if `write` fails or writes
    /// more on each call. In that case, and if the buffer is full, the error returns `message` without a payload.
    pub async fn send_written(
        &self,
        message: Message,
        write: impl FnMut(&mut dyn io::Write) -> io::Result<()> + Send,
    ) -> SendResult {
        let started = Instant::now();
        let mut message = Message { payload: None, ..message };
        // The payload's size is not known yet, so assume the largest one that the client copies.
        let (topic, overhead) = (&self.topic, footprint(&message) + COPIED);
        let deadline = started + topic.shared.config.options.max_block;
        let writing = topic.quota.blocks.write(&topic.quota, overhead, deadline, write);
        match self.flushing_early(overhead, writing).await {
            Ok(WrittenPayload { payload, permit }) => {
                message.payload = Some(payload);
                self.start_send(message, permit).await
            }
            Err(WriteError::Acquire { error, bytes }) => {
                topic.shared.counters.not_sent.increment();
                Err(self.buffer_error(AcquireFailure { error, waited: started.elapsed() }, bytes, message))
            }
            Err(WriteError::Serialize(source)) => {
                topic.shared.counters.not_sent.increment();
                let (topic, cluster) = (topic.name.clone(), topic.cluster());
                Err(SendError::NotWritten { topic, cluster, source, message: Returned::from(message) })
            }
        }
    }

    /// Sends a message whose payload is `value` as JSON, serialized by [`send_written`](Self::send_written).
    ///
    /// ```
    /// # async fn example(producer: zms_sdk::Producer) -> Result<(), zms_sdk::SendError> {
    /// use zms_sdk::Message;
    ///
    /// // Anything that derives `serde::Serialize`.
    /// let order = std::collections::BTreeMap::from([("id", 42), ("cents", 1999)]);
    /// producer.send_json(Message::default().key("order-42"), &order).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The same as for [`send_written`](Self::send_written).
    pub async fn send_json<T: Serialize + Sync + ?Sized>(&self, message: Message, value: &T) -> SendResult {
        self.send_written(message, |payload| Ok(serde_json::to_writer(payload, value)?)).await
    }
}
