//! Runs blocking queries on a background thread, so that the caller can keep polling.

use std::{io, task::Waker, time::Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TryRecvError, bounded};

use super::thread::spawn_detached;

/// A query that runs on its own thread. Dropping it cancels the query without waiting for the thread.
///
/// Its waker is called after each result, and when the thread ends.
pub(crate) struct BackgroundQuery<T> {
    results: Receiver<T>,
    _cancel_on_drop: Sender<()>,
}

/// The thread's end of a [`BackgroundQuery`].
pub(crate) struct ResultSender<T> {
    results: Sender<T>,
    cancelled: Receiver<()>,
    /// Dropped after `results`, so that the woken caller finds the channel disconnected.
    waker: WakeOnDrop,
}

struct WakeOnDrop(Waker);

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.wake_by_ref();
    }
}

impl<T: Send + 'static> BackgroundQuery<T> {
    /// Starts a query that has one result.
    pub(crate) fn once(
        name: &str,
        waker: Waker,
        query: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<Self> {
        Self::spawn(name, waker, 1, |results| {
            results.send(query());
        })
    }

    /// Starts a query that sends any number of results. It blocks while `capacity` results are unread.
    pub(crate) fn spawn(
        name: &str,
        waker: Waker,
        capacity: usize,
        query: impl FnOnce(&ResultSender<T>) + Send + 'static,
    ) -> io::Result<Self> {
        let (sender, results) = bounded(capacity);
        let (cancel, cancelled) = bounded(0);
        let sender = ResultSender { results: sender, cancelled, waker: WakeOnDrop(waker) };
        spawn_detached(name, move || query(&sender))?;
        Ok(Self { results, _cancel_on_drop: cancel })
    }

    /// Returns the next result without blocking. `Disconnected` means that the thread has exited and all results are read.
    pub(crate) fn try_recv(&self) -> Result<T, TryRecvError> {
        self.results.try_recv()
    }
}

impl<T> ResultSender<T> {
    /// Sends a result. Returns `false` if the query is cancelled.
    pub(crate) fn send(&self, result: T) -> bool {
        self.results.send(result).inspect(|()| self.waker.0.wake_by_ref()).is_ok()
    }

    /// Sleeps until `deadline`. Returns `false` as soon as the query is cancelled.
    pub(crate) fn sleep_until(&self, deadline: Instant) -> bool {
        self.cancelled.recv_deadline(deadline) == Err(RecvTimeoutError::Timeout)
    }
}
