//! The consumer client. All events, including rebalances, are handled on the polling thread.

mod assignment_faults;
mod backlog_reader;
mod cluster_facts;
mod context;
mod control;
mod empty_assignment;
mod error_backlog;
mod fetch_error;
mod fetched_records;
mod leader_epoch;
mod leave_group;
mod log_monitor;
mod member_fetcher;
mod partition;
mod poll_waker;
mod prefetch;
pub(super) mod probe;
mod rebalance_watch;
mod records;
mod seek;
mod session;
mod topic_id;

use std::{
    ops::Deref,
    sync::{Arc, atomic::Ordering},
    task::{Poll, Waker},
    time::{Duration, Instant},
};

use zms_core::consumer::{backpressure::PollSize, prefetch::member_fetch_size};

use self::{
    assignment_faults::AssignmentQuery,
    backlog_reader::ReaderFactory,
    cluster_facts::ClusterFacts,
    context::ConsumerContext,
    control::Control,
    empty_assignment::EmptyAssignment,
    error_backlog::ErrorBacklog,
    leave_group::leave,
    poll_waker::PollWaker,
    rebalance_watch::RebalanceWatch,
    records::next_records,
    session::{PLACEHOLDER_TOPIC, SessionStep},
    topic_id::TopicIdMonitor,
};
use super::{
    admin::identity::IdentityCheck,
    config::ClientSettings,
    connection::ConnectionMonitor,
    error::{failure, fatal, fatal_in_group, from_client_error, from_code},
    ffi::{self, ClientError, Consumer, WatchedQueue, deadline},
    logging::ClientLog,
    metadata::topic_info,
    offsets::{commit_result, partition_list},
    tiered,
    tokens::TokenCache,
};
use crate::{
    engine::{
        AssignmentListener, CommittedOffset, ConsumerClient, ConsumerSpec, EngineError, FailureKind,
        FetchObstacle, GroupAssignment, Membership, OpenError, Records, TopicId, controlled::Controlled,
    },
    util::thread::spawn_detached,
};

/// How long a member without partitions waits for metadata, during which it is not polled.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(3);

/// A consumer of one topic.
pub(super) struct KafkaConsumer {
    // Declared before the client, because its queues must be dropped first.
    events: WatchedQueue<PollWaker>,
    topic_id: TopicIdMonitor,
    assignment_query: AssignmentQuery,
    empty_assignment: EmptyAssignment,
    rebalance_watch: RebalanceWatch,
    native: Native,
    topic: String,
    monitor: Arc<ConnectionMonitor>,
    /// An error that followed records. The next poll returns it, so that the records are not lost.
    pending_error: Option<EngineError>,
    errors: ErrorBacklog,
}

impl KafkaConsumer {
    pub(super) fn open(
        spec: &ConsumerSpec,
        listener: Arc<dyn AssignmentListener>,
        tokens: &TokenCache,
    ) -> Result<Self, OpenError> {
        let mut settings = ClientSettings::consumer(spec)?;
        let monitor = Arc::new(settings.monitor());
        let identity = IdentityCheck::begin(&spec.cluster, &spec.properties, tokens)?;
        let cluster = ClusterFacts::read(spec, identity.as_ref(), tokens);
        if cluster.needs_longer_wait {
            settings.put(tiered::FETCH_WAIT, &tiered::FETCH_WAIT_MS.to_string());
        }
        if let Some(check) = identity {
            check.install(&mut settings, &monitor);
        }
        let topic = spec.topic.to_string();
        let readers = ReaderFactory {
            settings: settings.clone(),
            tokens: tokens.clone(),
            topic: topic.clone(),
            log: Arc::new(ClientLog::new(spec.cluster.name.as_str(), &spec.client_id)),
            poll_waker: Arc::default(),
        };
        let budget = listener.prefetch_budget().bytes();
        let fetch_size = settings.default_fetch_size(member_fetch_size(budget, cluster.brokers));
        let context = ConsumerContext::new(spec, readers, fetch_size, listener);
        if let Some(session) = &context.session {
            settings.intercept(Arc::clone(session) as _);
        }
        let poll_waker = Arc::clone(&context.poll_waker);
        let native: Consumer<ConsumerContext> = settings.open(tokens, context)?;
        let events = WatchedQueue::of_events(native.client(), poll_waker)
            .ok_or_else(|| settings.unusable("the client has no group"))?;
        if spec.membership == Membership::Group {
            native
                .subscribe(&topic)
                .map_err(|code| settings.unusable(&format!("cannot subscribe: {code}")))?;
        }
        Ok(Self {
            events,
            topic_id: TopicIdMonitor::default(),
            assignment_query: AssignmentQuery::new(spec.group.to_string()),
            empty_assignment: EmptyAssignment::default(),
            rebalance_watch: RebalanceWatch::new(spec.group.to_string()),
            native: Native(Some(native)),
            topic,
            monitor,
            pending_error: None,
            errors: ErrorBacklog::default(),
        })
    }

    /// Serves one client event, such as a rebalance. Returns `true` if there was none.
    fn serve_event(&mut self, into: &mut Vec<Records>) -> Result<bool, EngineError> {
        match self.native.poll(Duration::ZERO, |message| next_records(&mut std::iter::once(message))) {
            Some(Err(error)) if error.text.contains(&format!(": {PLACEHOLDER_TOPIC}: ")) => Ok(false),
            Some(Err(error)) => {
                self.errors.push(error.code, self.map_error(&error))?;
                self.take_connection_error().map(|()| false)
            }
            // A record of a partition that has no queue of its own.
            Some(Ok(records)) => {
                into.extend(records);
                Ok(false)
            }
            None => {
                let rebalanced = self.native.context().rebalanced.swap(false, Ordering::Relaxed);
                if !rebalanced {
                    self.take_connection_error()?;
                }
                Ok(!rebalanced && self.events.len() == 0 && self.errors.is_empty())
            }
        }
    }

    fn take_connection_error(&mut self) -> Result<(), EngineError> {
        if self.errors.is_empty() || self.events.len() > 0 { Ok(()) } else { self.errors.take() }
    }

    /// Starts a rebalance if the [session](session) is about to expire. The poll that began at `polled_at` must
    /// have served all events.
    fn rejoin_before_expiry(&mut self, polled_at: Instant) -> Result<(), EngineError> {
        let context = self.native.context();
        let has_partitions = context.has_partitions.load(Ordering::Relaxed);
        let Some(session) = &context.session else { return Ok(()) };
        if has_partitions {
            self.rebalance_watch.poll(&self.native, session);
        } else if session.take_silence(polled_at) {
            // This member has no fetches or commits that would fail, and may have missed an assignment.
            return Err(failure(FailureKind::Unreachable, "the group's coordinator does not respond"));
        }
        if !session.on_idle_poll(polled_at, has_partitions) {
            return Ok(());
        }
        context.log.warn("session", "the group's coordinator does not respond; giving up the partitions");
        context.give_up_partitions(&self.native, session);
        let subscribe =
            |topic| self.native.subscribe(topic).map_err(|code| fatal(code, "cannot rejoin the group"));
        if session.broker_assigns {
            // The member keeps its id, and joins with it again.
            self.native.unsubscribe();
        } else if session.is_expired() && ffi::is_member(self.native.client()) {
            // Unsubscribing would leave the group, and forget the id too.
            subscribe(PLACEHOLDER_TOPIC)?;
        } else {
            // librdkafka is joining already, or has forgotten the id and rejoins by itself.
            return Ok(());
        }
        subscribe(&self.topic)
    }

    /// Reports a join that librdkafka keeps silent about. See [`EmptyAssignment`].
    fn report_empty_assignment(&mut self) -> Result<(), EngineError> {
        let (context, client) = (self.native.context(), self.native.client());
        let is_awaited = context.awaits_assignment.load(Ordering::Relaxed);
        let session = context.session.as_ref().filter(|session| session.broker_assigns && is_awaited);
        let Some(heartbeat) = session.and_then(|session| session.confirmed_at()) else {
            self.empty_assignment = EmptyAssignment::default();
            return Ok(());
        };
        if !self.empty_assignment.poll(Instant::now(), heartbeat, || ffi::has_member_epoch(client)) {
            return Ok(());
        }
        // The coordinator also admits a member whose topic does not exist.
        if topic_info(client, &self.topic, REJOIN_TIMEOUT)?.is_none() {
            let reason = format!("topic {} does not exist on this cluster", self.topic);
            return Err(failure(FailureKind::UnknownTopic, reason));
        }
        context.report_empty_assignment(&self.native);
        Ok(())
    }

    /// Continues that rebalance. Returns whether the member may deliver records.
    fn continue_rejoin(&self) -> Result<bool, EngineError> {
        let Some(session) = &self.native.context().session else { return Ok(true) };
        match session.next_step(Instant::now()) {
            SessionStep::Deliver => Ok(true),
            SessionStep::AwaitRevocation => Ok(false),
            SessionStep::RequestMetadata => {
                // A failure also arrives as an error event.
                drop(ffi::broker_ids(self.native.client(), REJOIN_TIMEOUT));
                session.on_metadata(Instant::now());
                Ok(false)
            }
            SessionStep::ReplaceClient => {
                let reason = "the member has kept partitions that it had given up".to_owned();
                Err(EngineError { kind: FailureKind::Fatal, reason })
            }
        }
    }

    /// Logs and converts an error event. For a fatal error, the cause is read from the client.
    fn map_error(&self, error: &ClientError) -> EngineError {
        self.native.context().log.error(error);
        let mapped = self.monitor.record(error).unwrap_or_else(|| from_client_error(error));
        let mapped =
            self.monitor.refusal().filter(|_| mapped.kind == FailureKind::Unreachable).unwrap_or(mapped);
        let cause = ffi::fatal_error(self.native.client()).filter(|_| mapped.kind == FailureKind::Fatal);
        cause.map_or(mapped, |(code, text)| fatal_in_group(code, &text))
    }

    /// Collects what has been fetched, takes up to `max` records of it, and starts further fetches.
    fn take_records(&mut self, size: PollSize, into: &mut Vec<Records>) -> Result<(), EngineError> {
        let member = &*self.native;
        let mut prefetch = member.context().prefetch.lock();
        self.topic_id.update(member, || prefetch.fetch_states(member));
        prefetch.receive(member, &mut self.topic_id);
        let taken = prefetch.take(member, &mut self.topic_id, size, into);
        prefetch.plan(member, &self.topic_id);
        taken.map_err(|error| error.describe(&self.topic))
    }

    /// Returns the number of a partition's prefetched records, and whether the member has parked it.
    #[cfg(all(test, feature = "testing"))]
    pub(super) fn prefetched(&self, partition: i32) -> (usize, bool) {
        self.native.context().prefetch.lock().inspect(partition)
    }
}

impl Controlled for KafkaConsumer {
    type Control<'a> = Control<'a>;

    fn control(&self) -> Control<'_> {
        Control::new(&self.native)
    }
}

impl ConsumerClient for KafkaConsumer {
    fn poll(&mut self, timeout: Duration, max: usize, into: &mut Vec<Records>) -> Result<(), EngineError> {
        self.poll_evenly(timeout, PollSize { each: max, total: max }, into)
    }

    fn poll_evenly(
        &mut self,
        timeout: Duration,
        size: PollSize,
        into: &mut Vec<Records>,
    ) -> Result<(), EngineError> {
        if let Some(error) = self.pending_error.take() {
            return Err(error);
        }
        let deadline = deadline(timeout);
        loop {
            let polled_at = Instant::now();
            let is_idle = self.serve_event(into).inspect_err(|_| self.topic_id.interrupt_all());
            // In an outage, every poll that empties the event queue can end with an error.
            if is_idle.as_ref().map_or_else(|_| self.events.len() == 0, |is_idle| *is_idle) {
                self.rejoin_before_expiry(polled_at)?;
            }
            // Records that arrive with a rebalance may predate it, so they are left for the next call.
            if !is_idle? {
                // The event queue reports only its first event.
                self.native.context().poll_waker.notify();
                return Ok(());
            }
            if !self.continue_rejoin()? {
                self.native.context().poll_waker.wait(deadline);
                return Ok(());
            }
            self.report_empty_assignment()?;
            let taken = self.take_records(size, into);
            if !into.is_empty() {
                self.pending_error = taken.err();
                return Ok(());
            }
            taken?;
            if !self.topic_id.is_request_due() && !self.native.context().poll_waker.wait(deadline) {
                return Ok(());
            }
        }
    }

    fn set_waker(&mut self, waker: Waker) {
        self.native.commits().waker = Some(waker.clone());
        self.native.context().poll_waker.set_caller(waker);
    }

    fn report_workers(&mut self, queued_bytes: usize, idle: &[Vec<i32>]) {
        self.native.context().prefetch.lock().report_workers(queued_bytes, idle);
    }

    fn assign(&mut self, partitions: &[i32]) -> Result<(), EngineError> {
        let mut list = partition_list(&self.topic, partitions);
        let context = self.native.context();
        context.prepare_assignment(&self.native, &mut list, partitions);
        self.native.incremental_assign(&list).map_err(from_code)
    }

    fn partitions(&self, timeout: Duration) -> Result<i32, EngineError> {
        Ok(topic_info(self.native.client(), &self.topic, timeout)?.map_or(0, |info| info.partitions))
    }

    fn refresh_partitions(&mut self, timeout: Duration) -> Result<(), EngineError> {
        // librdkafka checks the subscription only against a response that lists all topics, as this one does.
        ffi::broker_ids(self.native.client(), timeout).map(drop).map_err(from_code)
    }

    fn poll_group_assignment(&mut self) -> Poll<Result<GroupAssignment, EngineError>> {
        self.assignment_query.poll(&self.native)
    }

    fn known_end(&self, partition: i32) -> Option<i64> {
        self.native.context().prefetch.lock().log_end(&self.native, partition)
    }

    fn fetch_obstacle(&self, partition: i32) -> Option<FetchObstacle> {
        self.native.context().prefetch.lock().obstacle(partition)
    }

    fn known_start(&self, partition: i32) -> Option<i64> {
        let (low, _) = self.native.context().prefetch.lock().watermarks(&self.native, partition)?;
        (low >= 0).then_some(low)
    }

    fn take_replaced_logs(&mut self) -> Vec<i32> {
        Vec::new()
    }

    fn known_topic_id(&self) -> Option<TopicId> {
        self.topic_id.id()
    }

    fn fetch_position(&self, partition: i32) -> Option<i64> {
        self.native.context().prefetch.lock().position(&self.native, partition)
    }

    fn begin_commit(&mut self, offsets: &[CommittedOffset]) -> Result<(), EngineError> {
        let offsets = self.control().commit_list(offsets)?;
        self.native.commits().begin(self.native.client(), offsets);
        if let Some(session) = &self.native.context().session {
            session.on_commit(Instant::now());
        }
        Ok(())
    }

    fn poll_commit(&mut self) -> Option<Result<(), EngineError>> {
        let result = commit_result(&self.topic, self.native.commits().poll(self.native.client())?);
        // The errors of a broker that is not the coordinator have the kind `Other`.
        let is_unprocessed =
            |error: &EngineError| matches!(error.kind, FailureKind::Unreachable | FailureKind::Other);
        if let Some(session) = &self.native.context().session
            && !result.as_ref().is_err_and(is_unprocessed)
        {
            session.on_coordinator_active(Instant::now());
        }
        Some(result)
    }

    fn close(self: Box<Self>) {
        let Self { events, topic_id, mut native, .. } = *self;
        drop((events, topic_id));
        if let Some(native) = native.0.take() {
            prepare_close(&native);
        }
    }
}

/// The librdkafka consumer. Its destructor leaves the group and waits for the broker, so one that was not closed is
/// destroyed on another thread.
struct Native(Option<Consumer<ConsumerContext>>);

impl Deref for Native {
    type Target = Consumer<ConsumerContext>;

    fn deref(&self) -> &Self::Target {
        self.0.as_ref().expect("taken only by the calls that consume the consumer")
    }
}

impl Drop for Native {
    fn drop(&mut self) {
        let Some(native) = self.0.take() else { return };
        let context = Arc::clone(native.context());
        let started = spawn_detached("zms-consumer-drop", move || prepare_close(&native));
        if let Err(error) = started {
            let text = format!("cannot start a thread, so the consumer was closed in place: {error}");
            context.log.warn("drop", &text);
        }
    }
}

/// Releases the partition queues and leaves the group, before the client is destroyed.
fn prepare_close(native: &Consumer<ConsumerContext>) {
    let context = native.context();
    // The reader is destroyed last, so that the group does not wait for that.
    let _reader = context.prefetch.lock().clear(native);
    context.closing.store(true, Ordering::Relaxed);
    if context.leaves_on_close {
        leave(native);
        // Partitions may have been assigned meanwhile.
        context.prefetch.lock().clear(native);
    }
}
