//! Sends many messages in one call.

use super::{
    buffer::{AcquireError, BufferPermit, footprint},
    handle::Producer,
    pipeline::SendResult,
    sending::Sending,
    status::SendError,
};
use crate::message::Message;

/// A batch that does not fit at once is sent in chunks of this fraction of the topic's share of the buffer. That amortizes
/// the pool's lock, and a chunk waits for only a part of the records in flight.
const CHUNK_DIVISOR: usize = 8;

impl Producer {
    /// Sends messages in order, and returns one result for each, in the same order.
    ///
    /// This is much cheaper than calling [`send`](Self::send) for each message. It acquires buffer memory once if the
    /// whole batch fits, and otherwise in chunks of an eighth of the topic's share of the buffer.
    ///
    /// A failed message does not affect the others, and those that arrive keep their order. But if a chunk gets no
    /// memory within `max_block`, or the handle is closed, all remaining messages fail with the same cause.
    ///
    /// Dropping the future sends no further messages. Those that already have memory may still be sent.
    ///
    /// ```
    /// # async fn example(producer: zms_sdk::Producer) {
    /// use zms_sdk::Message;
    ///
    /// let messages = (0..100).map(|n| Message::new(format!("order {n}")).key("customer-7")).collect();
    /// let results = producer.send_batch(messages).await;
    /// let failed: Vec<Message> =
    ///     results.into_iter().filter_map(|result| result.err()?.into_message()).collect();
    /// println!("{} messages to try again", failed.len());
    /// # }
    /// ```
    #[must_use = "each message can fail by itself, and only its result says so"]
    pub async fn send_batch(&self, messages: Vec<Message>) -> Vec<SendResult> {
        let count = messages.len();
        let mut results = Vec::new();
        for sending in self.start_all(messages).await {
            let result = match sending {
                Ok(sending) => sending.await,
                Err(error) => Err(*error),
            };
            // The buffer is not charged for the results, so a batch that waits has no space for them yet.
            results.reserve_exact(count - results.len());
            results.push(result);
        }
        results
    }

    async fn start_all(&self, messages: Vec<Message>) -> Vec<Result<Sending, Box<SendError>>> {
        let mut accepted = Vec::with_capacity(messages.len());
        let total = messages.iter().map(footprint).fold(0, usize::saturating_add);
        let mut rest = messages.into_iter();
        if let Ok(permit) = self.try_acquire(total) {
            self.start_chunk(rest.by_ref(), permit, &mut accepted);
            return accepted;
        }
        while !rest.as_slice().is_empty() {
            let (count, bytes) = self.next_chunk(rest.as_slice());
            match self.acquire(bytes).await {
                Ok(permit) => self.start_chunk(rest.by_ref().take(count), permit, &mut accepted),
                Err(failure) => {
                    // This affects only one oversized message, or one chunk if the buffer has just shrunk.
                    let is_too_large = matches!(failure.error, AcquireError::TooLarge { .. });
                    let count = if is_too_large { count } else { rest.len() };
                    accepted.extend(
                        rest.by_ref()
                            .take(count)
                            .map(|message| Err(self.reject(failure.clone(), message).into())),
                    );
                }
            }
        }
        accepted
    }

    fn start_chunk(
        &self,
        messages: impl Iterator<Item = Message>,
        mut permit: BufferPermit,
        accepted: &mut Vec<Result<Sending, Box<SendError>>>,
    ) {
        let records = messages.map(|message| {
            let part = permit.split(footprint(&message));
            let (record, sending) = self.awaitable_record(message, part);
            accepted.push(Ok(sending));
            record
        });
        self.topic.submit_all(records.collect());
    }

    /// Returns the number of messages in the next chunk, which is at least one, and their size.
    fn next_chunk(&self, messages: &[Message]) -> (usize, usize) {
        let limit = self.topic.shared.pool.max_request_size() / CHUNK_DIVISOR;
        let (mut count, mut bytes) = (0, 0_usize);
        for message in messages {
            let next_size = bytes.saturating_add(footprint(message));
            if count > 0 && next_size > limit {
                break;
            }
            (count, bytes) = (count + 1, next_size);
        }
        (count, bytes)
    }
}
