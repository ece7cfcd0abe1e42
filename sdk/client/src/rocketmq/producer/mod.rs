//! The producer client. Callers put blocks into an inbox, and one task on the client's own thread batches and sends them.
//!
//! Brokers reorder pipelined requests, so each queue has at most one in flight. They do not deduplicate either, so a request
//! without a response is not repeated: its records have an unknown outcome.

mod batch;
mod inbox;
mod linger;
mod queue;
mod sender;
mod topic;

use std::{fmt, io, sync::Arc, time::Duration};

use futures_util::future::{join_all, try_join_all};
use zms_core::metadata::name::TopicName;

use self::{batch::Limits, inbox::Inbox, sender::Sender};
use super::{
    CAPABILITIES, RocketMqEngine, cluster::Cluster, config::Settings, error::failure, io_thread::IoThread,
    names, route::Route,
};
use crate::engine::{
    BlockRecords, Capabilities, Connections, EngineError, FailureKind, OpenError, Partitioner,
    ProducerClient, ProducerSpec, RecordBlock, StagedBlock, TopicInfo,
};

/// The flush timeout of a producer that is dropped without `close`.
const DROP_GRACE: Duration = Duration::from_secs(5);

pub(super) struct RocketMqProducer {
    cluster: Arc<Cluster>,
    inbox: Arc<Inbox>,
    limits: Limits,
    io: Arc<IoThread>,
}

impl RocketMqProducer {
    pub(super) fn open(
        engine: &RocketMqEngine,
        spec: &ProducerSpec,
        partitioner: Option<Partitioner>,
    ) -> Result<Self, OpenError> {
        let settings = Settings::new(&spec.cluster, &spec.properties);
        let (cluster, limits) = (Arc::new(Cluster::new(engine, &settings)?), Limits::read(&settings)?);
        let io = IoThread::start("zms-producer")
            .map_err(|error| settings.invalid(&format!("cannot start the producer's thread: {error}")))?;
        let inbox = Arc::new(Inbox::default());
        let sender = Sender::new(Arc::clone(&cluster), Arc::clone(&inbox), limits, partitioner);
        // The thread outlives a dropped producer until its records are reported.
        let thread = Arc::clone(&io);
        io.spawn(async move {
            sender.run().await;
            drop(thread);
        });
        Ok(Self { cluster, inbox, limits, io })
    }

    fn route(&self, topic: &TopicName, timeout: Duration) -> Result<Route, EngineError> {
        self.io.wait(timeout, self.cluster.existing_route(&names::topic(topic.as_str())?))
    }
}

impl ProducerClient for RocketMqProducer {
    fn capabilities(&self) -> Capabilities {
        CAPABILITIES
    }

    fn produce_block(&self, topic: &TopicName, block: &Arc<dyn RecordBlock>) -> Vec<(usize, EngineError)> {
        // Packed records are small and valid.
        if let BlockRecords::One(message) = block.records()
            && let Err(error) = self.limits.validate(message)
        {
            return vec![(0, error)];
        }
        if self.inbox.push(topic, block) {
            return Vec::new();
        }
        (0..block.records().len()).map(|index| (index, closed())).collect()
    }

    fn stage(&self, block: Arc<dyn StagedBlock>) -> bool {
        self.inbox.staging.add(block)
    }

    fn adapt_linger(&self) -> io::Result<()> {
        self.inbox.adapt_linger();
        Ok(())
    }

    fn recall_blocks(&self, wanted: &dyn Fn(&dyn RecordBlock) -> bool) -> Vec<Arc<dyn RecordBlock>> {
        self.inbox.blocks().into_iter().filter(|block| wanted(&**block)).collect()
    }

    fn withhold_recalled(&self) {
        self.inbox.changed.notify_one();
    }

    fn warm(&self, topic: &TopicName, timeout: Duration) -> Result<TopicInfo, EngineError> {
        let route = self.route(topic, timeout)?;
        let info = route.info();
        // After an increase, the caller relies on the next record being sent with the new partitions.
        self.inbox.push_route(topic, route);
        Ok(info)
    }

    fn ping(&self, _topic: &TopicName, timeout: Duration) -> Result<(), EngineError> {
        self.io.wait(timeout, self.cluster.ping())
    }

    fn meet(&self, topic: &TopicName, timeout: Duration) {
        let Ok(route) = self.route(topic, timeout) else { return };
        let brokers = join_all(route.masters().map(|name| self.cluster.broker(name)));
        let _ = self.io.wait(timeout, async { Ok(brokers.await) });
    }

    /// Brokers check a key's permission for a topic only when it sends, so this checks that they accept the key at all.
    fn check_write_access(&self, topic: &TopicName, timeout: Duration) -> Result<(), EngineError> {
        let route = self.route(topic, timeout)?;
        let keyed = route.keyed();
        if keyed.is_empty() {
            return Err(read_only(topic));
        }
        let mut queues = keyed.into_iter().filter_map(|partition| route.queue(partition));
        if let Some(queue) = queues.find(|it| !route.is_writable(it) || !route.has_master(&it.broker)) {
            return Err(not_writable(&queue.broker));
        }
        self.io
            .wait(timeout, try_join_all(route.masters().map(|name| self.cluster.ping_master(name))))
            .map(drop)
    }

    fn outstanding(&self) -> usize {
        self.inbox.outstanding()
    }

    fn hurry(&self, timeout: Duration) {
        self.inbox.flush(timeout);
    }

    fn fatal(&self) -> Option<EngineError> {
        self.inbox.has_crashed().then(|| failure(FailureKind::Fatal, "the producer's task has panicked"))
    }

    fn close(&self, timeout: Duration) -> usize {
        self.inbox.begin_close(timeout);
        // A completion may call this on the client's thread, which must not wait for itself.
        if self.io.is_current() { self.outstanding() } else { self.inbox.await_close() }
    }

    fn set_connections(&self, _: Connections) {}

    fn set_producer_expiration(&self, _: Duration) {}

    fn check_leaders(&self, topic: &TopicName, timeout: Duration) -> Result<(), EngineError> {
        self.warm(topic, timeout).map(drop)
    }

    fn was_recreated(&self, _: &TopicName, _: Duration) -> Result<bool, EngineError> {
        Ok(false)
    }
}

impl Drop for RocketMqProducer {
    fn drop(&mut self) {
        self.inbox.begin_close(DROP_GRACE);
    }
}

impl fmt::Debug for RocketMqProducer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RocketMqProducer")
            .field("cluster", &self.cluster.name)
            .field("outstanding", &self.outstanding())
            .finish_non_exhaustive()
    }
}

fn closed() -> EngineError {
    failure(FailureKind::Purged, "the producer is closed")
}

fn read_only(topic: &TopicName) -> EngineError {
    failure(FailureKind::Other, format!("topic {topic} has no writable queue"))
}

fn not_writable(broker: &str) -> EngineError {
    failure(FailureKind::Unreachable, format!("{broker} is read-only or has no master"))
}
