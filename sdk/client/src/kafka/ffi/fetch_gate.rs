//! Stops librdkafka from fetching a partition, without discarding a response as a pause does.
//!
//! With `queued.min.messages=1`, librdkafka does not fetch a partition while its queue holds anything. If the
//! queue is forwarded, librdkafka looks at the destination instead.
//!
//! The upstream report about pauses is <https://github.com/confluentinc/librdkafka/issues/5343>.

use std::{ptr, sync::Arc, task::Waker};

use rdkafka::client::ClientContext;

use super::{
    handle::Client,
    queue::{Wake, WatchedQueue},
    sys,
};

/// Must be dropped before its client.
pub(crate) struct FetchGate {
    /// Holds one event that is never read.
    occupied: WatchedQueue<Waker>,
    received: WatchedQueue<Waker>,
}

impl FetchGate {
    pub(crate) fn new(client: &Client<impl ClientContext>) -> Self {
        let queue = || WatchedQueue::new(client, Arc::new(Waker::noop().clone()));
        let occupied = queue();
        // SAFETY: the client and the queue are alive, and the collection is destroyed once. For an empty
        // collection, librdkafka queues the result at once and sends no request.
        unsafe {
            let topics = sys::rd_kafka_TopicCollection_of_topic_names(ptr::null_mut(), 0);
            sys::rd_kafka_DescribeTopics(client.native_ptr(), topics, ptr::null(), occupied.native_ptr());
            sys::rd_kafka_TopicCollection_destroy(topics);
        }
        Self { occupied, received: queue() }
    }

    /// Stops the fetches of a partition whose queue is not empty, until that queue is
    /// [detached](WatchedQueue::detach). Returns the queue's contents, which the caller must drain.
    pub(crate) fn close(&self, partition: &WatchedQueue<impl Wake>) -> &WatchedQueue<Waker> {
        // The first call moves the contents, so librdkafka never sees an empty queue.
        partition.forward_to(&self.received);
        partition.forward_to(&self.occupied);
        &self.received
    }

    /// Returns `false` if something has arrived for a partition while its gate was closed. That happens if an
    /// error was queued during a fetch. The client's later records may then follow a gap.
    pub(crate) fn is_intact(&self) -> bool {
        self.occupied.len() <= 1
    }
}
