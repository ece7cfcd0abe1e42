//! A queue from the SDK's threads to the other language.

use std::{
    io::{Read, Write},
    mem,
    os::{
        fd::{AsRawFd, RawFd},
        unix::net::UnixStream,
    },
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{
    failure::{Failure, FailureKind},
    process::check_process,
};

/// From this length on, new sends wait and log records are dropped. The send buffer bounds the results that
/// can still arrive.
const LIMIT: usize = 50_000;
const MAX_WAIT_FOR_ROOM: Duration = Duration::from_secs(10);

/// A queue with a socket that is readable while it has events. It has one reader.
#[derive(Debug)]
pub struct Events<T> {
    queue: Mutex<Vec<T>>,
    sender: UnixStream,
    receiver: UnixStream,
    emptied: Notify,
}

impl<T: Send + 'static> Events<T> {
    /// Creates an empty queue.
    ///
    /// # Errors
    /// Fails in a forked child, and if the process has no descriptors left.
    pub fn new() -> Result<Self, Failure> {
        check_process()?;
        let (sender, receiver) = UnixStream::pair()?;
        sender.set_nonblocking(true)?;
        receiver.set_nonblocking(true)?;
        Ok(Self { queue: Mutex::default(), sender, receiver, emptied: Notify::new() })
    }

    /// Returns the socket to wait for. It stays open as long as the queue exists.
    pub fn socket(&self) -> RawFd {
        self.receiver.as_raw_fd()
    }

    /// Adds an event without blocking.
    pub fn push(&self, event: T) {
        let mut queue = self.queue.lock();
        queue.push(event);
        let is_first = queue.len() == 1;
        drop(queue);
        if is_first {
            // This fails only if the socket is full, and then it is readable already.
            drop((&self.sender).write(&[0]));
        }
    }

    /// Returns all events, oldest first, without blocking.
    pub fn take(&self) -> Vec<T> {
        // The socket is read first, so an event that follows makes it readable again.
        drop((&self.receiver).read(&mut [0; 16]));
        let events = mem::take(&mut *self.queue.lock());
        if events.len() >= LIMIT {
            self.emptied.notify_waiters();
        }
        events
    }

    pub(crate) fn is_full(&self) -> bool {
        self.queue.lock().len() >= LIMIT
    }

    /// Returns the wait of a send whose result would go to a full queue. It ends with a failure after some
    /// seconds, because the sender may be the queue's reader.
    pub fn room(self: &Arc<Self>) -> Option<BoxFuture<'static, Result<(), Failure>>> {
        let events = self.is_full().then(|| Arc::clone(self))?;
        let wait = async move {
            let emptied = pin!(events.emptied.notified());
            if events.is_full() && tokio::time::timeout(MAX_WAIT_FOR_ROOM, emptied).await.is_err() {
                let message =
                    format!("{LIMIT} results wait for their callbacks, which must not block; not sent");
                return Err(Failure::new(FailureKind::BufferFull, message).retryable_if(true));
            }
            Ok(())
        };
        Some(wait.boxed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_event_writes_to_the_socket() {
        let events = Events::new().unwrap();
        (0..3).for_each(|event| events.push(event));
        assert_eq!((&events.receiver).read(&mut [0; 16]).unwrap(), 1);
        assert_eq!(events.take(), [0, 1, 2]);
        events.push(3);
        assert_eq!(events.take(), [3]);
        assert!((&events.receiver).read(&mut [0; 16]).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_send_waits_while_the_queue_is_full_and_then_fails() {
        let events = Arc::new(Events::new().unwrap());
        assert!(events.room().is_none());
        (0..LIMIT).for_each(|event| events.push(event));
        assert_eq!(events.room().unwrap().await.unwrap_err().kind, FailureKind::BufferFull);
        let mut wait = events.room().unwrap();
        assert!((&mut wait).now_or_never().is_none());
        events.take();
        wait.await.unwrap();
    }
}
