//! librdkafka queues with a wake-up callback, read in batches.

use std::{
    ffi::{CString, c_void},
    mem::ManuallyDrop,
    ptr,
    sync::Arc,
    task::Waker,
    time::Duration,
};

use rdkafka::client::ClientContext;

use super::{event::Event, handle::Client, record::MessageRef, request::Queue, sys};

/// The callback for a queue that becomes non-empty.
pub(crate) trait Wake: Send + Sync {
    /// Runs on a librdkafka thread under the queue's lock, so it must be short and must not call librdkafka.
    fn wake(&self);
}

impl Wake for Waker {
    fn wake(&self) {
        self.wake_by_ref();
    }
}

/// A queue that wakes `W` when it becomes non-empty.
pub(crate) struct WatchedQueue<W: Wake> {
    queue: *mut sys::rd_kafka_queue_t,
    /// librdkafka holds a raw pointer to it while the callback is set.
    _wake: Arc<W>,
}

// SAFETY: librdkafka's queues are thread-safe, and this handle is one reference to one of them.
unsafe impl<W: Wake> Send for WatchedQueue<W> {}

impl<W: Wake> WatchedQueue<W> {
    /// Returns a partition's queue, and detaches it from the consumer's queue. `None` if the topic name is not a valid C
    /// string.
    pub(crate) fn of_partition(
        client: &Client<impl ClientContext>,
        topic: &str,
        partition: i32,
        wake: Arc<W>,
    ) -> Option<Self> {
        let topic = CString::new(topic).ok()?;
        // SAFETY: the client is alive while borrowed, and the name lives through the call, which copies it.
        let queue =
            unsafe { sys::rd_kafka_queue_get_partition(client.native_ptr(), topic.as_ptr(), partition) };
        if queue.is_null() {
            return None;
        }
        let queue = Self::watched(queue, wake);
        queue.detach();
        Some(queue)
    }

    /// Returns the consumer's event queue, for watching only. Reading it here would complete rebalances without the
    /// listener.
    pub(crate) fn of_events(client: &Client<impl ClientContext>, wake: Arc<W>) -> Option<Self> {
        // SAFETY: the client is alive while borrowed.
        let queue = unsafe { sys::rd_kafka_queue_get_consumer(client.native_ptr()) };
        (!queue.is_null()).then(|| Self::watched(queue, wake))
    }

    /// Creates a queue for responses, or for the messages of other queues.
    pub(crate) fn new(client: &Client<impl ClientContext>, wake: Arc<W>) -> Self {
        // SAFETY: the client is alive while borrowed.
        Self::watched(unsafe { sys::rd_kafka_queue_new(client.native_ptr()) }, wake)
    }

    fn watched(queue: *mut sys::rd_kafka_queue_t, wake: Arc<W>) -> Self {
        let opaque = Arc::as_ptr(&wake).cast_mut().cast::<c_void>();
        // SAFETY: the queue is alive. `opaque` stays valid until the callback is taken back in `drop`: `wake` is kept.
        unsafe { sys::rd_kafka_queue_cb_event_enable(queue, Some(woken::<W>), opaque) };
        Self { queue, _wake: wake }
    }

    pub(super) fn native_ptr(&self) -> *mut sys::rd_kafka_queue_t {
        self.queue
    }

    /// Waits for an event of a reply queue, or returns `None` after the timeout.
    pub(super) fn event(&self, timeout: Duration) -> Option<Event> {
        // The reference to the queue stays with `self`.
        ManuallyDrop::new(Queue(self.queue)).event(timeout)
    }

    /// Moves the queue's present and future contents to another queue of the same client.
    pub(crate) fn forward_to(&self, destination: &WatchedQueue<impl Wake>) {
        // SAFETY: both queues are alive, and librdkafka takes its own reference to the destination.
        unsafe { sys::rd_kafka_queue_forward(self.queue, destination.queue) }
    }

    /// Makes the queue keep its future contents.
    pub(crate) fn detach(&self) {
        // SAFETY: the queue is alive until `self` is dropped.
        unsafe { sys::rd_kafka_queue_forward(self.queue, ptr::null_mut()) }
    }

    /// Returns the number of queued operations.
    pub(crate) fn len(&self) -> usize {
        // SAFETY: the queue is alive until `self` is dropped.
        unsafe { sys::rd_kafka_queue_length(self.queue) }
    }

    /// Drops all queued messages.
    pub(crate) fn discard(&self) {
        while self.take(Messages::MAX).len() == Messages::MAX {}
    }

    /// Takes up to `max` messages, and at most [`Messages::MAX`]. Fewer mean that the queue was drained.
    pub(crate) fn take(&self, max: usize) -> Messages {
        let mut taken = [ptr::null_mut(); Messages::MAX];
        // SAFETY: the queue is alive until `self` is dropped, and there is room for what is asked for.
        let count = unsafe {
            sys::rd_kafka_consume_batch_queue(self.queue, 0, taken.as_mut_ptr(), max.min(Messages::MAX))
        };
        let taken = taken[..usize::try_from(count).unwrap_or(0)].iter();
        // SAFETY: librdkafka filled in this many. They live until the result is dropped, which lends them no longer.
        Messages(taken.map(|message| unsafe { MessageRef::fetched(*message) }).collect())
    }
}

impl<W: Wake> Drop for WatchedQueue<W> {
    fn drop(&mut self) {
        // SAFETY: the queue is alive and its reference given back once. Callbacks run under the queue's lock, which the
        // first call takes: after it none runs any more, so that `wake` may go.
        unsafe {
            sys::rd_kafka_queue_cb_event_enable(self.queue, None, ptr::null_mut());
            sys::rd_kafka_queue_destroy(self.queue);
        }
    }
}

unsafe extern "C" fn woken<W: Wake>(_: *mut sys::rd_kafka_t, opaque: *mut c_void) {
    // SAFETY: `opaque` is the `W` that `watched` gave, which outlives the callback.
    unsafe { &*opaque.cast::<W>() }.wake();
}

/// Messages taken from a queue, and released on drop. They must not outlive the poll that took them, because a consumer
/// cannot be destroyed while one exists.
pub(crate) struct Messages(Vec<MessageRef<'static>>);

impl Messages {
    /// The largest batch.
    pub(crate) const MAX: usize = 256;

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn as_slice(&self) -> &[MessageRef<'_>] {
        &self.0
    }
}

impl Drop for Messages {
    fn drop(&mut self) {
        for message in &self.0 {
            // SAFETY: taken from the queue, and destroyed once.
            unsafe { sys::rd_kafka_message_destroy(message.as_ptr()) };
        }
    }
}
