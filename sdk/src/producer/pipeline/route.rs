//! The route that a pipeline sends on, and the client behind it.

use std::{
    any::Any,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    routing::route::TopicRoute,
};

use super::{
    acked::AckedOffsets,
    delivery::{CompletionPool, InFlightRecord, PooledCompletion},
    record::PendingRecord,
    reply::CallbackPool,
    topic::TopicPipeline,
};
use crate::{
    engine::{Completion, EngineError, FailureKind, Refused},
    message::Message,
    producer::{
        clients::ClientLease,
        options::ClientLimits,
        status::{Counters, LastActivity, Returned, SendError, TopicMeter},
    },
};

/// A route together with the client that serves it.
///
/// It holds everything that a delivery report needs, so that a send costs one reference count. The alignment keeps the
/// fields off the cache line of that count, which sending and reporting threads write all the time.
#[repr(align(128))]
pub(crate) struct ActiveRoute {
    pub(super) topic: TopicName,
    pub(super) counters: Arc<Counters>,
    pub(super) meter: Arc<TopicMeter>,
    pub(super) completions: Arc<CompletionPool>,
    pub(super) callbacks: Arc<CallbackPool>,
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
            completions: pipeline.shared.completions.clone(),
            callbacks: pipeline.shared.callbacks.clone(),
            route,
            limits,
            binding,
            pipeline: Arc::downgrade(pipeline),
        }
    }

    pub(crate) fn cluster(&self) -> &ClusterName {
        &self.route.cluster.name
    }

    /// Hands a record that the gate has counted to the client. If the client has failed, holds the topic and returns the
    /// record, which is then no longer counted.
    pub(super) fn produce(self: &Arc<Self>, record: PendingRecord) -> Option<PendingRecord> {
        let (message, ticket) = InFlightRecord::start(record, self);
        let refused = self.binding.lease.client().produce(&self.topic, message, ticket).err()?;
        self.on_enqueue_error(refused)
    }

    /// Like [`produce`](Self::produce), for several records.
    pub(super) fn produce_all(self: &Arc<Self>, records: Vec<PendingRecord>) -> Vec<PendingRecord> {
        let records = records.into_iter().map(|record| InFlightRecord::start(record, self)).collect();
        let refused = self.binding.lease.client().produce_all(&self.topic, records);
        refused.into_iter().filter_map(|refused| self.on_enqueue_error(refused)).collect()
    }

    /// Handles a record that the client did not accept. Returns it if it has to wait for another client.
    fn on_enqueue_error(&self, refused: Refused) -> Option<PendingRecord> {
        let Refused { error, message, ticket } = refused;
        let record = InFlightRecord::from_ticket(ticket)?;
        if matches!(error.kind, FailureKind::Fatal | FailureKind::Purged) {
            self.replace_client();
            return Some(PendingRecord::new(message, record.into_context()));
        }
        record.reject(error, message);
        None
    }

    /// Records that the client has the topic's metadata.
    pub(super) fn on_metadata(&self) {
        if !self.binding.has_metadata.swap(true, Ordering::Relaxed)
            && let Some(pipeline) = self.pipeline.upgrade()
        {
            pipeline.shared.metadata_fetched.notify_one();
        }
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

    /// Removes `count` records from the in-flight counts.
    ///
    /// The binding's count falls before the gate's. A record that still shows on its binding therefore shows in the gate
    /// too, and the gate's count minus the counts of old bindings is never too small.
    pub(super) fn end_in_flight(&self, count: usize) {
        if count == 0 {
            return;
        }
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
        let message = message.map(Returned::from).unwrap_or_default();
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
    pub(super) in_flight: AtomicUsize,
    /// Shared by the topic's bindings on the same cluster.
    pub(super) acked: Arc<AckedOffsets>,
    pub(super) activity: LastActivity,
    has_metadata: AtomicBool,
    /// Whether the client has recorded the topic's id, by which it recognizes a recreated topic.
    pub(crate) has_topic_id: AtomicBool,
    /// The partition count of the last increase that the client is known to have applied, or 0.
    pub(crate) confirmed_partitions: AtomicUsize,
}

impl ClientBinding {
    pub(crate) fn new(pipeline: &TopicPipeline, lease: ClientLease) -> Self {
        Self {
            acked: pipeline.acked.for_new_client(lease.cluster()),
            lease,
            in_flight: AtomicUsize::new(0),
            activity: LastActivity::default(),
            has_metadata: AtomicBool::new(false),
            has_topic_id: AtomicBool::new(false),
            confirmed_partitions: AtomicUsize::new(0),
        }
    }

    pub(crate) fn cluster(&self) -> &ClusterName {
        self.lease.cluster()
    }

    /// Takes the topic's unacknowledged records back from the client.
    pub(super) fn recall(self: &Arc<Self>) -> Vec<(Message, InFlightRecord)> {
        let is_ours = |completion: &dyn Completion| {
            let any: &dyn Any = completion;
            any.downcast_ref::<PooledCompletion>().is_some_and(|completion| completion.is_on(self))
        };
        let recalled = self.lease.client().recall(&is_ours).into_iter();
        recalled
            .filter_map(|(message, ticket)| Some((message, InFlightRecord::from_ticket(ticket)?)))
            .collect()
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
