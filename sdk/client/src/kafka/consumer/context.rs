//! The client context of a consumer, which handles rebalances.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

use parking_lot::Mutex;
use rdkafka::{ClientContext, TopicPartitionList, config::RDKafkaLogLevel};

use super::{
    backlog_reader::ReaderFactory, control::Control, poll_waker::PollWaker, prefetch::Prefetch,
    session::Session,
};
use crate::{
    engine::{AssignmentListener, ConsumerSpec, Membership, Start, prefetch_budget::PrefetchAccount},
    kafka::{
        ffi::{self, Consumer, ErrorCode, Rebalance, RebalanceHandler, ThrottleHandler},
        logging::ClientLog,
        offsets::offset_of,
    },
};

/// The state that a consumer shares with its rebalance callback.
pub(super) struct ConsumerContext {
    pub(super) topic: String,
    listener: Arc<dyn AssignmentListener>,
    pub(super) log: Arc<ClientLog>,
    pub(super) poll_waker: Arc<PollWaker>,
    // Only the polling thread locks this, and never while the listener runs. The context must be `Sync`.
    pub(super) prefetch: Mutex<Prefetch>,
    /// A rebalance has happened since the last poll.
    pub(super) rebalanced: AtomicBool,
    /// The listener has had no assignment yet, or has lost all partitions since its last one.
    pub(super) awaits_assignment: AtomicBool,
    /// librdkafka has partitions, even if the listener has given them up.
    pub(super) has_partitions: AtomicBool,
    /// The group has assigned partitions of another topic to this member.
    pub(super) has_other_topic: AtomicBool,
    /// `None` for a client that joins no group.
    pub(super) session: Option<Arc<Session>>,
    /// Any new assignment is about to be revoked.
    pub(super) closing: AtomicBool,
    pub(super) is_in_group: bool,
    /// Whether closing must leave the group explicitly. A static member stays in its group, and in the consumer protocol
    /// librdkafka always leaves by itself.
    pub(super) leaves_on_close: bool,
}

impl ConsumerContext {
    pub(super) fn new(
        spec: &ConsumerSpec,
        readers: ReaderFactory,
        fetch_size: usize,
        listener: Arc<dyn AssignmentListener>,
    ) -> Self {
        let is_in_group = spec.membership == Membership::Group;
        let session = is_in_group.then(|| Session::new(&readers.settings)).flatten();
        let is_static = readers.settings.get("group.instance.id").is_some();
        let leaves_on_close = session.as_ref().is_some_and(|session| !session.broker_assigns && !is_static);
        let account = PrefetchAccount::new(listener.prefetch_budget());
        Self {
            topic: spec.topic.to_string(),
            log: Arc::clone(&readers.log),
            poll_waker: Arc::clone(&readers.poll_waker),
            rebalanced: AtomicBool::new(false),
            awaits_assignment: AtomicBool::new(true),
            has_partitions: AtomicBool::new(false),
            has_other_topic: AtomicBool::new(false),
            session: session.map(Arc::new),
            closing: AtomicBool::new(false),
            is_in_group,
            leaves_on_close,
            prefetch: Mutex::new(Prefetch::new(account, readers, fetch_size)),
            listener,
        }
    }

    /// Gets the start offsets of new partitions from the listener, and writes them to `list`.
    pub(super) fn prepare_assignment(
        &self,
        consumer: &Consumer<Self>,
        list: &mut TopicPartitionList,
        partitions: &[i32],
    ) {
        let control = Control::new(consumer);
        self.prefetch.lock().add(consumer, partitions);
        // A closing client gets no response to offset requests.
        let is_closing = self.closing.load(Ordering::Relaxed);
        let starts = || if is_closing { Vec::new() } else { self.listener.assigned(&control, partitions) };
        let Some(starts) = self.call_listener(starts) else { return };
        for (partition, start) in &starts {
            self.prefetch.lock().set_position(consumer, *partition, *start);
        }
        let unknown =
            partitions.iter().copied().filter(|partition| starts.iter().all(|(known, _)| known != partition));
        let unknown: Vec<i32> = unknown.collect();
        self.prefetch.lock().stop(consumer, &unknown);
        // Partitions without a start offset get 0 as a placeholder. Without any offset, librdkafka would ask the
        // coordinator and, after an error such as `NOT_COORDINATOR`, never fetch or seek the partition. With the end
        // offset it would ask the leader, and a late response would override our seek.
        let placeholders = unknown.into_iter().map(|partition| (partition, Start::At(0)));
        for (partition, start) in placeholders.chain(starts) {
            if let Err(error) = list.set_partition_offset(&self.topic, partition, offset_of(start)) {
                let text = format!("cannot start {}/{partition} at {start:?}: {error}", self.topic);
                self.log.warn("start", &text);
            }
        }
    }

    /// Tells the listener that the member has joined its group without getting a partition.
    pub(super) fn report_empty_assignment(&self, consumer: &Consumer<Self>) {
        self.awaits_assignment.store(false, Ordering::Relaxed);
        self.prepare_assignment(consumer, &mut TopicPartitionList::new(), &[]);
    }

    /// Removes the partitions of other topics from `list`, so that librdkafka never fetches them. A static member
    /// that restarts with another topic gets its previous assignment back, without a rebalance.
    fn refuse_other_topics(&self, event: Rebalance, list: &mut TopicPartitionList) {
        let Some(other) = ffi::remove_other_topics(list, &self.topic) else { return };
        self.has_other_topic.store(event == Rebalance::Assign, Ordering::Relaxed);
        if event == Rebalance::Assign {
            let text =
                format!("refusing partitions of topic {other}, because the member reads {}", self.topic);
            self.log.warn("assignment", &text);
        }
    }

    /// Reports all partitions as lost. librdkafka may revoke them only when a broker responds again.
    pub(super) fn give_up_partitions(&self, consumer: &Consumer<Self>, session: &Session) {
        let assigned = self.prefetch.lock().assigned();
        self.release(&Control::new(consumer), &session.give_up(assigned), true);
    }

    /// Takes partitions from the listener.
    fn release(&self, control: &Control<'_>, owned: &[i32], lost: bool) {
        if !owned.is_empty() {
            control.drain_commits(!lost && !self.closing.load(Ordering::Relaxed));
            self.call_listener(|| self.listener.revoked(control, owned, lost));
        }
    }

    fn revoke(
        &self,
        consumer: &Consumer<Self>,
        revoked: &TopicPartitionList,
        partitions: &[i32],
    ) -> Result<(), ErrorCode> {
        let control = Control::new(consumer);
        let owned = self.session.as_ref().map(|session| session.on_revocation(partitions));
        self.release(&control, owned.as_deref().unwrap_or(partitions), consumer.assignment_lost());
        let unassigned = if consumer.is_cooperative() {
            consumer.incremental_unassign(revoked)
        } else {
            consumer.unassign()
        };
        self.prefetch.lock().remove(consumer, partitions);
        unassigned
    }

    /// Calls the listener and catches a panic. The rebalance must complete, or the whole group would wait for this member.
    fn call_listener<T>(&self, call: impl FnOnce() -> T) -> Option<T> {
        let response = catch_unwind(AssertUnwindSafe(call));
        if response.is_err() {
            self.log.warn("listener panicked", "the assignment listener panicked");
        }
        response.ok()
    }
}

impl ClientContext for ConsumerContext {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        self.log.line(level, facility, text);
    }
}

impl ThrottleHandler for ConsumerContext {
    fn throttled(&self, time: std::time::Duration) {
        self.log.throttled(time);
    }
}

impl RebalanceHandler for ConsumerContext {
    fn rebalance(&self, consumer: &Consumer<Self>, event: Rebalance, list: &mut TopicPartitionList) {
        self.refuse_other_topics(event, list);
        if let Some(session) = &self.session {
            // A revocation takes the response to the commit in flight.
            session.on_coordinator_active(Instant::now());
        }
        let partitions: Vec<i32> = ffi::entries(list).iter().map(|entry| entry.partition).collect();
        let done = if event == Rebalance::Assign {
            if let Some(session) = &self.session {
                session.on_assignment();
            }
            self.prepare_assignment(consumer, list, &partitions);
            if consumer.is_cooperative() { consumer.incremental_assign(list) } else { consumer.assign(list) }
        } else {
            self.revoke(consumer, list, &partitions)
        };
        let has_partitions = !self.prefetch.lock().assigned().is_empty();
        self.has_partitions.store(has_partitions, Ordering::Relaxed);
        self.awaits_assignment.store(event == Rebalance::Revoke && !has_partitions, Ordering::Relaxed);
        self.rebalanced.store(true, Ordering::Relaxed);
        if let Err(error) = done {
            self.log.warn("rebalance", &format!("cannot apply the assignment: {error}"));
        }
    }
}
