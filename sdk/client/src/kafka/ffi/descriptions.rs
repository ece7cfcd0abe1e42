//! Keeps a client alive until its `DescribeCluster` requests have ended.
//!
//! librdkafka 2.16 dereferences a null pointer if a client is destroyed just as its main thread begins to
//! parse such a response. Every request ends by its timeout at the latest.

use std::{cell::Cell, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rdkafka::client::ClientContext;

use super::{
    event::Event,
    handle::Client,
    request::Queue,
    sys,
    timeout::{deadline, remaining},
};

/// The reply queue of describe requests whose caller may stop waiting. Must be dropped before its client.
pub(super) struct Descriptions {
    replies: Option<Replies>,
    abandoned: Abandoned,
}

impl Descriptions {
    pub(super) fn new(client: &Client<impl ClientContext>) -> Self {
        let queue = Queue::new(client);
        Self {
            replies: Some(Replies { queue, pending: Cell::new(0) }),
            abandoned: client.abandoned().clone(),
        }
    }

    /// Returns the queue for one more request, which the caller must send.
    pub(super) fn queue_for_request(&self) -> *mut sys::rd_kafka_queue_t {
        let replies = self.replies.as_ref().expect("taken only on drop");
        replies.pending.set(replies.pending.get() + 1);
        replies.queue.0
    }

    pub(super) fn has_pending(&self) -> bool {
        self.replies.as_ref().is_some_and(|replies| replies.pending.get() > 0)
    }

    /// Waits for the next response. Returns `None` after the timeout, or if no request is left.
    pub(super) fn next(&self, timeout: Duration) -> Option<Event> {
        self.replies.as_ref()?.next(timeout)
    }
}

impl Drop for Descriptions {
    fn drop(&mut self) {
        if let Some(replies) = self.replies.take().filter(|it| it.pending.get() > 0) {
            self.abandoned.0.lock().push(replies);
            // This keeps the list of a long-lived client short.
            self.abandoned.await_responses(Duration::ZERO);
        }
    }
}

struct Replies {
    queue: Queue,
    pending: Cell<usize>,
}

impl Replies {
    fn next(&self, timeout: Duration) -> Option<Event> {
        let left = self.pending.get().checked_sub(1)?;
        self.queue.event(timeout).inspect(|_| self.pending.set(left))
    }
}

/// The requests of one client that nobody waits for any more.
#[derive(Clone, Default)]
pub(super) struct Abandoned(Arc<Mutex<Vec<Replies>>>);

impl Abandoned {
    /// Discards the responses that arrive within `timeout`. Returns whether all requests have ended.
    pub(super) fn await_responses(&self, timeout: Duration) -> bool {
        let deadline = deadline(timeout);
        let mut all = self.0.lock();
        all.retain(|replies| {
            while replies.next(remaining(deadline)).is_some() {}
            replies.pending.get() > 0
        });
        all.is_empty()
    }
}

#[cfg(all(test, feature = "testing"))]
mod tests {
    use std::{thread, time::Instant};

    use rdkafka::client::DefaultClientContext;

    use super::*;
    use crate::{
        kafka::ffi::{AdminClient, ClusterRequests, Open, base_config},
        testing::MockCluster,
    };

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// A client releases its context when it is destroyed.
    #[test]
    fn a_dropped_client_is_destroyed_only_after_its_abandoned_request_has_ended() {
        let cluster = MockCluster::start(1).unwrap();
        cluster.create_topic("orders", 1).unwrap();
        cluster.all_brokers_down().unwrap();
        let mut config = base_config();
        config.set("bootstrap.servers", cluster.bootstrap());
        let admin = AdminClient::open(&config, &[], DefaultClientContext).unwrap();
        let context = Arc::downgrade(admin.client().context());
        ClusterRequests::new(&admin).ask(&[1].into(), 2 * TIMEOUT).unwrap();
        drop(admin);
        assert!(context.upgrade().is_some());

        cluster.all_brokers_up().unwrap();
        let started = Instant::now();
        while context.upgrade().is_some() {
            assert!(started.elapsed() < TIMEOUT, "the client was not destroyed");
            thread::sleep(Duration::from_millis(10));
        }
    }
}
