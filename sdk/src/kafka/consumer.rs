//! A member of a consumer group. Everything, rebalances too, happens on the thread that polls.

use std::{
    error::Error,
    ops::Deref,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use rdkafka::{ClientContext, TopicPartitionList, client::OAuthToken, config::RDKafkaLogLevel};

use super::{
    admin::topic_info,
    config::Settings,
    connection::ConnectionMonitor,
    control::{Control, offset_of},
    error::{coded, deadline, fatal, reported},
    fetch_error::FetchError,
    ffi::{self, ClientError, Consumer, ErrorCode, Rebalance, RebalanceHandler, WatchedQueue},
    intake::{Doorbell, Intake},
    leaving::leave,
    logging::ClientLog,
    record::next_records,
    tokens::{Tokens, Wallet},
    topic_id::{TopicIdLookup, TopicIdMonitor},
};
use crate::engine::{
    self, AssignmentListener, CommittedOffset, ConsumerClient, ConsumerSpec, EngineError, FailureKind,
    OpenError, Records, Start, TopicId, controlled::Controlled,
};

/// A subscribed consumer.
pub(super) struct KafkaConsumer {
    // Before the client that they belong to: none of its queues may outlive it.
    events: WatchedQueue<Doorbell>,
    topic_id: TopicIdMonitor,
    native: Native,
    topic: String,
    monitor: ConnectionMonitor,
    /// The partition that the last records came from.
    last: i32,
    /// Came after records; it must not take them with it.
    pending: Option<EngineError>,
}

impl KafkaConsumer {
    pub(super) fn open(
        spec: &ConsumerSpec,
        listener: Arc<dyn AssignmentListener>,
        tokens: &Tokens,
    ) -> Result<Self, OpenError> {
        let settings = Settings::consumer(spec)?;
        let topic = spec.topic.to_string();
        let log = ClientLog::new(spec.cluster.name.as_str(), &spec.client_id);
        let intake = Intake::default();
        let bell = Arc::clone(&intake.bell);
        let rebalanced = AtomicBool::new(false);
        let membership = Membership {
            topic: topic.clone(),
            listener,
            log,
            intake,
            topic_ids: TopicIdLookup::default(),
            rebalanced,
            closing: AtomicBool::new(false),
            says_goodbye: spec.membership == engine::Membership::Group
                && !spec.properties.iter().any(|(name, value)| {
                    name == "group.instance.id"
                        || name == "group.protocol" && value.eq_ignore_ascii_case("consumer")
                }),
            wallet: tokens.of(&spec.cluster.name),
        };
        let native: Consumer<Membership> = settings.open(membership)?;
        let events = WatchedQueue::of_events(native.client(), bell)
            .ok_or_else(|| settings.unusable("the client has no group"))?;
        if spec.membership == engine::Membership::Group {
            native
                .subscribe(&topic)
                .map_err(|code| settings.unusable(&format!("cannot subscribe: {code}")))?;
        }
        Ok(Self {
            events,
            topic_id: TopicIdMonitor::default(),
            native: Native(Some(native)),
            topic,
            monitor: settings.monitor(),
            last: -1,
            pending: None,
        })
    }

    /// Serves the client's events, rebalances among them; whether there was none.
    fn serve(&self, into: &mut Vec<Records>) -> Result<bool, EngineError> {
        match self.native.poll(Duration::ZERO, |message| next_records(&mut std::iter::once(message))) {
            Some(Err(error)) => Err(self.told(&error)),
            // Of a partition that has no queue of its own.
            Some(Ok(records)) => {
                into.extend(records);
                Ok(false)
            }
            None => {
                let rebalanced = self.native.context().rebalanced.swap(false, Ordering::Relaxed);
                Ok(!rebalanced && self.events.len() == 0)
            }
        }
    }

    /// An error in the port's words. Of one that is for good the client knows the cause.
    fn told(&self, error: &ClientError) -> EngineError {
        self.native.context().log.error(error);
        let told = self.monitor.record(error).unwrap_or_else(|| reported(error));
        let cause = ffi::fatal_error(self.native.client()).filter(|_| told.kind == FailureKind::Fatal);
        cause.map_or(told, |(code, words)| fatal(code, &words))
    }

    /// Reports a partition's error. Seeks back if librdkafka has skipped a batch that it could not decode.
    fn fetch_failed(&self, error: &FetchError) -> EngineError {
        let failure = error.describe(&self.topic);
        if error.skips_batch()
            && let Err(code) = self.native.seek(
                &self.topic,
                error.partition,
                offset_of(Start::At(error.offset)),
                Duration::ZERO,
            )
        {
            // A new client starts at the committed offset, which is before the batch.
            return fatal(code, &failure.reason);
        }
        failure
    }

    /// Messages fetched ahead of a partition.
    #[cfg(all(test, feature = "testing"))]
    pub(super) fn fetched_ahead(&self, partition: i32) -> usize {
        self.native.context().intake.fetched_ahead(partition)
    }
}

impl Controlled for KafkaConsumer {
    type Control<'a> = Control<'a>;

    fn control(&self) -> Control<'_> {
        Control::new(&self.native, &self.topic)
    }
}

impl ConsumerClient for KafkaConsumer {
    fn poll(&mut self, limit: Duration, max: usize, into: &mut Vec<Records>) -> Result<(), EngineError> {
        if let Some(error) = self.pending.take() {
            return Err(error);
        }
        let deadline = deadline(limit);
        self.control().park();
        loop {
            // What comes with a rebalance may be from before it, so that it is left for the next call.
            if !self.serve(into).inspect_err(|_| self.topic_id.interrupt_all())? {
                return Ok(());
            }
            let Membership { intake, topic_ids, .. } = &**self.native.context();
            self.topic_id.update(self.native.client(), &self.topic, topic_ids, intake);
            let taken = intake
                .take(max, &mut self.last, into, |partition| self.topic_id.admit(partition))
                .map_err(|error| self.fetch_failed(&error));
            if !into.is_empty() {
                self.pending = taken.err();
                return Ok(());
            }
            taken?;
            let wake_at = self.topic_id.next_update(deadline);
            if !intake.bell.wait(wake_at) && wake_at == deadline {
                // A queue that did not knock would never be heard of again.
                intake.suspect_all();
                return Ok(());
            }
        }
    }

    fn assign(&mut self, partitions: &[i32]) -> Result<(), EngineError> {
        let mut list = TopicPartitionList::with_capacity(partitions.len());
        for partition in partitions {
            list.add_partition(&self.topic, *partition);
        }
        let membership = self.native.context();
        membership.begin(&self.native, &mut list, partitions);
        self.native.incremental_assign(&list).map_err(coded)
    }

    fn partitions(&self, limit: Duration) -> Result<i32, EngineError> {
        Ok(topic_info(self.native.client(), &self.topic, limit)?.map_or(0, |info| info.partitions))
    }

    fn refresh_partitions(&mut self, timeout: Duration) -> Result<(), EngineError> {
        // librdkafka checks the subscription only against a response that lists all topics, as this one does.
        ffi::broker_ids(self.native.client(), timeout).map(drop).map_err(coded)
    }

    fn known_end(&self, partition: i32) -> Option<i64> {
        ffi::known_log_end(self.native.client(), &self.topic, partition)
    }

    fn known_start(&self, partition: i32) -> Option<i64> {
        ffi::known_log_start(self.native.client(), &self.topic, partition)
    }

    fn known_topic_id(&self) -> Option<TopicId> {
        self.topic_id.id()
    }

    fn fetch_position(&self, partition: i32) -> Option<i64> {
        // Read before the queue is checked: any record below this log start was queued by an earlier fetch.
        let (start, end) = (self.known_start(partition), self.known_end(partition)?);
        if !self.native.context().intake.is_drained(partition) {
            return None;
        }
        ffi::position(self.native.client(), &self.topic, partition).max(start).filter(|offset| *offset <= end)
    }

    fn begin_commit(&mut self, positions: &[CommittedOffset]) -> Result<(), EngineError> {
        self.control().begin_commit(positions)
    }

    fn poll_commit(&mut self) -> Option<Result<(), EngineError>> {
        self.control().poll_commit()
    }

    fn close(self: Box<Self>) {
        let Self { events, topic_id, mut native, .. } = *self;
        drop((events, topic_id));
        if let Some(native) = native.0.take() {
            take_leave(&native);
        }
    }
}

/// The native consumer. Its destructor leaves the group and waits for the broker, so one that was not closed is
/// destroyed on a thread of its own.
struct Native(Option<Consumer<Membership>>);

impl Deref for Native {
    type Target = Consumer<Membership>;

    fn deref(&self) -> &Self::Target {
        self.0.as_ref().expect("taken only by the calls that consume the consumer")
    }
}

impl Drop for Native {
    fn drop(&mut self) {
        let Some(native) = self.0.take() else { return };
        let context = Arc::clone(native.context());
        let started =
            thread::Builder::new().name("zms-consumer-drop".to_owned()).spawn(move || take_leave(&native));
        if let Err(error) = started {
            context.log.note("drop", &format!("no thread to leave the group on, left it here: {error}"));
        }
    }
}

/// What comes before a client is destroyed: leaves the group, unless that is to remember the member.
fn take_leave(native: &Consumer<Membership>) {
    let membership = native.context();
    membership.intake.clear();
    membership.closing.store(true, Ordering::Relaxed);
    if membership.says_goodbye {
        leave(native, &membership.topic);
        // What was given meanwhile.
        membership.intake.clear();
    }
}

/// What a consumer is a member with. Receives the rebalances.
pub(super) struct Membership {
    topic: String,
    listener: Arc<dyn AssignmentListener>,
    pub(super) log: ClientLog,
    pub(super) intake: Intake,
    pub(super) topic_ids: TopicIdLookup,
    /// Since the last poll.
    rebalanced: AtomicBool,
    /// What is given now is taken away at once.
    closing: AtomicBool,
    /// The group is told when it ends. A static member is to stay known, and of one whose group the broker assigns the library
    /// tells in any case.
    says_goodbye: bool,
    wallet: Wallet,
}

impl ClientContext for Membership {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        self.log.line(level, facility, text);
    }

    fn generate_oauth_token(&self, _: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        self.wallet.token()
    }
}

impl RebalanceHandler for Membership {
    fn rebalance(&self, consumer: &Consumer<Self>, event: Rebalance, list: &mut TopicPartitionList) {
        let partitions: Vec<i32> = ffi::entries(list).iter().map(|entry| entry.partition).collect();
        let done = if event == Rebalance::Assign {
            self.assign(consumer, list, &partitions)
        } else {
            self.revoke(consumer, list, &partitions)
        };
        self.rebalanced.store(true, Ordering::Relaxed);
        if let Err(error) = done {
            self.log.note("rebalance", &format!("the client refused its part in a rebalance: {error}"));
        }
    }
}

impl Membership {
    fn assign(
        &self,
        consumer: &Consumer<Self>,
        list: &mut TopicPartitionList,
        partitions: &[i32],
    ) -> Result<(), ErrorCode> {
        self.begin(consumer, list, partitions);
        if consumer.is_cooperative() { consumer.incremental_assign(list) } else { consumer.assign(list) }
    }

    /// Asks the listener where partitions start that are about to be assigned, and notes it in their list.
    fn begin(&self, consumer: &Consumer<Self>, list: &mut TopicPartitionList, partitions: &[i32]) {
        let control = Control::new(consumer, &self.topic);
        control.release(partitions);
        self.intake.add(consumer.client(), &self.topic, partitions);
        // A client that leaves is not answered any more when it asks where they start.
        let is_closing = self.closing.load(Ordering::Relaxed);
        let starts = || if is_closing { Vec::new() } else { self.listener.assigned(&control, partitions) };
        let Some(starts) = self.asked(starts) else { return };
        self.intake.begin(&starts);
        let unknown =
            partitions.iter().copied().filter(|partition| starts.iter().all(|(known, _)| known != partition));
        let unknown: Vec<i32> = unknown.collect();
        control.keep_waiting(&unknown);
        // With no offset at all the library would ask the group's coordinator for one, and after an answer such as "not
        // coordinator" it never asks again: neither fetches the partition nor lets it be moved. With "the end" it asks the
        // leader, and an answer that comes after the partition was moved to its start takes it to the end all the same.
        let anywhere = unknown.into_iter().map(|partition| (partition, Start::At(0)));
        for (partition, start) in anywhere.chain(starts) {
            if let Err(error) = list.set_partition_offset(&self.topic, partition, offset_of(start)) {
                let text = format!("start {start:?} of {}/{partition} not taken: {error}", self.topic);
                self.log.note("start", &text);
            }
        }
    }

    fn revoke(
        &self,
        consumer: &Consumer<Self>,
        taken: &TopicPartitionList,
        partitions: &[i32],
    ) -> Result<(), ErrorCode> {
        let control = Control::new(consumer, &self.topic);
        let lost = consumer.assignment_lost();
        if !partitions.is_empty() {
            control.drain_commits(!lost && !self.closing.load(Ordering::Relaxed));
            self.asked(|| self.listener.revoked(&control, partitions, lost));
        }
        control.release(partitions);
        let unassigned = if consumer.is_cooperative() {
            consumer.incremental_unassign(taken)
        } else {
            consumer.unassign()
        };
        self.intake.remove(partitions);
        unassigned
    }

    /// Asks the listener. A panic must not keep the rebalance from being answered: the whole group would wait for this
    /// member.
    fn asked<T>(&self, ask: impl FnOnce() -> T) -> Option<T> {
        let answer = catch_unwind(AssertUnwindSafe(ask));
        if answer.is_err() {
            self.log.note("listener panicked", "the listener of assignments panicked");
        }
        answer.ok()
    }
}
