//! Sends a consumer's offset commits one at a time.
//!
//! librdkafka retries each commit on its own, so with two in flight the older one can overwrite the newer. The commit
//! methods of the `rdkafka` crate have no timeout, and report success when only some partitions failed.

use std::{ptr, sync::Arc, task::Waker, time::Duration};

use rdkafka::{TopicPartitionList, client::ClientContext};

use super::{
    code::ErrorCode,
    handle::Client,
    list::{ListEntry, raw_entries},
    queue::WatchedQueue,
    raw::succeeded,
    sys,
};

/// The response to a commit, with an error code for each partition.
type Response = Result<Vec<ListEntry>, ErrorCode>;

/// The commits of one consumer. Must be dropped before its client.
#[derive(Default)]
pub(crate) struct CommitQueue {
    /// The reply queue of the commit that librdkafka holds, even if its caller has stopped waiting.
    in_flight: Option<WatchedQueue<Waker>>,
    /// The latest asynchronous commit, until `poll` has returned its response.
    latest: Option<AsyncCommit>,
    /// Called when a response arrives.
    pub(crate) waker: Option<Waker>,
}

enum AsyncCommit {
    Queued(TopicPartitionList),
    InFlight,
    Complete(Response),
}

impl CommitQueue {
    /// Starts an asynchronous commit. It replaces an earlier one that is still queued.
    pub(crate) fn begin(&mut self, client: &Client<impl ClientContext>, offsets: TopicPartitionList) {
        self.latest = Some(AsyncCommit::Queued(offsets));
        self.advance(client);
    }

    /// Returns the response to the latest asynchronous commit, once.
    pub(crate) fn poll(&mut self, client: &Client<impl ClientContext>) -> Option<Response> {
        self.advance(client);
        match self.latest.take()? {
            AsyncCommit::Complete(response) => Some(response),
            pending => {
                self.latest = Some(pending);
                None
            }
        }
    }

    /// Waits up to `timeout` for the commit in flight, then commits `offsets` and waits as long for the response.
    pub(crate) fn commit(
        &mut self,
        client: &Client<impl ClientContext>,
        offsets: &TopicPartitionList,
        timeout: Duration,
    ) -> Response {
        self.drain(timeout);
        if self.in_flight.is_some() {
            return Err(ErrorCode::OPERATION_TIMED_OUT);
        }
        self.send(client, offsets)?;
        self.receive(timeout).unwrap_or(Err(ErrorCode::OPERATION_TIMED_OUT))
    }

    /// Fails a queued commit, and waits up to `timeout` for the one in flight.
    pub(crate) fn drain(&mut self, timeout: Duration) {
        if matches!(self.latest, Some(AsyncCommit::Queued(_))) {
            self.latest = Some(AsyncCommit::Complete(Err(ErrorCode::OPERATION_TIMED_OUT)));
        }
        self.complete(timeout);
    }

    fn advance(&mut self, client: &Client<impl ClientContext>) {
        self.complete(Duration::ZERO);
        self.latest = match self.latest.take() {
            Some(AsyncCommit::Queued(offsets)) if self.in_flight.is_none() => {
                match self.send(client, &offsets) {
                    Ok(()) => Some(AsyncCommit::InFlight),
                    Err(code) => Some(AsyncCommit::Complete(Err(code))),
                }
            }
            unchanged => unchanged,
        };
    }

    fn complete(&mut self, timeout: Duration) {
        if let Some(response) = self.receive(timeout)
            && matches!(self.latest, Some(AsyncCommit::InFlight))
        {
            self.latest = Some(AsyncCommit::Complete(response));
        }
    }

    fn send(
        &mut self,
        client: &Client<impl ClientContext>,
        offsets: &TopicPartitionList,
    ) -> Result<(), ErrorCode> {
        let waker = self.waker.as_ref().unwrap_or(Waker::noop());
        let queue = WatchedQueue::new(client, Arc::new(waker.clone()));
        // SAFETY: the client, list and queue are alive, and the call copies the list. Without a callback the response is
        // an event on `queue`, to which the operation holds its own reference.
        succeeded(unsafe {
            sys::rd_kafka_commit_queue(
                client.native_ptr(),
                offsets.ptr(),
                queue.native_ptr(),
                None,
                ptr::null_mut(),
            )
        })?;
        self.in_flight = Some(queue);
        Ok(())
    }

    fn receive(&mut self, timeout: Duration) -> Option<Response> {
        let event = self.in_flight.as_ref()?.event(timeout)?.checked();
        // SAFETY: the list is null or belongs to the event, which is alive.
        let response =
            event.map(|event| unsafe { raw_entries(sys::rd_kafka_event_topic_partition_list(event.0)) });
        self.in_flight = None;
        Some(response)
    }
}
