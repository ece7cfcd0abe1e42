//! What services hold to send: cheap to clone, one topic.

use std::{
    fmt,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use tokio::sync::oneshot;
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    producer::pool::{Bound, Level},
};

use super::{
    buffer::quota::{AcquireError, BufferPermit},
    pipeline::{
        delivery::{PendingRecord, Reply, SendContext, SendResult},
        first_route::RouteWait,
        topic::{Denied, Topic},
    },
    sending::Sending,
    status::{
        error::{Returned, SendError},
        stats::Counters,
    },
    topics::topic_ref::TopicRef,
};
use crate::{
    engine::{COPIED, FailureKind},
    message::{Message, Receipt},
    trace,
};

/// Sends to one topic, wherever it lives now. A clone costs a reference count; all clones share everything.
///
/// Messages of one key arrive in the order of their sends by one task, also when the topic changes cluster, unless
/// the old cluster stopped answering meanwhile (logged and counted).
#[derive(Clone)]
pub struct Producer {
    pub(crate) topic: TopicRef,
}

/// Counted for each message beside its data: what it is kept in here and in the client library, and its result to come.
/// As measured: see the test of memory.
pub(crate) const OVERHEAD: usize = 704 + trace::COST;
/// The same for each header.
const OF_A_HEADER: usize = 160;

impl Producer {
    pub(crate) fn new(topic: Arc<Topic>) -> Self {
        Self { topic: TopicRef::Open(topic) }
    }

    /// Sends a message and waits for the cluster's acknowledgement.
    ///
    /// Waits for room in the send buffer first, up to `max_block`. While the topic changes cluster the message waits,
    /// up to the delivery timeout. Handed to a client, it has the delivery timeout once more.
    ///
    /// Dropping the future before there is room sends nothing. Dropped later, the message may still be sent, and its
    /// room stays taken until its delivery report.
    ///
    /// # Errors
    /// [`SendError`]; it tells whether the message may have arrived, and gives it back if it was not handed over.
    pub async fn send(&self, message: Message) -> Result<Receipt, SendError> {
        match self.admit(cost(&message)).await {
            Ok(room) => self.accept(message, room).await,
            Err(Denied { no_room, waited }) => Err(self.refuse(no_room, message, waited)),
        }
    }

    /// Sends a message and calls back with its result, exactly once, on the client's own thread: the callback must not
    /// block. Its panics are caught and counted. Returns when there is room in the send buffer, which is the
    /// back-pressure; a message refused calls back before it returns.
    ///
    /// Dropping the future before there is room sends nothing and drops the callback uncalled.
    pub async fn send_with(&self, message: Message, callback: impl FnOnce(SendResult) + Send + 'static) {
        let admitted = self.admit(cost(&message)).await;
        let core = &self.topic.core;
        let reply = Reply::callback(callback, &core.callbacks);
        match admitted {
            Ok(room) => self.submit(message, room, reply),
            Err(Denied { no_room, waited }) => {
                reply.give(Err(self.refusal(no_room, message, waited)), &core.counters);
            }
        }
        if let TopicRef::Pending(request) = &self.topic {
            // A failed lookup has reached the callback when this returns.
            drop(Box::pin(request.finished()).await);
        }
    }

    /// Sends a message if there is room at once, and wants no result. Never waits. Messages that are dropped or fail
    /// are counted.
    pub fn send_oneway(&self, message: Message) {
        match self.topic.account.try_take(cost(&message)) {
            Ok(room) => self.submit(message, room, Reply::Nobody),
            Err(no_room) => {
                let refusal = self.refusal(no_room, message, Duration::ZERO);
                if !self.topic.drop_logged.swap(true, Ordering::Relaxed) {
                    tracing::warn!(%refusal, "a one-way message was dropped; further ones are only counted");
                }
                Reply::Nobody.give(Err(refusal), &self.topic.core.counters);
            }
        }
    }

    /// Sends a message if there is room at once; its result comes by the future returned, which may be dropped: the
    /// message is sent all the same. Never waits, so it may be called anywhere, also on threads without async.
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
    /// [`SendError`] when it is not taken: the buffer is full ([`BufferFull`](SendError::BufferFull)), the message too
    /// large, the handle closed, or no client can be opened. [`into_message`](SendError::into_message) gives it back
    /// unchanged.
    pub fn try_send(&self, message: Message) -> Result<Sending, SendError> {
        match self.topic.account.try_take(cost(&message)) {
            Ok(room) => self.accept(message, room).unless_refused(),
            Err(no_room) => Err(self.refuse(no_room, message, Duration::ZERO)),
        }
    }

    /// Sends a message if there is room at once, and calls back as [`send_with`](Self::send_with) does. Never waits; a
    /// message refused calls back before it returns.
    pub(crate) fn try_send_with(&self, message: Message, callback: impl FnOnce(SendResult) + Send + 'static) {
        let reply = Reply::callback(callback, &self.topic.core.callbacks);
        match self.topic.account.try_take(cost(&message)) {
            Ok(room) => self.submit(message, room, reply),
            Err(no_room) => {
                let refusal = self.refusal(no_room, message, Duration::ZERO);
                reply.give(Err(refusal), &self.topic.core.counters);
            }
        }
    }

    /// Waits until every message sent to the topic has its result and its callback has returned. That includes messages
    /// held for the first route or a change of cluster, and sends made meanwhile. Each ends within its
    /// delivery timeout, so this ends some time after the last send. Dropping the future changes nothing.
    pub async fn flush(&self) {
        if let Some(topic) = self.topic.in_use() {
            topic.idle().await;
        }
    }

    /// The topic.
    pub fn topic(&self) -> &TopicName {
        self.topic.name()
    }

    /// The cluster that the topic lives on now, as far as this handle knows. `None` before there is a route, and of a topic
    /// beyond the first 100 of the handle before its first message: see [`Zms::producer`](crate::Zms::producer).
    pub fn cluster(&self) -> Option<ClusterName> {
        self.topic.in_use()?.cluster()
    }

    /// Messages accepted and not yet reported, but for held ones.
    pub fn in_flight(&self) -> usize {
        self.topic.in_use().map_or(0, |topic| topic.gate.in_flight())
    }

    /// Fetches the topic's metadata, so that the first send does not wait for it; bounded, and a failure is only
    /// logged, for sends report it better.
    pub(crate) async fn warm(&self) {
        if let Some(active) = self.topic.active.load_full() {
            self.topic.warm(&active).await;
        }
    }

    /// Waits for room, and has what lingers sent meanwhile.
    pub(crate) async fn admit(&self, bytes: usize) -> Result<BufferPermit, Denied> {
        self.patiently(bytes, self.topic.admit(bytes)).await
    }

    /// Sends a message that has its room.
    pub(crate) fn accept(&self, message: Message, room: BufferPermit) -> Sending {
        let (parcel, sending) = self.parcel(message, room);
        self.topic.submit(parcel);
        sending
    }

    /// A message that has its room, and its result to come.
    pub(crate) fn parcel(&self, message: Message, room: BufferPermit) -> (PendingRecord, Sending) {
        let (caller, result) = oneshot::channel();
        (self.pack(message, room, Reply::Future(caller)), Sending::new(result, self.clone()))
    }

    fn submit(&self, message: Message, room: BufferPermit, reply: Reply) {
        self.topic.submit(self.pack(message, room, reply));
    }

    fn pack(&self, mut message: Message, room: BufferPermit, reply: Reply) -> PendingRecord {
        let trace = trace::SendSpan::begin(self.topic.name.as_str(), &mut message);
        let mut parcel = PendingRecord::new(message, SendContext::new(room, reply, trace));
        if let TopicRef::Pending(request) = &self.topic {
            parcel.route_wait =
                Some(Box::new(RouteWait::new(request.last_attempt, &self.topic.core.counters)));
        }
        parcel
    }

    /// Counts a message that was not taken; what its sender learns.
    pub(crate) fn refuse(&self, no_room: AcquireError, message: Message, waited: Duration) -> SendError {
        Counters::count(&self.topic.core.counters.not_sent);
        self.refusal(no_room, message, waited)
    }

    fn refusal(&self, no_room: AcquireError, message: Message, waited: Duration) -> SendError {
        let size = cost(&message);
        self.no_room(no_room, size, message, waited)
    }

    /// What its sender learns when there was no room for so many bytes. Counts as a failure of the topic.
    pub(crate) fn no_room(
        &self,
        no_room: AcquireError,
        size: usize,
        message: Message,
        waited: Duration,
    ) -> SendError {
        self.topic.figures.fail();
        let (topic, cluster) = (self.topic.name.clone(), self.topic.cluster());
        let message = Returned::from(message);
        match no_room {
            AcquireError::Closed => SendError::Closed { topic, cluster, message },
            AcquireError::Ever { limit, bound } => {
                let limited_by = match bound {
                    Bound::Topic => {
                        "the part of the send buffer that one topic may have; raise `buffer` or `topic_cap`"
                    }
                    Bound::Cluster => {
                        "the part of the send buffer that one cluster may have; raise `buffer` or `cluster_ceiling`"
                    }
                    Bound::Pool => {
                        "the send buffer less what is kept for other clusters; raise `buffer`, or lower `cluster_floor`"
                    }
                };
                SendError::TooLarge { topic, cluster, size, limit, limited_by, message }
            }
            AcquireError::InTime(cause) => {
                let Level { total, free, topic_cap } = self.topic.core.pool.level();
                let cause = Box::new(cause);
                SendError::BufferFull { topic, cluster, size, cause, total, topic_cap, free, waited, message }
            }
        }
    }

    /// For a result that got lost with its sender: only a crash inside the client does that.
    pub(crate) fn no_result(&self) -> SendError {
        let topic = self.topic.name.clone();
        let Some(cluster) = self.topic.cluster() else {
            return SendError::Closed { topic, cluster: None, message: Returned::default() };
        };
        let reason = "the client dropped the send".to_owned();
        SendError::Unknown { topic, cluster, partition: None, kind: FailureKind::Other, reason }
    }
}

/// What a message takes of the send buffer: about what it takes of memory until its report. Key and headers are there
/// twice, for the client library copies them; the payload of a small one too.
pub(crate) fn cost(message: &Message) -> usize {
    let size = message.size();
    let payload = message.payload.as_ref().map_or(0, Bytes::len);
    let copied = if size > COPIED { size - payload } else { size };
    let beside = OVERHEAD + OF_A_HEADER * message.headers.len();
    size.saturating_add(copied).saturating_add(beside)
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
