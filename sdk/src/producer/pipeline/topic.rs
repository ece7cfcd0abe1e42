//! A topic's pipeline: sends records on the active route, or holds them in order until it is released.

use std::{
    mem,
    ops::Deref,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::{ArcSwapOption, Guard};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until, timeout},
};
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    producer::{gate::TopicGate, hold::Held},
    routing::route::TopicRoute,
};

use super::{
    acked::AckedByCluster,
    block::{Block, OpenBlock},
    delivery::{InFlightRecord, explain_rejection},
    failed::FailedSends,
    hold::{CloseState, HoldReason, HoldState, hold_error},
    record::{FailedAttempt, PendingRecord, SendContext},
    reply::Reply,
    retry::{DenialRetry, RejectionListener},
    route::{ActiveRoute, ClientBinding},
    shared::ProducerShared,
};
use crate::{
    engine::EngineError,
    producer::{
        buffer::TopicQuota,
        clients::ClientLease,
        status::{HeldTopic, SendError, TopicMeter},
    },
    util::timeout::bounded,
};

/// The least and the most time between two checks for expired records.
const MIN_EXPIRY_INTERVAL: Duration = Duration::from_millis(10);
const MAX_EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often a flush checks its topic. Delivery reports wake it earlier only while the topic is held.
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The data path of one topic.
///
/// Producers stage a record with [`reserve`](Self::reserve), or else call [`submit`](Self::submit). A route is changed in four steps,
/// by one task at a time: [`hold`](Self::hold), [`wait_idle`](Self::wait_idle), [`swap`](Self::swap) and
/// [`release`](Self::release). A new pipeline is held until it has its first route.
///
/// Every submitted record completes exactly once.
pub(crate) struct TopicPipeline {
    pub(crate) name: TopicName,
    pub(crate) shared: Arc<ProducerShared>,
    pub(crate) quota: TopicQuota,
    pub(crate) meter: Arc<TopicMeter>,
    pub(crate) acked: AckedByCluster,
    /// Whether a dropped one-way message has been logged.
    pub(crate) drop_logged: AtomicBool,
    /// Locked before `state`.
    pub(super) open_block: Mutex<Option<Box<OpenBlock>>>,
    /// The number of records that have been submitted.
    submitted: AtomicU64,
    gate: TopicGate,
    /// A send reads this only after the gate has counted it. See [`TopicGate`] for the race that this prevents.
    active: ArcSwapOption<ActiveRoute>,
    /// Set under the `state` lock.
    has_route: AtomicBool,
    /// Notified, while the topic is held, whenever records complete.
    progress: Notify,
    /// Never locked across an await or a call to a client.
    state: Mutex<HoldState>,
    /// Alive whenever a record can be queued for review: a topic with a route leaves the table only after it is aborted.
    listener: Weak<dyn RejectionListener>,
}

/// The end of the hold queue at which a record is added.
#[derive(Clone, Copy)]
enum QueueEnd {
    Back,
    Front,
}

impl TopicPipeline {
    pub(crate) fn new(
        name: TopicName,
        shared: Arc<ProducerShared>,
        listener: Weak<dyn RejectionListener>,
    ) -> Self {
        Self {
            name,
            quota: TopicQuota::open(&shared.pool),
            shared,
            meter: Arc::new(TopicMeter::new()),
            acked: AckedByCluster::default(),
            drop_logged: AtomicBool::new(false),
            open_block: Mutex::default(),
            submitted: AtomicU64::new(0),
            gate: TopicGate::held(),
            active: ArcSwapOption::empty(),
            has_route: AtomicBool::new(false),
            progress: Notify::new(),
            state: Mutex::default(),
            listener,
        }
    }

    // Sending

    /// Sends a record by itself, or queues it if the topic is held. The caller's staged records must have been submitted.
    pub(crate) fn submit(self: &Arc<Self>, mut record: PendingRecord) {
        record.context.attempt.sequence = self.submitted.fetch_add(1, Ordering::Relaxed);
        self.submit_record(record, &mut FailedSends::new(self));
    }

    fn submit_record(self: &Arc<Self>, mut record: PendingRecord, failed: &mut FailedSends<'_>) {
        loop {
            if self.gate.enter() {
                let Some(unsent) = self.produce(record.into(), failed).pop() else { return };
                record = unsent;
            }
            let Some(unqueued) = self.enqueue(record, QueueEnd::Back, failed) else { return };
            record = unqueued;
        }
    }

    /// Sends a block, or queues its records if the topic is held.
    pub(super) fn submit_block(self: &Arc<Self>, mut block: Block, failed: &mut FailedSends<'_>) {
        block.sends.attempt.sequence =
            self.submitted.fetch_add(block.records.len() as u64, Ordering::Relaxed);
        let is_counted = self.gate.enter_all(block.records.len());
        for record in if is_counted { self.produce(block, failed) } else { block.into_records() } {
            self.submit_record(record, failed);
        }
    }

    /// Hands a block whose records the gate has counted to the active route. Returns the records that have to be held,
    /// which are no longer counted.
    fn produce(&self, block: Block, failed: &mut FailedSends<'_>) -> Vec<PendingRecord> {
        if let Some(active) = &*self.active.load() {
            return active.produce(block, failed);
        }
        // An open gate always has a route. Should it not, waiting is the only safe choice.
        self.hold(HoldReason::NoRoute);
        self.leave_gate(block.records.len());
        block.into_records()
    }

    /// Holds the topic if the failed client is the active one.
    pub(super) fn on_client_failure(&self, binding: &Arc<ClientBinding>) {
        let mut state = self.state.lock();
        if self.active.load().as_ref().is_some_and(|active| Arc::ptr_eq(&active.binding, binding)) {
            if matches!(state.reason, HoldReason::Open | HoldReason::Switching(_)) {
                state.set_reason(HoldReason::ClientFailed);
            }
            self.gate.hold();
        }
        drop(state);
        self.shared.client_failed.notify_one();
    }

    pub(super) fn leave_gate(&self, count: usize) {
        if self.gate.leave_all(count) {
            self.progress.notify_waiters();
        }
    }

    // Changing the route

    /// Holds new sends. `reason` replaces any earlier one.
    pub(crate) fn hold(&self, reason: HoldReason) {
        let mut state = self.state.lock();
        state.set_reason(reason);
        self.gate.hold();
    }

    /// Waits until no record is in flight, except on the `ignored` clients. The topic must be held.
    ///
    /// Returns the number of records in flight, which is zero unless `stop` returned `true` for it. `stop` is called at
    /// the start, after each batch of delivery reports, and after [`wake_waiters`](Self::wake_waiters).
    pub(crate) async fn wait_idle(
        &self,
        ignored: &[Arc<ClientBinding>],
        mut stop: impl FnMut(usize) -> bool,
    ) -> usize {
        loop {
            // Created before the counts are read, so that no notification is missed.
            let progress = self.progress.notified();
            // The gate must be read first: see `ActiveRoute::end_in_flight`.
            let total = self.gate.in_flight();
            let in_flight = total.saturating_sub(ignored.iter().map(|binding| binding.in_flight()).sum());
            if in_flight == 0 || stop(in_flight) {
                return in_flight;
            }
            progress.await;
        }
    }

    /// Makes every [`wait_idle`](Self::wait_idle) check its stop condition again.
    pub(crate) fn wake_waiters(&self) {
        self.progress.notify_waiters();
    }

    /// Makes `next` the active route.
    pub(crate) fn swap(&self, next: ActiveRoute) {
        self.quota.assign_cluster(next.cluster());
        if self.active.load().is_none() {
            self.state.lock().charge_to_cluster(&self.quota);
        }
        self.active.store(Some(Arc::new(next)));
    }

    /// Sends the held records, oldest first, and then opens the topic, so that no new record overtakes a held one.
    ///
    /// Dropping the future leaves the remaining records held.
    pub(crate) async fn release(self: &Arc<Self>) {
        self.send_held(true).await;
    }

    /// Like [`release`](Self::release), but rejected and recalled records stay queued.
    pub(crate) async fn release_without_retries(self: &Arc<Self>) {
        self.send_held(false).await;
    }

    async fn send_held(self: &Arc<Self>, with_retries: bool) {
        let _completing = CompletionGuard::new(&**self);
        self.state.lock().retries.begin_release();
        while !self.hold_if_denied() {
            let records = self.dequeue_or_open(with_retries);
            if records.is_empty() {
                return;
            }
            let count = records.len();
            let has_client_failed = !self.send_dequeued(records);
            // Not earlier: `close` waits for this count to reach zero, and then closes the clients.
            self.shared.uncount_held(count);
            if has_client_failed {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Sends records that have left the hold queue. If the client has failed, puts the rest back and returns `false`.
    fn send_dequeued(self: &Arc<Self>, records: Vec<PendingRecord>) -> bool {
        let (mut rest, mut failed) = (records.into_iter(), FailedSends::new(self));
        let unsent =
            rest.by_ref().map(|record| self.produce(record.into(), &mut failed)).find(|it| !it.is_empty());
        let Some(unsent) = unsent else { return true };
        self.leave_gate(rest.len());
        let newest_first = unsent.into_iter().chain(rest).rev();
        let unqueued: Vec<_> =
            newest_first.filter_map(|record| self.enqueue(record, QueueEnd::Front, &mut failed)).collect();
        unqueued.into_iter().rev().for_each(|record| self.submit_record(record, &mut failed));
        false
    }

    // The hold queue

    /// Queues a record, or fails it if the topic accepts none. Returns it if the topic has been released meanwhile.
    fn enqueue(
        self: &Arc<Self>,
        mut record: PendingRecord,
        end: QueueEnd,
        failed: &mut FailedSends<'_>,
    ) -> Option<PendingRecord> {
        let mut state = self.state.lock();
        if self.has_route() {
            record.route_wait = None;
        }
        let reason = if state.failed_attempt.as_ref().is_some_and(|failure| failure.fails(&record)) {
            Some(state.reason.clone())
        } else if state.close_state != CloseState::Open {
            None
        } else if matches!(state.reason, HoldReason::Unusable { .. }) {
            Some(state.reason.clone())
        } else if self.gate.is_held() {
            let deadline = self.deadline(&record);
            match end {
                QueueEnd::Back => state.queue.push(record, deadline),
                QueueEnd::Front => state.queue.put_back(Held { item: record, deadline }),
            }
            self.count_held(&mut state);
            return None;
        } else {
            return Some(record);
        };
        drop(state);
        failed.push(self.failure(record, reason.as_ref()));
        None
    }

    /// Takes the next records to send out of the queues. Opens the topic if there are none.
    fn dequeue_or_open(&self, with_retries: bool) -> Vec<PendingRecord> {
        let mut state = self.state.lock();
        let mut records = state.pop_chunk(with_retries);
        if records.is_empty() {
            state.set_reason(HoldReason::Open);
            if state.close_state == CloseState::Open {
                self.gate.open();
            }
        }
        // Counted under the lock, so that a record is always either held or in flight.
        for _ in &records {
            self.gate.enter_held();
        }
        self.shared.counters.record_stall(state.longest_stall(&records));
        drop(state);
        self.shared.record_hold_times(&mut records);
        records
    }

    /// Counts a record that was just queued, and starts the expiry task if it is not running.
    fn count_held(self: &Arc<Self>, state: &mut HoldState) {
        self.shared.counters.held_now.fetch_add(1, Ordering::Relaxed);
        if !mem::replace(&mut state.has_expiry_task, true) {
            self.shared.runtime.spawn(self.clone().expire_held());
        }
    }

    /// Fails held records at their deadlines, until the queues are empty.
    async fn expire_held(self: Arc<Self>) {
        loop {
            let deadline = {
                let mut state = self.state.lock();
                let deadline = state.next_deadline();
                state.has_expiry_task = deadline.is_some();
                deadline
            };
            let Some(deadline) = deadline else { return };
            let now = Instant::now();
            sleep_until(deadline.clamp(now + MIN_EXPIRY_INTERVAL, now + MAX_EXPIRY_INTERVAL)).await;
            let _completing = CompletionGuard::new(&*self);
            let (expired, reason) = {
                let mut state = self.state.lock();
                let expired = state.expire(Instant::now());
                self.shared.counters.record_stall(state.longest_stall(&expired));
                (expired, state.reason.clone())
            };
            self.fail_dequeued(expired, Some(&reason));
        }
    }

    /// Returns when `record` expires if it is held.
    fn deadline(&self, record: &PendingRecord) -> std::time::Instant {
        let timeout = match (&record.route_wait, &*self.active.load()) {
            // The resolver ends the wait for a first route.
            (Some(_), _) => bounded(Duration::MAX),
            (None, Some(active)) => active.limits.delivery_timeout,
            (None, None) => self.shared.config.delivery_timeout(),
        };
        (record.context.attempt.accepted_at + timeout).into_std()
    }

    // Rejected and recalled records

    /// Queues a record that its cluster has rejected, holds the topic, and tells the listener. Returns the record if
    /// waiting cannot help it.
    pub(super) fn requeue_rejected(self: &Arc<Self>, record: PendingRecord) -> Option<PendingRecord> {
        let deadline = self.deadline(&record);
        let mut state = self.state.lock();
        if let Some(record) = state.push_rejected(record, deadline) {
            return Some(record);
        }
        self.gate.hold();
        self.count_held(&mut state);
        self.shared.counters.returned.increment();
        self.start_review(state);
        None
    }

    /// Stops a release at its first denial, because the client would reject every further record at once.
    fn hold_if_denied(&self) -> bool {
        let mut state = self.state.lock();
        let Some(cluster) = state.retries.denied_by.clone() else { return false };
        state.set_reason(HoldReason::Rejected(cluster));
        self.start_review(state);
        true
    }

    /// Calls the listener, outside the lock, unless a review is running already.
    fn start_review(&self, mut state: MutexGuard<'_, HoldState>) {
        let is_new = !mem::replace(&mut state.retries.is_under_review, true);
        drop(state);
        if is_new && let Some(listener) = self.listener.upgrade() {
            listener.on_rejected();
        }
    }

    /// Ends the review if no record waits for it, or if only a new route can help. Returns whether it has ended.
    pub(crate) fn try_end_review(&self) -> bool {
        self.state.lock().try_end_review()
    }

    /// Holds the topic for one retry of the records that the cluster of `active` has denied.
    pub(crate) fn prepare_denial_retry(&self, active: &ActiveRoute) -> DenialRetry {
        let mut state = self.state.lock();
        let retry = state.prepare_denial_retry(active);
        if matches!(retry, DenialRetry::Now) {
            self.gate.hold();
        }
        retry
    }

    /// Fails the records that the cluster of `route` has rejected, unless the topic waits for a new route.
    pub(crate) fn fail_rejected(&self, route: &TopicRoute) {
        let _completing = CompletionGuard::new(self);
        let rejected = {
            let mut state = self.state.lock();
            if state.reason.needs_new_route() {
                return;
            }
            state.retries.confirm(&route.cluster.name)
        };
        self.shared.uncount_held(rejected.len());
        for PendingRecord { message, context, .. } in rejected {
            let Some(attempt) = &context.attempt.previous else { continue };
            let EngineError { kind, reason } = explain_rejection(route, &attempt.error, message.size());
            let (topic, cluster, partition) =
                (self.name.clone(), route.cluster.name.clone(), message.partition);
            let message = message.into();
            FailedSends::new(self)
                .push((context, SendError::NotSent { topic, cluster, partition, kind, reason, message }));
        }
    }

    /// Makes the next denial start a review, even if one was just confirmed.
    pub(crate) fn forget_confirmed_denial(&self) {
        self.state.lock().retries.forget_confirmed_denial();
    }

    /// Takes the topic's unacknowledged records back from a client, and queues them ahead of all new ones. Their delivery
    /// reports from that client are ignored. Returns their number. The topic must be held.
    pub(crate) fn recall(self: &Arc<Self>, binding: &Arc<ClientBinding>) -> usize {
        let recalled = binding.recall();
        let count = recalled.len();
        for mut recalled in recalled {
            recalled.mark_in_doubt();
            // The record counts as in flight until it has been queued.
            let InFlightRecord { record, count: _in_flight } = recalled;
            let deadline = self.deadline(&record);
            let mut state = self.state.lock();
            if state.close_state == CloseState::Closed {
                drop(state);
                self.fail(record, None);
            } else {
                state.retries.records.push(record, deadline);
                self.count_held(&mut state);
            }
            self.shared.counters.recalled.increment();
        }
        count
    }

    // The first route

    pub(crate) fn has_route(&self) -> bool {
        self.has_route.load(Ordering::Acquire)
    }

    /// Starts the delivery timeout of the records that waited for the first route.
    pub(crate) fn mark_resolved(&self) {
        if self.has_route() {
            return;
        }
        self.discard_cancelled();
        let mut state = self.state.lock();
        self.has_route.store(true, Ordering::Release);
        state.end_route_waits(|record| self.deadline(record));
    }

    /// Fails the records whose last attempt this was, including any that are submitted late.
    pub(crate) fn fail_unresolved(&self, failure: &FailedAttempt) {
        self.discard_cancelled();
        let _completing = CompletionGuard::new(self);
        let reason = HoldReason::Unresolved(failure.error.to_string());
        let failed = self.state.lock().take_unresolved(failure, &reason);
        let count = failed.len();
        for record in failed {
            self.fail(record, Some(&reason));
        }
        // Last: the topic may have left the table, and then `close` sees its records only in this count.
        self.shared.uncount_held(count);
    }

    /// Drops the records of awaited sends that were cancelled before the first route.
    pub(crate) fn discard_cancelled(&self) {
        let cancelled = self.state.lock().queue.extract_if(PendingRecord::is_cancelled);
        self.shared.uncount_held(cancelled.len());
    }

    // Flushing, closing and failing

    /// Waits until no record is staged, held or in flight and all callbacks have returned.
    pub(crate) async fn flush(&self) {
        let is_flushed = || {
            // All counts are read under the locks, so that a record that a callback sends is not missed.
            let (staged, state) = (self.open_block.lock(), self.state.lock());
            staged.is_none() && state.len() == 0 && state.completing == 0 && self.gate.in_flight() == 0
        };
        while !is_flushed() {
            let _elapsed_or_notified = timeout(FLUSH_POLL_INTERVAL, self.progress.notified()).await;
        }
    }

    /// Fails new sends. Held records are still sent if the topic is released before [`abort`](Self::abort).
    pub(crate) fn close(self: &Arc<Self>) {
        // Locked until the gate is held, so that no block is opened in between.
        let mut staging = self.lock_staging();
        self.send_open_block(&mut staging);
        let mut state = self.state.lock();
        if state.close_state == CloseState::Open {
            state.close_state = CloseState::Closing;
        }
        self.gate.hold();
    }

    /// Closes the pipeline and fails the held records. Returns their number.
    pub(crate) fn abort(self: &Arc<Self>) -> usize {
        self.close();
        self.state.lock().close_state = CloseState::Closed;
        self.fail_held(None)
    }

    /// Fails held records and new sends until the next release, because no client can be opened.
    pub(crate) fn mark_unusable(&self, cluster: &ClusterName, reason: String) {
        let reason = HoldReason::Unusable { cluster: cluster.clone(), reason };
        self.hold(reason.clone());
        self.fail_held(Some(&reason));
    }

    fn fail_held(&self, reason: Option<&HoldReason>) -> usize {
        let _completing = CompletionGuard::new(self);
        let records = self.state.lock().drain();
        let count = records.len();
        self.fail_dequeued(records, reason);
        count
    }

    fn fail_dequeued(&self, mut records: Vec<PendingRecord>, reason: Option<&HoldReason>) {
        self.shared.uncount_held(records.len());
        self.shared.record_hold_times(&mut records);
        for record in records {
            self.fail(record, reason);
        }
    }

    /// Fails a record that cannot wait any longer. No `reason` means that the topic is closed.
    fn fail(&self, record: PendingRecord, reason: Option<&HoldReason>) {
        FailedSends::new(self).push(self.failure(record, reason));
    }

    fn failure(&self, record: PendingRecord, reason: Option<&HoldReason>) -> (SendContext, SendError) {
        let resolve_error = record.route_wait.is_some().then(|| self.state.lock().resolve_error(&record));
        let PendingRecord { message, context, route_wait } = record;
        drop(route_wait);
        let error = if let Some(source) = resolve_error {
            if matches!(context.caller.reply, Reply::OneWay) {
                self.shared.counters.log_unrouted_oneway(self.name.as_str(), &source);
            }
            SendError::unresolved(self.name.as_str(), source, message)
        } else {
            hold_error(self.name.clone(), self.cluster(), reason, &context, message)
        };
        (context, error)
    }

    // Metadata

    /// Prefetches the topic's metadata with the client of `route`, so that the first send does not wait for it. A failure
    /// is only logged.
    pub(crate) async fn warm_up(&self, route: &ActiveRoute) {
        if self.skips_warm_up(&route.binding.lease) {
            return;
        }
        match self.fetch_metadata(&route.binding.lease).await {
            Ok(()) => route.on_metadata(),
            Err(EngineError { reason, .. }) => {
                tracing::warn!(topic = %self.name, cluster = %route.cluster(), reason, "cannot fetch the topic's metadata");
            }
        }
    }

    /// Returns whether this is an unused topic on a client with many topics. librdkafka keeps 8 KiB for every topic that
    /// it was ever asked about, and scans all of them periodically.
    pub(crate) fn skips_warm_up(&self, lease: &ClientLease) -> bool {
        lease.has_many_topics() && !self.meter.has_results() && self.gate.in_flight() == 0
    }

    pub(crate) async fn fetch_metadata(&self, lease: &ClientLease) -> Result<(), EngineError> {
        let timeout = self.shared.config.options.metadata_timeout;
        lease.fetch_metadata(&self.name, timeout, &self.shared.runtime).await.map(drop)
    }

    // Inspection

    /// Returns the active route. Do not keep the guard across an await: use [`active_owned`](Self::active_owned).
    pub(crate) fn active(&self) -> Guard<Option<Arc<ActiveRoute>>> {
        self.active.load()
    }

    pub(crate) fn active_owned(&self) -> Option<Arc<ActiveRoute>> {
        self.active.load_full()
    }

    pub(crate) fn binding(&self) -> Option<Arc<ClientBinding>> {
        self.active().as_ref().map(|active| active.binding.clone())
    }

    pub(crate) fn cluster(&self) -> Option<ClusterName> {
        self.active().as_ref().map(|active| active.cluster().clone())
    }

    /// Returns the number of records that clients have and have not reported yet.
    pub(crate) fn in_flight(&self) -> usize {
        self.gate.in_flight()
    }

    pub(crate) fn is_held(&self) -> bool {
        self.gate.is_held()
    }

    pub(crate) fn hold_reason(&self) -> HoldReason {
        self.state.lock().reason.clone()
    }

    /// Describes the held records, if there are any.
    pub(crate) fn held_stats(&self, now: Instant) -> Option<HeldTopic> {
        self.state.lock().stats(&self.name, now)
    }
}

/// Keeps a flush waiting while results are passed to callers.
///
/// A record leaves the gate or the hold queue before its callback runs, so that a slow callback delays no change of route.
/// Create the guard before the record leaves, and drop it after the callback.
pub(super) struct CompletionGuard<T: Deref<Target = TopicPipeline>>(T);

impl<T: Deref<Target = TopicPipeline>> CompletionGuard<T> {
    pub(super) fn new(pipeline: T) -> Self {
        pipeline.state.lock().completing += 1;
        Self(pipeline)
    }
}

impl<T: Deref<Target = TopicPipeline>> Drop for CompletionGuard<T> {
    fn drop(&mut self) {
        self.0.state.lock().completing -= 1;
        if self.0.is_held() {
            self.0.wake_waiters();
        }
    }
}
