//! [`Producer`], the handle by which a service sends to one topic.

use std::{fmt, pin::pin, time::Duration};

use futures_util::FutureExt as _;
use tokio::{sync::oneshot, time::Instant};
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    producer::pool::{Bound, Cause, Level},
};

use super::{
    buffer::{AcquireError, BufferPermit, footprint},
    clients::FlushGuard,
    pipeline::{Caller, PendingRecord, Reply, Respond, RouteWait, SendContext, SendResult},
    sending::Sending,
    status::{Returned, SendError, WaitGuard},
    topics::TopicRef,
};
use crate::{
    message::{Message, Receipt},
    trace,
};

/// Sends messages to one topic, on whichever cluster the topic is routed to. Clones are cheap and share all state.
///
/// Messages with the same key arrive in the order in which one task sent them, even when the topic changes cluster. The
/// exception is a switch away from a cluster that has stopped responding, which is logged and counted.
#[derive(Clone)]
pub struct Producer {
    pub(super) topic: TopicRef,
}

/// A failure to acquire buffer memory, and the time spent waiting for it.
#[derive(Clone)]
pub(super) struct AcquireFailure {
    pub(super) error: AcquireError,
    pub(super) waited: Duration,
}

impl Producer {
    pub(crate) fn new(topic: TopicRef) -> Self {
        Self { topic }
    }

    /// Sends a message and waits for the cluster's acknowledgement.
    ///
    /// The call first waits up to `max_block` for memory in the send buffer. While the topic changes cluster, the message
    /// is held for up to the delivery timeout. That timeout starts again when the message is handed to a client.
    ///
    /// If the future is dropped before it has memory, nothing is sent. If it is dropped later, the message may still be
    /// sent, and keeps its memory until the delivery report.
    ///
    /// # Errors
    /// [`SendError`] tells whether the message may have arrived, and returns the message if no client got it.
    pub async fn send(&self, message: Message) -> Result<Receipt, SendError> {
        match self.stage(message) {
            Ok(sending) => sending.await,
            Err(message) => self.send_alone(message).await,
        }
    }

    pub(super) async fn send_alone(&self, message: Message) -> SendResult {
        match self.acquire(footprint(&message)).await {
            Ok(permit) => self.start_send(message, permit).await,
            Err(failure) => Err(self.reject(failure, message)),
        }
    }

    /// Sends a message and calls `callback` with the result, exactly once.
    ///
    /// The future completes when the message has memory in the send buffer, which provides backpressure. The callback runs
    /// on the client's thread and must not block; its panics are caught and counted. If the message is not accepted, the
    /// callback runs before the future completes.
    ///
    /// If the future is dropped before it has memory, nothing is sent and the callback is not called.
    pub async fn send_with(&self, mut message: Message, callback: impl FnOnce(SendResult) + Send + 'static) {
        if let Some(reservation) = self.topic.reserve(&(&message).into(), false) {
            return reservation.fill(&mut message, callback);
        }
        self.send_alone_with(message, callback).await;
    }

    pub(super) async fn send_alone_with(&self, message: Message, callback: impl Respond) {
        let permit = self.acquire(footprint(&message)).await;
        self.submit_with_callback(message, permit, callback);
        if let TopicRef::Pending(request) = &self.topic {
            // A failed lookup has reached the callback when this returns.
            drop(Box::pin(request.finished()).await);
        }
    }

    /// Sends a message without waiting and without reporting the result. The message is dropped if the send buffer is
    /// full. Dropped and failed messages are counted, and logged in at most one warning every 10 s.
    pub fn send_oneway(&self, mut message: Message) {
        if let Some(reservation) = self.topic.reserve(&(&message).into(), false) {
            return reservation.fill(&mut message, Reply::OneWay);
        }
        match self.try_acquire(footprint(&message)) {
            Ok(permit) => self.topic.submit(self.record(message, permit, Reply::OneWay)),
            Err(failure) => {
                let error = self.buffer_error(failure, footprint(&message), message);
                Reply::OneWay.fail(error, &self.topic.shared.counters);
            }
        }
    }

    /// Sends a message if the send buffer has memory for it now, and returns a future for the result.
    ///
    /// This never waits, so it can be called from any thread. The message is sent even if the future is dropped.
    ///
    /// ```
    /// # async fn example(producer: zms_sdk::Producer) {
    /// use zms_sdk::{Message, SendError};
    ///
    /// match producer.try_send(Message::new("paid").key("order-42")) {
    ///     Ok(sending) => println!("{:?}", sending.await),
    ///     Err(error @ SendError::BufferFull { .. }) => {
    ///         println!("shed load, keep it, or wait with `send`: {error}");
    ///         let _message = error.into_message();
    ///     }
    ///     Err(error) => println!("{error}"),
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the buffer is full ([`BufferFull`](SendError::BufferFull)), the message is too large, the handle is
    /// closed, or no client can be opened. [`into_message`](SendError::into_message) returns the message unchanged.
    pub fn try_send(&self, message: Message) -> Result<Sending, SendError> {
        self.stage(message).or_else(|message| self.try_send_alone(message))
    }

    /// Like [`try_send`](Self::try_send), for a caller that will wait for memory. A full buffer is no
    /// failure.
    #[expect(clippy::result_large_err, reason = "a refused message goes back to its owner")]
    pub(crate) fn offer(&self, message: Message) -> Result<Sending, Message> {
        self.stage(message).or_else(|message| match self.try_acquire(footprint(&message)) {
            Ok(permit) => Ok(self.start_send(message, permit)),
            Err(_) => Err(message),
        })
    }

    pub(super) fn try_send_alone(&self, message: Message) -> Result<Sending, SendError> {
        match self.try_acquire(footprint(&message)) {
            Ok(permit) => self.start_send(message, permit).unless_failed(),
            Err(failure) => Err(self.reject(failure, message)),
        }
    }

    /// Like [`send_with`](Self::send_with), but fails instead of waiting for memory.
    pub(crate) fn try_send_with(&self, message: Message, callback: impl FnOnce(SendResult) + Send + 'static) {
        self.topic.flush_staged();
        let permit = self.try_acquire(footprint(&message));
        self.submit_with_callback(message, permit, Reply::Internal(Box::new(callback)));
    }

    /// Waits until every message sent to the topic has its result and its callback has returned.
    ///
    /// That includes messages that are held for the first route or for a change of cluster, and messages that are sent
    /// during the wait. The delivery timeout bounds each of them. Dropping the future has no effect on them.
    pub async fn flush(&self) {
        if let Some(pipeline) = self.topic.in_use() {
            pipeline.flush().await;
        }
    }

    /// Returns the topic's name.
    pub fn topic(&self) -> &TopicName {
        self.topic.name()
    }

    /// Returns the cluster that this handle currently sends the topic to.
    ///
    /// Returns `None` until there is a route. Topics beyond the handle's first 100 have none before their first message:
    /// see [`Zms::producer`](crate::Zms::producer).
    pub fn cluster(&self) -> Option<ClusterName> {
        self.topic.in_use()?.cluster()
    }

    /// Returns `true` unless the topic's client is known to send uncompressed batches.
    pub(crate) fn compresses(&self) -> bool {
        self.topic.binding().is_none_or(|binding| binding.lease.key().compresses())
    }

    /// Returns the number of messages that wait for their delivery report. Held messages are not included.
    pub fn in_flight(&self) -> usize {
        self.topic.in_use().map_or(0, |pipeline| pipeline.staged() + pipeline.in_flight())
    }

    /// Waits up to `max_block` for memory in the send buffer.
    pub(super) async fn acquire(&self, bytes: usize) -> Result<BufferPermit, AcquireFailure> {
        let mut started = None;
        let deadline = || *started.insert(Instant::now()) + self.topic.shared.config.options.max_block;
        let result = self.flushing_early(bytes, self.topic.quota.acquire(bytes, deadline)).await;
        result.map_err(|error| AcquireFailure {
            error,
            waited: started.map_or(Duration::ZERO, |at| at.elapsed()),
        })
    }

    pub(super) fn try_acquire(&self, bytes: usize) -> Result<BufferPermit, AcquireFailure> {
        self.topic.quota.try_acquire(bytes).map_err(|error| AcquireFailure { error, waited: Duration::ZERO })
    }

    /// Awaits a request for memory. The clients are flushed early only if the first poll finds that it has to wait.
    pub(super) async fn flushing_early<T>(&self, bytes: usize, request: impl Future<Output = T>) -> T {
        let mut request = pin!(request);
        if let Some(ready) = request.as_mut().now_or_never() {
            return ready;
        }
        let _waiting = self.begin_memory_wait(bytes);
        request.await
    }

    /// Counts a wait for memory, and flushes the clients whose records are in the way, until the guards are dropped.
    pub(super) fn begin_memory_wait(&self, bytes: usize) -> (Vec<FlushGuard>, WaitGuard<'_>) {
        let (shared, cause) = (&self.topic.shared, self.topic.quota.wait_cause(bytes));
        let wait = shared.counters.waits.memory(&cause).wait();
        let flushes = match cause {
            Cause::Topic { .. } => self
                .topic
                .binding()
                .iter()
                .map(|binding| binding.lease.flush_early(&shared.runtime))
                .collect(),
            Cause::Cluster { cluster, .. } => shared.clients.flush_early(cluster.as_ref()),
            _ => shared.clients.flush_early(None),
        };
        (flushes, wait)
    }

    /// Copies a message into the topic's open block, or returns it if it has to be sent by itself.
    #[inline]
    #[expect(clippy::result_large_err, reason = "a refused message goes back to its owner")]
    pub(super) fn stage(&self, mut message: Message) -> Result<Sending, Message> {
        let Some(reservation) = self.topic.reserve(&(&message).into(), true) else { return Err(message) };
        let (reply, sending) = self.channel();
        reservation.fill(&mut message, reply);
        Ok(sending)
    }

    /// Like [`stage`](Self::stage), but passes the result to `respond`. A refusal returns `caller`.
    pub(crate) fn stage_with<T: Send + 'static>(
        &self,
        message: &mut Message,
        caller: T,
        respond: impl FnOnce(T, SendResult) + Send + 'static,
    ) -> Result<(), T> {
        let Some(reservation) = self.topic.reserve(&(&*message).into(), false) else { return Err(caller) };
        reservation.fill(message, move |result| respond(caller, result));
        Ok(())
    }

    pub(super) fn channel(&self) -> (Reply, Sending) {
        let (caller, result) = oneshot::channel();
        (Reply::Future(caller), Sending::new(result, self.topic.clone()))
    }

    /// Submits a message that has its memory.
    pub(super) fn start_send(&self, message: Message, permit: BufferPermit) -> Sending {
        let (record, sending) = self.awaitable_record(message, permit);
        self.topic.submit(record);
        sending
    }

    fn submit_with_callback(
        &self,
        message: Message,
        permit: Result<BufferPermit, AcquireFailure>,
        callback: impl Respond,
    ) {
        let reply = callback.into_reply();
        match permit {
            Ok(permit) => self.topic.submit(self.record(message, permit, reply)),
            Err(failure) => {
                reply.fail(
                    self.buffer_error(failure, footprint(&message), message),
                    &self.topic.shared.counters,
                );
            }
        }
    }

    pub(super) fn awaitable_record(
        &self,
        message: Message,
        permit: BufferPermit,
    ) -> (PendingRecord, Sending) {
        let (reply, sending) = self.channel();
        (self.record(message, permit, reply), sending)
    }

    fn record(&self, mut message: Message, permit: BufferPermit, reply: Reply) -> PendingRecord {
        let trace = trace::SendSpan::begin(self.topic.name.as_str(), &mut message);
        let mut record = PendingRecord::new(message, SendContext::new(permit, Caller { reply, trace }));
        if let TopicRef::Pending(request) = &self.topic {
            record.route_wait =
                Some(Box::new(RouteWait::new(request.last_attempt, &self.topic.shared.counters)));
        }
        record
    }

    /// Counts a message that got no memory as not sent, and returns its error.
    pub(super) fn reject(&self, failure: AcquireFailure, message: Message) -> SendError {
        self.topic.shared.counters.not_sent.increment();
        self.buffer_error(failure, footprint(&message), message)
    }

    /// Builds the error for a failed request of `size` bytes, and counts it in the topic's metrics.
    pub(super) fn buffer_error(&self, failure: AcquireFailure, size: usize, message: Message) -> SendError {
        self.topic.meter.record_failure();
        let (topic, cluster, message) =
            (self.topic.name.clone(), self.topic.cluster(), Returned::from(message));
        match failure.error {
            AcquireError::Closed => SendError::Closed { topic, cluster, message },
            AcquireError::TooLarge { limit, bound } => {
                let limited_by = match bound {
                    Bound::Topic => "one topic's share of the send buffer; raise `buffer` or `topic_cap`",
                    Bound::Cluster => {
                        "one cluster's share of the send buffer; raise `buffer` or `cluster_ceiling`"
                    }
                    Bound::Pool => {
                        "the send buffer minus other clusters' floors; raise `buffer`, or lower `cluster_floor`"
                    }
                };
                SendError::TooLarge { topic, cluster, size, limit, limited_by, message }
            }
            AcquireError::Full(cause) => {
                let Level { total, free, topic_cap } = self.topic.shared.pool.memory_level();
                let (cause, waited) = (Box::new(cause), failure.waited);
                SendError::BufferFull { topic, cluster, size, cause, total, topic_cap, free, waited, message }
            }
        }
    }
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer")
            .field("topic", self.topic())
            .field("cluster", &self.cluster())
            .field("in_flight", &self.in_flight())
            .finish_non_exhaustive()
    }
}
