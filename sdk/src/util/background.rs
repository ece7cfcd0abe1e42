//! Runs blocking queries on a background thread, so that the caller can keep polling.

use std::{
    io, thread,
    time::{Duration, Instant},
};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TryRecvError, bounded};

/// A query that runs on its own thread. Dropping it cancels the query without waiting for the thread.
pub(crate) struct BackgroundQuery<T> {
    results: Receiver<T>,
    _cancel_on_drop: Sender<()>,
}

/// The thread's end of a [`BackgroundQuery`].
pub(crate) struct ResultSender<T> {
    results: Sender<T>,
    cancelled: Receiver<()>,
}

impl<T: Send + 'static> BackgroundQuery<T> {
    /// Starts a query that has one result.
    pub(crate) fn once(name: &str, query: impl FnOnce() -> T + Send + 'static) -> io::Result<Self> {
        Self::spawn(name, 1, |results| {
            results.send(query());
        })
    }

    /// Starts a query that sends any number of results. It blocks while `capacity` results are unread.
    pub(crate) fn spawn(
        name: &str,
        capacity: usize,
        query: impl FnOnce(&ResultSender<T>) + Send + 'static,
    ) -> io::Result<Self> {
        let (sender, results) = bounded(capacity);
        let (cancel, cancelled) = bounded(0);
        let sender = ResultSender { results: sender, cancelled };
        thread::Builder::new().name(name.to_owned()).spawn(move || query(&sender))?;
        Ok(Self { results, _cancel_on_drop: cancel })
    }

    /// Returns the next result without blocking. `Disconnected` means that the thread has exited and all results are read.
    pub(crate) fn try_recv(&self) -> Result<T, TryRecvError> {
        self.results.try_recv()
    }

    /// Like [`try_recv`](Self::try_recv), but waits for up to `timeout`.
    pub(crate) fn recv_timeout(&self, timeout: Duration) -> Result<T, RecvTimeoutError> {
        self.results.recv_timeout(timeout)
    }
}

impl<T> ResultSender<T> {
    /// Sends a result. Returns `false` if the query is cancelled.
    pub(crate) fn send(&self, result: T) -> bool {
        self.results.send(result).is_ok()
    }

    /// Sleeps until `deadline`. Returns `false` as soon as the query is cancelled.
    pub(crate) fn sleep_until(&self, deadline: Instant) -> bool {
        self.cancelled.recv_deadline(deadline) == Err(RecvTimeoutError::Timeout)
    }
}
