//! Makes blocking calls on threads of their own. librdkafka's metadata request has no asynchronous form.

use std::{task::Waker, time::Duration};

use crossbeam_channel::{Receiver, Sender, bounded};
use rdkafka::client::ClientContext;

use super::{code::ErrorCode, handle::Client};
use crate::util::thread::spawn_detached;

/// Equivalent calls, of which the first result counts. Each keeps its client alive until it returns.
pub(crate) struct BackgroundCalls<T> {
    sender: Sender<Result<T, ErrorCode>>,
    results: Receiver<Result<T, ErrorCode>>,
    waker: Waker,
}

impl<T: Send + 'static> BackgroundCalls<T> {
    /// A result calls `waker`.
    pub(crate) fn new(waker: Waker) -> Self {
        let (sender, results) = bounded(1);
        Self { sender, results, waker }
    }

    pub(crate) fn start(
        &self,
        client: &Client<impl ClientContext>,
        call: impl FnOnce(&Client) -> Result<T, ErrorCode> + Send + 'static,
    ) {
        let client = client.share();
        let sender = self.sender.clone();
        let waker = self.waker.clone();
        let thread = spawn_detached("zms-metadata", move || {
            let _late = sender.try_send(call(&client));
            waker.wake();
        });
        if thread.is_err() {
            let _late = self.sender.try_send(Err(ErrorCode::FAIL));
        }
    }

    /// Waits up to `timeout` for a result.
    pub(crate) fn result(&self, timeout: Duration) -> Option<Result<T, ErrorCode>> {
        if timeout.is_zero() { self.results.try_recv().ok() } else { self.results.recv_timeout(timeout).ok() }
    }
}
