//! A librdkafka consumer.

use std::{iter, ptr, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use rdkafka::{
    ClientConfig, Offset, TopicPartitionList,
    client::DefaultClientContext,
    error::{KafkaError, KafkaResult},
    types::RDKafkaType,
};

use super::{
    ThrottleHandler,
    client::{Open, create},
    code::ErrorCode,
    commit::CommitQueue,
    event::{ClientError, Event},
    handle::Client,
    interceptor::Interceptor,
    list::{ListEntry, entries},
    raw::{succeeded, take_error, text},
    record::MessageRef,
    request::Queue,
    sys,
    timeout::milliseconds,
    topic_handles::topic_handle,
};

/// A consumer with a `group.id`. Dropping it closes it, which blocks until it has left its group.
pub(crate) struct Consumer<C: RebalanceHandler> {
    // Both are dropped before the client.
    events: Queue,
    commits: Mutex<CommitQueue>,
    client: Client<C>,
}

/// The context of a [`Consumer`].
pub(crate) trait RebalanceHandler: ThrottleHandler {
    /// Must assign or unassign the partitions. Called while the consumer is polled or dropped.
    fn rebalance(&self, consumer: &Consumer<Self>, event: Rebalance, list: &mut TopicPartitionList);
}

/// For consumers that never subscribe: their only rebalance is the revocation on close.
impl RebalanceHandler for DefaultClientContext {
    fn rebalance(&self, consumer: &Consumer<Self>, _: Rebalance, _: &mut TopicPartitionList) {
        let _ = consumer.unassign();
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rebalance {
    Assign,
    Revoke,
}

impl<C: RebalanceHandler> Open<C> for Consumer<C> {
    fn open(config: &ClientConfig, interceptors: &[Arc<dyn Interceptor>], context: C) -> KafkaResult<Self> {
        let events = sys::RD_KAFKA_EVENT_REBALANCE | sys::RD_KAFKA_EVENT_OFFSET_COMMIT;
        let client = create(config, interceptors, RDKafkaType::RD_KAFKA_CONSUMER, events, context)?;
        // SAFETY: the client is alive. Without a group the first call does nothing and the second returns null.
        let queue = unsafe {
            sys::rd_kafka_poll_set_consumer(client.native_ptr());
            sys::rd_kafka_queue_get_consumer(client.native_ptr())
        };
        if queue.is_null() {
            return Err(KafkaError::ClientCreation("a consumer needs a group.id".to_owned()));
        }
        Ok(Self { events: Queue(queue), commits: Mutex::default(), client })
    }
}

impl<C: RebalanceHandler> Consumer<C> {
    pub(crate) fn client(&self) -> &Client<C> {
        &self.client
    }

    pub(crate) fn context(&self) -> &Arc<C> {
        self.client.context()
    }

    pub(crate) fn commits(&self) -> MutexGuard<'_, CommitQueue> {
        self.commits.lock()
    }

    /// Serves at most one event, and passes a message to `read`. `None` unless the event was a message or an error.
    pub(crate) fn poll<T>(
        &self,
        timeout: Duration,
        read: impl FnOnce(MessageRef<'_>) -> T,
    ) -> Option<Result<T, ClientError>> {
        self.client.serve_log();
        let event = self.events.poll(timeout)?;
        match event.kind() {
            sys::RD_KAFKA_EVENT_FETCH => {
                // SAFETY: the message belongs to the event, which outlives `read`.
                let message = unsafe { MessageRef::fetched(event.next_message()?) };
                Some(message.error().map_or_else(|| Ok(read(message)), |code| Err(code.into())))
            }
            sys::RD_KAFKA_EVENT_REBALANCE => self.rebalance(&event).err().map(|code| Err(code.into())),
            _ => event.client_error().map(Err),
        }
    }

    /// Takes the errors reported since the last call. Drops any other event, so it is only for a consumer
    /// that has joined no group and whose partitions have their own queues.
    pub(crate) fn errors(&self) -> impl Iterator<Item = ClientError> {
        self.client.serve_log();
        iter::from_fn(|| self.events.poll(Duration::ZERO)).filter_map(|event| event.client_error())
    }

    fn rebalance(&self, event: &Event) -> Result<(), ErrorCode> {
        let kind = match event.code() {
            ErrorCode::ASSIGN_PARTITIONS => Rebalance::Assign,
            ErrorCode::REVOKE_PARTITIONS => Rebalance::Revoke,
            code => return Err(code),
        };
        let mut list = TopicPartitionList::new();
        // SAFETY: librdkafka allocated both lists and only this thread uses them, so each owner can free the other's
        // elements. Unlike a copy by name, the swap keeps the topic ids that the group protocol `consumer` needs.
        unsafe {
            let partitions = sys::rd_kafka_event_topic_partition_list(event.0);
            if !partitions.is_null() {
                ptr::swap(list.ptr(), partitions);
            }
        }
        self.context().rebalance(self, kind, &mut list);
        Ok(())
    }

    pub(crate) fn subscribe(&self, topic: &str) -> Result<(), ErrorCode> {
        let mut list = TopicPartitionList::new();
        list.add_topic_unassigned(topic);
        // SAFETY: the client and the list are alive during the call.
        succeeded(unsafe { sys::rd_kafka_subscribe(self.client.native_ptr(), list.ptr()) })
    }

    pub(crate) fn unsubscribe(&self) {
        // SAFETY: the client is alive.
        let _ = unsafe { sys::rd_kafka_unsubscribe(self.client.native_ptr()) };
    }

    pub(crate) fn is_cooperative(&self) -> bool {
        // SAFETY: the client is alive, and the string is static or null.
        unsafe { text(sys::rd_kafka_rebalance_protocol(self.client.native_ptr())) == "COOPERATIVE" }
    }

    pub(crate) fn assignment_lost(&self) -> bool {
        // SAFETY: the client is alive.
        unsafe { sys::rd_kafka_assignment_lost(self.client.native_ptr()) == 1 }
    }

    pub(crate) fn unassign(&self) -> Result<(), ErrorCode> {
        // SAFETY: the client is alive; null clears the assignment.
        succeeded(unsafe { sys::rd_kafka_assign(self.client.native_ptr(), ptr::null()) })
    }

    pub(crate) fn assign(&self, list: &TopicPartitionList) -> Result<(), ErrorCode> {
        // SAFETY: the client and the list are alive during the call.
        succeeded(unsafe { sys::rd_kafka_assign(self.client.native_ptr(), list.ptr()) })
    }

    pub(crate) fn pause(&self, list: &TopicPartitionList) -> Result<(), ErrorCode> {
        // SAFETY: the client and the list are alive during the call.
        succeeded(unsafe { sys::rd_kafka_pause_partitions(self.client.native_ptr(), list.ptr()) })
    }

    pub(crate) fn resume(&self, list: &TopicPartitionList) -> Result<(), ErrorCode> {
        // SAFETY: the client and the list are alive during the call.
        succeeded(unsafe { sys::rd_kafka_resume_partitions(self.client.native_ptr(), list.ptr()) })
    }

    pub(crate) fn incremental_assign(&self, list: &TopicPartitionList) -> Result<(), ErrorCode> {
        // SAFETY: the client and the list are alive during the call, and the caller owns the error.
        unsafe { take_error(sys::rd_kafka_incremental_assign(self.client.native_ptr(), list.ptr())) }
    }

    pub(crate) fn incremental_unassign(&self, list: &TopicPartitionList) -> Result<(), ErrorCode> {
        // SAFETY: the client and the list are alive during the call, and the caller owns the error.
        unsafe { take_error(sys::rd_kafka_incremental_unassign(self.client.native_ptr(), list.ptr())) }
    }

    pub(crate) fn committed(
        &self,
        list: &mut TopicPartitionList,
        timeout: Duration,
    ) -> Result<Vec<ListEntry>, ErrorCode> {
        // SAFETY: the client and the list are alive during the call, which writes the results into the list.
        succeeded(unsafe {
            sys::rd_kafka_committed(self.client.native_ptr(), list.ptr(), milliseconds(timeout))
        })?;
        Ok(entries(list))
    }

    pub(crate) fn offsets_for_times(
        &self,
        list: &mut TopicPartitionList,
        timeout: Duration,
    ) -> Result<Vec<ListEntry>, ErrorCode> {
        // SAFETY: the client and the list are alive during the call, which writes the results into the list.
        succeeded(unsafe {
            sys::rd_kafka_offsets_for_times(self.client.native_ptr(), list.ptr(), milliseconds(timeout))
        })?;
        Ok(entries(list))
    }

    /// With a zero timeout the seek completes in the background.
    pub(crate) fn seek(
        &self,
        topic: &str,
        partition: i32,
        offset: Offset,
        timeout: Duration,
    ) -> Result<(), ErrorCode> {
        let offset = offset.to_raw().ok_or(ErrorCode::INVALID_ARGUMENT)?;
        let topic = topic_handle(&self.client, topic)?;
        // SAFETY: the topic handle is alive during the call.
        succeeded(unsafe { sys::rd_kafka_seek(topic.0, partition, offset, milliseconds(timeout)) })
    }

    /// Seeks in the background. For an entry with a leader epoch, librdkafka first asks the leader where that
    /// epoch ends, and continues there if the log has been truncated below the entry's offset.
    pub(crate) fn seek_partitions(&self, list: &mut TopicPartitionList) -> Result<(), ErrorCode> {
        // SAFETY: the client and the list are alive during the call, and the caller owns the error.
        unsafe { take_error(sys::rd_kafka_seek_partitions(self.client.native_ptr(), list.ptr(), 0)) }
    }
}

/// A result of [`Consumer::fetch`].
pub(crate) enum Fetched<'a> {
    Record(MessageRef<'a>),
    /// The consumer has read everything below `offset`, which is the partition's current end.
    End {
        partition: i32,
        offset: i64,
    },
}

impl Consumer<DefaultClientContext> {
    /// Like [`poll`](Self::poll), but also passes the ends of partitions to `read`. Needs `enable.partition.eof`.
    pub(crate) fn fetch<T>(
        &self,
        timeout: Duration,
        read: impl FnOnce(Fetched<'_>) -> T,
    ) -> Result<Option<T>, ClientError> {
        let Some(event) = self.events.poll(timeout) else { return Ok(None) };
        if event.kind() == sys::RD_KAFKA_EVENT_FETCH {
            let Some(message) = event.next_message() else { return Ok(None) };
            // SAFETY: the message belongs to the event, which outlives `read`.
            let message = unsafe { MessageRef::new(message) };
            return message
                .error()
                .map_or_else(|| Ok(Some(read(Fetched::Record(message)))), |code| Err(code.into()));
        }
        if event.code() != ErrorCode::PARTITION_EOF {
            return event.client_error().map_or(Ok(None), Err);
        }
        // SAFETY: the event is alive. The entry is null or ours, and is destroyed once.
        let end = unsafe {
            let entry = sys::rd_kafka_event_topic_partition(event.0);
            if entry.is_null() {
                return Ok(None);
            }
            let end = Fetched::End { partition: (*entry).partition, offset: (*entry).offset };
            sys::rd_kafka_topic_partition_destroy(entry);
            end
        };
        Ok(Some(read(end)))
    }
}

impl<C: RebalanceHandler> Drop for Consumer<C> {
    fn drop(&mut self) {
        let client = self.client.native_ptr();
        // SAFETY: the client and its queue are alive, and the caller owns the error.
        if unsafe { take_error(sys::rd_kafka_consumer_close_queue(client, self.events.0)) }.is_err() {
            // After a fatal error a consumer can only be destroyed.
            return;
        }
        // SAFETY: the client is alive.
        while unsafe { sys::rd_kafka_consumer_closed(client) } == 0 {
            self.poll(Duration::from_millis(100), |_| ());
        }
    }
}
