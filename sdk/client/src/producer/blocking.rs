//! Sends from threads outside an async runtime.

use tokio::{runtime::Handle, time::Instant};

use super::{
    buffer::{AcquireError, BufferPermit, footprint},
    handle::{AcquireFailure, Producer},
    pipeline::{SendResult, in_delivery_report},
    status::{Returned, SendError},
};
use crate::message::Message;

impl Producer {
    /// Sends a message and blocks the thread until the cluster has acknowledged it.
    ///
    /// This is [`send`](Self::send) for synchronous code, such as the handlers of
    /// [`handle_blocking`](crate::Subscriber::handle_blocking). It has the same timeouts and waits in the same queue.
    ///
    /// The call fails at once on a thread of an async runtime, and in a callback of [`send_with`](Self::send_with),
    /// whose thread would have to deliver the result. Threads of `spawn_blocking` cannot be told from other runtime
    /// threads; use `Handle::current().block_on(producer.send(message))` on them.
    ///
    /// ```
    /// # fn example(producer: zms_sdk::Producer) {
    /// use zms_sdk::Message;
    ///
    /// let thread = std::thread::spawn(move || producer.send_blocking(Message::new("paid").key("order-42")));
    /// println!("{:?}", thread.join());
    /// # }
    /// ```
    ///
    /// # Errors
    /// The same as for [`send`](Self::send), and [`AsyncThread`](SendError::AsyncThread) on a thread of an async
    /// runtime. The error returns the message unchanged if no client got it.
    pub fn send_blocking(&self, message: Message) -> SendResult {
        let message = match self.stage(may_block(self.topic.name.as_str(), message)?) {
            Ok(sending) => return sending.wait(),
            Err(message) => message,
        };
        let started = Instant::now();
        match self.acquire_blocking(footprint(&message), started) {
            Ok(permit) => self.start_send(message, permit).wait(),
            Err(error) => Err(self.reject(AcquireFailure { error, waited: started.elapsed() }, message)),
        }
    }

    fn acquire_blocking(&self, bytes: usize, started: Instant) -> Result<BufferPermit, AcquireError> {
        let quota = &self.topic.quota;
        match quota.try_acquire(bytes) {
            Err(AcquireError::Full(_)) => {}
            result => return result,
        }
        let _waiting = self.begin_memory_wait(bytes);
        quota.acquire_blocking(bytes, started + self.topic.shared.config.options.max_block)
    }
}

/// Returns the message if this thread may block on a send.
pub(crate) fn may_block(topic: &str, message: Message) -> Result<Message, SendError> {
    if Handle::try_current().is_ok() || in_delivery_report() {
        return Err(SendError::AsyncThread { topic: topic.to_owned(), message: Returned::from(message) });
    }
    Ok(message)
}
