//! A topic's pipeline: sends records on the active route, or holds them in order until it is released.

mod close;
mod first_route;
mod held;
mod metadata;
mod oversized;
mod rejected;

use std::{
    ops::Deref,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use arc_swap::{ArcSwapOption, Guard};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    producer::gate::TopicGate,
};

use self::held::QueueEnd;
use super::{
    acked::AckedByCluster,
    block::{Block, OpenBlock},
    failed::FailedSends,
    hold::{HoldReason, HoldState},
    record::PendingRecord,
    retry::RejectionListener,
    route::{ActiveRoute, ClientBinding},
    shared::ProducerShared,
};
use crate::producer::{
    buffer::TopicQuota,
    status::{HeldTopic, TopicMeter},
};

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
    /// Locked before `state`.
    pub(super) open_block: Mutex<Option<Box<OpenBlock>>>,
    /// The number of records that have been submitted.
    submitted: AtomicU64,
    gate: TopicGate,
    /// A send reads this only after the gate has counted it. See [`TopicGate`] for the race that this prevents.
    active: ArcSwapOption<ActiveRoute>,
    /// Set under the `state` lock.
    has_route: AtomicBool,
    /// Whether records of oversized batches may be queued. Set under the `state` lock.
    has_oversized: AtomicBool,
    /// Notified, while the topic is held, whenever records complete.
    progress: Notify,
    /// Never locked across an await or a call to a client.
    state: Mutex<HoldState>,
    /// Alive whenever a record can be queued for review: a topic with a route leaves the table only after it is aborted.
    listener: Weak<dyn RejectionListener>,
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
            open_block: Mutex::default(),
            submitted: AtomicU64::new(0),
            gate: TopicGate::held(),
            active: ArcSwapOption::empty(),
            has_route: AtomicBool::new(false),
            has_oversized: AtomicBool::new(false),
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
