//! Sends payloads that a serializer writes.

use std::{cell::Cell, io};

use serde::Serialize;

use super::{
    buffer::footprint_of,
    handle::Producer,
    pipeline::SendResult,
    sending::Sending,
    status::{Returned, SendError},
};
use crate::message::{Message, MessageRef};

/// Payloads up to this length are serialized once, before their memory is acquired.
const SCRATCH_SIZE: usize = 8 << 10;
/// Bounds the calls of a serializer that writes more each time.
const MAX_ATTEMPTS: usize = 3;

thread_local! {
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

impl Producer {
    /// Sends a message whose payload `write` serializes.
    ///
    /// On a busy topic a small payload needs no allocation of its own, and a large one is allocated only when the send
    /// buffer has memory for it. The key, headers, timestamp and
    /// partition come from `message`, whose own payload is dropped. Otherwise this behaves like [`send`](Self::send),
    /// also when the future is dropped.
    ///
    /// `write` runs on the caller's thread. It must write the same bytes on every call, because it is called again if
    /// the payload is larger than 8 KiB or has to wait for memory.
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
        mut write: impl FnMut(&mut dyn io::Write) -> io::Result<()> + Send,
    ) -> SendResult {
        let mut message = Message { payload: None, ..message.changed() };
        let mut length = match self.try_send_written(&mut message, &mut write) {
            Ok(Ok(sending)) => return sending.await,
            Ok(Err(length)) => length,
            Err(source) => return Err(self.not_written(source, message)),
        };
        for _ in 0..MAX_ATTEMPTS {
            let bytes = footprint_of(&(&message).into()).saturating_add(length);
            let permit = match self.acquire(bytes).await {
                Ok(permit) => permit,
                Err(failure) => {
                    self.topic.shared.counters.not_sent.increment();
                    return Err(self.buffer_error(failure, bytes, message));
                }
            };
            let mut payload = Vec::with_capacity(length);
            match write_up_to(length, &mut payload, &mut write) {
                Ok(written) if written > length => length = written,
                Ok(_) => return self.start_send(message.with_payload(payload), permit).await,
                Err(source) => return Err(self.not_written(source, message)),
            }
        }
        Err(self.not_written(io::Error::other("the serializer writes more on each call"), message))
    }

    /// Sends a small payload if there is memory for it now. Otherwise returns the payload's length, and leaves `message`
    /// as it is.
    fn try_send_written(
        &self,
        message: &mut Message,
        write: &mut Write<'_>,
    ) -> io::Result<Result<Sending, usize>> {
        let mut scratch = SCRATCH.try_with(Cell::take).unwrap_or_default();
        scratch.clear();
        let result = write_up_to(SCRATCH_SIZE, &mut scratch, write).map(|length| {
            if length > SCRATCH_SIZE {
                self.topic.flush_staged();
                return Err(length);
            }
            let whole = MessageRef { payload: Some(&scratch), ..(&*message).into() };
            if let Some(sending) = self.stage_borrowed(whole) {
                return Ok(sending);
            }
            let permit = self.try_acquire(footprint_of(&whole)).map_err(|_| length)?;
            Ok(self.start_send(std::mem::take(message).with_payload(scratch.clone()), permit))
        });
        // This fails only while the thread exits.
        let _ = SCRATCH.try_with(|cell| cell.set(scratch));
        result
    }

    fn not_written(&self, source: io::Error, message: Message) -> SendError {
        self.topic.shared.counters.not_sent.increment();
        let (topic, cluster) = (self.topic.name.clone(), self.topic.cluster());
        SendError::NotWritten { topic, cluster, source, message: Returned::from(message) }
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

type Write<'a> = dyn FnMut(&mut dyn io::Write) -> io::Result<()> + 'a;

/// Runs a serializer and returns the length of its output. `payload` is complete only if that is at most `limit`.
fn write_up_to(limit: usize, payload: &mut Vec<u8>, write: &mut Write<'_>) -> io::Result<usize> {
    let mut writer = BoundedWriter { payload, limit, length: 0 };
    write(&mut writer).map(|()| writer.length)
}

/// Writes up to `limit` bytes, and only counts any beyond that.
struct BoundedWriter<'a> {
    payload: &'a mut Vec<u8>,
    limit: usize,
    length: usize,
}

impl io::Write for BoundedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.length = self.length.saturating_add(bytes.len());
        if self.length <= self.limit {
            self.payload.extend_from_slice(bytes);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
