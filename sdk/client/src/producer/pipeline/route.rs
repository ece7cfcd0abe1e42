//! The route that a pipeline sends on, and the client behind it.

use std::{
    any::Any,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    routing::route::TopicRoute,
};

use super::{
    acked::AckedOffsets,
    block::Block,
    delivery::InFlightBlock,
    failed::FailedSends,
    record::{Attempt, PendingRecord},
    send_ages::{Generation, SendAges},
    topic::TopicPipeline,
    undelivered::InFlightCount,
};
use crate::{
    engine::{BlockRecords, EngineError, FailureKind, RecordBlock},
    message::Message,
    producer::{
        clients::ClientLease,
        options::ClientLimits,
        status::{Counters, LastActivity, Returned, SendError, TopicMeter},
    },
};

/// A shorter wait for an answer is ordinary, as when a partition gets a new leader.
const MIN_SILENCE: Duration = Duration::from_secs(5);

/// A route together with the client that serves it.
///
/// It holds everything that a delivery report needs, so that a block costs one reference count.
pub(crate) struct ActiveRoute {
    pub(super) topic: TopicName,
    pub(super) counters: Arc<Counters>,
    pub(super) meter: Arc<TopicMeter>,
    pub(crate) route: Arc<TopicRoute>,
    pub(crate) limits: ClientLimits,
    pub(crate) binding: Arc<ClientBinding>,
    /// Records in flight can outlive the pipeline. Nothing reads its counts then.
    pub(super) pipeline: Weak<TopicPipeline>,
}

impl ActiveRoute {
    pub(crate) fn new(
        pipeline: &Arc<TopicPipeline>,
        route: Arc<TopicRoute>,
        limits: ClientLimits,
        binding: Arc<ClientBinding>,
    ) -> Self {
        Self {
            topic: pipeline.name.clone(),
            counters: pipeline.shared.counters.clone(),
            meter: pipeline.meter.clone(),
            route,
            limits,
            binding,
            pipeline: Arc::downgrade(pipeline),
        }
    }

    pub(crate) fn cluster(&self) -> &ClusterName {
        &self.route.cluster.name
    }

    /// Hands a block whose records the gate has counted to the client. If the client has failed, holds the topic and returns
    /// the records that it did not accept, which are then no longer counted.
    pub(super) fn produce(
        self: &Arc<Self>,
        block: Block,
        failed: &mut FailedSends<'_>,
    ) -> Vec<PendingRecord> {
        let (block, client) = (InFlightBlock::start(block, self), self.binding.lease.client());
        let refused = match block.records() {
            BlockRecords::One(message) if message.delay.is_set() && !client.capabilities().delay_levels => {
                vec![(0, EngineError::no_delay_levels())]
            }
            _ => client.produce_block(&self.topic, &(block.clone() as _)),
        };
        let mut unsent = Vec::new();
        for (index, error) in refused {
            let Some(refused) = block.take(index) else { continue };
            if matches!(error.kind, FailureKind::Fatal | FailureKind::Purged) {
                self.replace_client();
                unsent.push(refused.record);
            } else if let Some(send) = refused.reject(error) {
                failed.push(send);
            }
        }
        unsent
    }

    /// Records that the client has the topic's metadata.
    pub(crate) fn on_metadata(&self) {
        if !self.binding.has_metadata.swap(true, Ordering::Relaxed)
            && let Some(pipeline) = self.pipeline.upgrade()
        {
            pipeline.shared.metadata_fetched.notify_one();
        }
    }

    /// Notes that the brokers lack the topic, and returns whether that may be a broker which lags behind. A
    /// topic that has acknowledged sends here gets half of the delivery timeout, so that a deleted one is
    /// still reported as such.
    pub(crate) fn may_have_stale_metadata(&self) -> bool {
        let delivered = self.meter.delivered();
        let mut missing = self.binding.missing_since.lock();
        missing.take_if(|(_, delivered_then)| *delivered_then != delivered);
        let (since, _) = missing.get_or_insert((Instant::now(), delivered));
        delivered > 0 && self.binding.has_metadata() && since.elapsed() < self.limits.delivery_timeout / 2
    }

    /// Returns how long the topic has waited for an answer of its cluster, if that is unusually long.
    pub(crate) fn silence(&self, now: Instant) -> Option<Duration> {
        let timing_out = self.binding.activity.timing_out_for(&self.counters.waits, now);
        let silence = timing_out.unwrap_or_default().max(self.binding.silent_for(&self.counters, now));
        let limit = (MIN_SILENCE + self.limits.linger).min(self.limits.delivery_timeout);
        (silence >= limit).then_some(silence)
    }

    /// Has the client replaced if `error` is fatal.
    pub(super) fn on_error(&self, error: &EngineError) {
        if error.kind == FailureKind::Fatal {
            self.replace_client();
        }
    }

    fn replace_client(&self) {
        self.binding.lease.mark_failed();
        if let Some(pipeline) = self.pipeline.upgrade() {
            pipeline.on_client_failure(&self.binding);
        }
    }

    /// Counts records on the client. The gate has counted them already.
    pub(super) fn begin_in_flight(&self, count: usize, now: Instant) -> Generation {
        if self.binding.in_flight.fetch_add(count, Ordering::AcqRel) == 0 {
            self.binding.activity.mark_busy(&self.counters.waits, now);
        }
        self.binding.ages.begin(count)
    }

    /// Removes `count` records from the in-flight counts.
    ///
    /// The binding's count falls before the gate's. A record that still shows on its binding therefore shows in the gate
    /// too, and the gate's count minus the counts of old bindings is never too small.
    pub(super) fn end_in_flight(&self, generation: Generation, count: usize) {
        if count == 0 {
            return;
        }
        self.binding.ages.end(generation, count);
        self.binding.in_flight.fetch_sub(count, Ordering::AcqRel);
        if let Some(pipeline) = self.pipeline.upgrade() {
            pipeline.leave_gate(count);
        }
    }

    pub(super) fn not_sent(
        &self,
        partition: Option<i32>,
        error: EngineError,
        message: Option<Message>,
    ) -> SendError {
        let (topic, cluster) = (self.topic.clone(), self.cluster().clone());
        let message = message.map_or_default(Returned::from);
        SendError::NotSent { topic, cluster, partition, kind: error.kind, reason: error.reason, message }
    }

    pub(super) fn unknown(&self, partition: Option<i32>, error: EngineError) -> SendError {
        let (topic, cluster) = (self.topic.clone(), self.cluster().clone());
        SendError::Unknown { topic, cluster, partition, kind: error.kind, reason: error.reason }
    }
}

/// One topic's use of one client. Successive routes share a binding as long as the client stays the same.
pub(crate) struct ClientBinding {
    pub(crate) lease: ClientLease,
    in_flight: AtomicUsize,
    pub(crate) ages: SendAges,
    /// Shared by the topic's bindings on the same cluster.
    pub(super) acked: Arc<AckedOffsets>,
    pub(super) activity: LastActivity,
    has_metadata: AtomicBool,
    /// Whether the client has recorded the topic's id, by which it recognizes a recreated topic.
    pub(crate) has_topic_id: AtomicBool,
    /// The partition count of the last increase that the client is known to have applied, or 0.
    pub(crate) confirmed_partitions: AtomicUsize,
    /// Since when the brokers have called the topic unknown, and how many sends had been acknowledged by then.
    missing_since: Mutex<Option<(Instant, u64)>>,
}

impl ClientBinding {
    pub(crate) fn new(pipeline: &TopicPipeline, lease: ClientLease) -> Self {
        Self {
            acked: pipeline.acked.for_new_client(lease.cluster()),
            lease,
            in_flight: AtomicUsize::new(0),
            ages: SendAges::default(),
            activity: LastActivity::default(),
            has_metadata: AtomicBool::new(false),
            has_topic_id: AtomicBool::new(false),
            confirmed_partitions: AtomicUsize::new(0),
            missing_since: Mutex::default(),
        }
    }

    pub(crate) fn cluster(&self) -> &ClusterName {
        self.lease.cluster()
    }

    /// Takes the topic's unacknowledged records back from the client, and passes each block to `queue`. Returns
    /// the number of records.
    pub(super) fn recall(
        self: &Arc<Self>,
        queue: impl Fn(Arc<InFlightBlock>, &Attempt, &InFlightCount),
    ) -> usize {
        let is_ours = |block: &dyn RecordBlock| {
            (block as &dyn Any).downcast_ref().is_some_and(|it: &InFlightBlock| it.is_on(self))
        };
        let mut total = 0;
        for block in self.lease.client().recall_blocks(&is_ours) {
            let Ok(block) = (block as Arc<dyn Any + Send + Sync>).downcast::<InFlightBlock>() else {
                continue;
            };
            // The records count as in flight until they have been queued.
            let Some((attempt, count)) = block.recall() else { continue };
            queue(block, &attempt, &count);
            total += count.records;
        }
        if total > 0 {
            self.lease.mark_recalled();
            self.lease.client().withhold_recalled();
        }
        total
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Acquire)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight() == 0
    }

    /// Returns whether the client is known to have the topic's metadata.
    pub(crate) fn has_metadata(&self) -> bool {
        self.has_metadata.load(Ordering::Relaxed)
    }

    /// Returns how long records have been in flight without a break, or zero if none are.
    pub(crate) fn busy_for(&self, counters: &Counters, now: Instant) -> Duration {
        if self.is_idle() { Duration::ZERO } else { self.activity.busy_for(&counters.waits, now) }
    }

    /// Returns how long records have been in flight without any delivery report, or zero if none are.
    pub(crate) fn silent_for(&self, counters: &Counters, now: Instant) -> Duration {
        if self.is_idle() { Duration::ZERO } else { self.activity.silent_for(&counters.waits, now) }
    }
}
