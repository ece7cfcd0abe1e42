//! A fake engine whose delivery reports are triggered by the test.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::{Condvar, Mutex};
use zms_core::metadata::{ClusterSpec, name::TopicName};

use crate::{
    engine::{
        AssignmentListener, Capabilities, ClusterAdmin, Connections, ConsumerClient, ConsumerSpec, Engine,
        EngineError, FailureKind, GroupDescription, OpenError, Outcome, Partitioner, ProducerClient,
        ProducerSpec, RecordBlock, StagedBlock, TopicInfo,
    },
    message::Message,
    registry::port::SharedRegistry,
};

/// A record that a cluster has persisted.
#[derive(Debug, Clone)]
pub(super) struct Delivered {
    pub(super) cluster: String,
    pub(super) message: Message,
}

#[derive(Debug, Default)]
pub(super) struct FakeEngine {
    clusters: Mutex<BTreeMap<String, Arc<FakeCluster>>>,
    /// The records of all clusters, in the order in which they were persisted.
    log: Arc<Mutex<Vec<Delivered>>>,
    pub(super) opened: AtomicUsize,
    /// Opening a client fails with this message.
    pub(super) refuse_open: Mutex<Option<String>>,
}

/// A barrier with a timeout.
#[derive(Debug, Default)]
pub(super) struct TimedBarrier {
    arrived: Mutex<usize>,
    changed: Condvar,
}

impl TimedBarrier {
    /// Returns whether `count` threads arrived in time.
    pub(super) fn meet(&self, count: usize) -> bool {
        let mut arrived = self.arrived.lock();
        *arrived += 1;
        self.changed.notify_all();
        let timeout = Duration::from_secs(20);
        !self.changed.wait_while_for(&mut arrived, |arrived| *arrived < count, timeout).timed_out()
    }
}

type Hook = Box<dyn FnOnce() + Send>;

#[derive(Default)]
pub(super) struct FakeCluster {
    name: String,
    log: Arc<Mutex<Vec<Delivered>>>,
    /// The cluster sends no delivery reports, except when a client is closed.
    pub(super) dead: AtomicBool,
    /// Clients with this bootstrap address get no metadata.
    pub(super) unreachable_address: Mutex<Option<&'static str>>,
    /// The clients stage records, and send them when they are pumped.
    pub(super) stages: AtomicBool,
    staged: Mutex<Vec<Arc<dyn StagedBlock>>>,
    /// The next check finds its topic created again.
    pub(super) recreated: AtomicBool,
    /// The topics are fenced: the broker rejects every record.
    pub(super) refusing: AtomicBool,
    /// The broker rejects records above this size.
    pub(super) largest: AtomicUsize,
    /// The client rejects the next records with these errors.
    pub(super) refusals: Mutex<VecDeque<EngineError>>,
    clients: Mutex<Vec<Weak<FakeClient>>>,
    warmed: Mutex<Vec<String>>,
    warming: AtomicUsize,
    /// The highest number of concurrent metadata requests.
    pub(super) warming_most: AtomicUsize,
    /// The number of clients whose linger is adaptive.
    pub(super) adaptive_clients: AtomicUsize,
    pub(super) slow_to_warm: Mutex<Duration>,
    /// Runs inside the next hand-over, once the record is queued.
    pub(super) on_produce: Mutex<Option<Hook>>,
    /// The barrier at which `close` waits, and its number of parties.
    close_with: Mutex<Option<(Arc<TimedBarrier>, usize)>>,
    met: AtomicBool,
    pub(super) closed: AtomicUsize,
    pub(super) added_partitions: AtomicI32,
}

#[derive(Debug, Default)]
pub(super) struct FakeClient {
    bootstrap: String,
    /// The topics that the client has been asked about or has sent to.
    topics: Mutex<BTreeSet<String>>,
    cluster: Arc<FakeCluster>,
    /// Recalled records stay here, and still reach the cluster.
    queue: Mutex<VecDeque<Queued>>,
    delivering: Mutex<()>,
    outstanding: AtomicUsize,
    closed: AtomicBool,
    fatal: Mutex<Option<EngineError>>,
}

/// A record that a client has accepted.
struct Queued {
    block: Arc<dyn RecordBlock>,
    index: usize,
}

impl fmt::Debug for Queued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.block.records().get(self.index).fmt(f)
    }
}

pub(super) fn failure(kind: FailureKind, reason: &str) -> EngineError {
    EngineError { kind, reason: reason.to_owned() }
}

impl FakeEngine {
    pub(super) fn cluster(&self, name: &str) -> Arc<FakeCluster> {
        let mut clusters = self.clusters.lock();
        let make = || {
            Arc::new(FakeCluster {
                name: name.to_owned(),
                log: self.log.clone(),
                largest: AtomicUsize::new(usize::MAX),
                ..FakeCluster::default()
            })
        };
        clusters.entry(name.to_owned()).or_insert_with(make).clone()
    }

    pub(super) fn log(&self) -> Vec<Delivered> {
        self.log.lock().clone()
    }

    pub(super) fn opened(&self) -> usize {
        self.opened.load(Ordering::SeqCst)
    }

    /// Delivers the queued records of all live clusters.
    pub(super) fn pump(&self) {
        let clusters: Vec<_> = self.clusters.lock().values().cloned().collect();
        for cluster in clusters {
            cluster.pump();
        }
    }
}

impl FakeCluster {
    pub(super) fn pump(&self) {
        let staged = std::mem::take(&mut *self.staged.lock());
        staged.into_iter().for_each(StagedBlock::send_staged);
        if !self.dead.load(Ordering::SeqCst) {
            self.clients().iter().for_each(|client| client.deliver_all());
        }
    }

    /// Completes the oldest record of each client with an outcome.
    pub(super) fn report_first(&self, outcome: &Outcome) {
        for client in self.clients() {
            if let Some(record) = client.next() {
                client.report(record, outcome.clone());
            }
        }
    }

    /// Removes the queued records from all clients, and returns the block of each, for the test to report.
    pub(super) fn take_blocks(&self) -> Vec<Arc<dyn RecordBlock>> {
        let mut blocks = Vec::new();
        for client in self.clients() {
            while let Some(record) = client.next() {
                client.outstanding.fetch_sub(1, Ordering::SeqCst);
                blocks.push(record.block);
            }
        }
        blocks
    }

    pub(super) fn outstanding(&self) -> usize {
        self.clients().iter().map(|client| client.outstanding()).sum()
    }

    /// Counts the records whose report the SDK waits for.
    pub(super) fn queued(&self) -> usize {
        let awaited = |client: &Arc<FakeClient>| {
            client.queue.lock().iter().filter(|record| !record.block.is_recalled()).count()
        };
        self.clients().iter().map(awaited).sum()
    }

    /// Makes the client reject its next record.
    pub(super) fn refuse_next(&self, kind: FailureKind, reason: &str) {
        self.refusals.lock().push_back(failure(kind, reason));
    }

    pub(super) fn fail_clients(&self) {
        for client in self.clients() {
            *client.fatal.lock() = Some(failure(FailureKind::Fatal, "fenced"));
        }
    }

    pub(super) fn close_with(&self, meeting: &Arc<TimedBarrier>, count: usize) {
        *self.close_with.lock() = Some((meeting.clone(), count));
    }

    pub(super) fn met(&self) -> bool {
        self.met.load(Ordering::SeqCst)
    }

    pub(super) fn warmed(&self) -> Vec<String> {
        self.warmed.lock().clone()
    }

    /// Returns the topics that each client has seen, oldest client first.
    pub(super) fn topics_by_client(&self) -> Vec<Vec<String>> {
        self.clients().iter().map(|client| client.topics.lock().iter().cloned().collect()).collect()
    }

    pub(super) fn closed(&self) -> usize {
        self.closed.load(Ordering::SeqCst)
    }

    fn refuses(&self, message: &Message) -> bool {
        self.refusing.load(Ordering::SeqCst) || message.size() > self.largest.load(Ordering::SeqCst)
    }

    fn clients(&self) -> Vec<Arc<FakeClient>> {
        self.clients.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

impl fmt::Debug for FakeCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl FakeClient {
    fn enqueue(&self, record: Queued) -> Result<(), EngineError> {
        if let Some(error) = self.fatal().or_else(|| self.cluster.refusals.lock().pop_front()) {
            return Err(error);
        }
        let mut queue = self.queue.lock();
        if self.closed.load(Ordering::SeqCst) {
            return Err(failure(FailureKind::Purged, "closed"));
        }
        self.outstanding.fetch_add(1, Ordering::SeqCst);
        queue.push_back(record);
        drop(queue);
        let hook = self.cluster.on_produce.lock().take();
        if let Some(hook) = hook {
            hook();
        }
        Ok(())
    }

    fn deliver_all(&self) {
        // Serialized, so that records are logged in the order in which they leave the queue.
        let _turn = self.delivering.lock();
        while let Some(record) = self.next() {
            let message = record.block.records().message(record.index);
            let cluster = self.cluster.name.clone();
            if self.cluster.refuses(&message) {
                let error = failure(FailureKind::TooLarge, "Broker: Message size too large");
                self.report(record, Outcome::Returned(error, Box::new(message)));
                continue;
            }
            let offset = {
                let mut log = self.cluster.log.lock();
                log.push(Delivered { cluster, message });
                i64::try_from(log.len()).ok()
            };
            self.report(record, Outcome::Delivered { partition: 0, offset, timestamp_ms: None });
        }
    }

    fn next(&self) -> Option<Queued> {
        self.queue.lock().pop_front()
    }

    fn report(&self, record: Queued, outcome: Outcome) {
        self.outstanding.fetch_sub(1, Ordering::SeqCst);
        record.block.complete(&[(record.index, outcome)]);
    }
}

impl Engine for FakeEngine {
    fn open_producer(&self, spec: &ProducerSpec) -> Result<Arc<dyn ProducerClient>, OpenError> {
        let cluster = spec.cluster.name.to_string();
        if let Some(reason) = self.refuse_open.lock().clone() {
            return Err(OpenError::Config { cluster, reason });
        }
        self.opened.fetch_add(1, Ordering::SeqCst);
        let cluster = self.cluster(&cluster);
        let client = Arc::new(FakeClient {
            bootstrap: spec.cluster.bootstrap.clone(),
            cluster: cluster.clone(),
            ..FakeClient::default()
        });
        cluster.clients.lock().push(Arc::downgrade(&client));
        Ok(client)
    }

    fn open_consumer(
        &self,
        spec: &ConsumerSpec,
        _: Arc<dyn AssignmentListener>,
    ) -> Result<Box<dyn ConsumerClient>, OpenError> {
        let cluster = spec.cluster.name.to_string();
        Err(OpenError::Config { cluster, reason: "only producers are faked".to_owned() })
    }

    fn open_admin(&self, cluster: &ClusterSpec) -> Result<Arc<dyn ClusterAdmin>, OpenError> {
        let cluster = cluster.name.to_string();
        Err(OpenError::Config { cluster, reason: "only producers are faked".to_owned() })
    }

    fn open_producer_with_partitioner(
        &self,
        spec: &ProducerSpec,
        _: Partitioner,
    ) -> Result<Arc<dyn ProducerClient>, OpenError> {
        let reason = "its engine does not support a custom partitioner".to_owned();
        Err(OpenError::Config { cluster: spec.cluster.name.to_string(), reason })
    }

    fn check_producer_properties(&self, _: &[(String, String)]) -> Result<(), String> {
        Ok(())
    }

    fn check_consumer_properties(&self, _: &[(String, String)]) -> Result<(), String> {
        Ok(())
    }

    fn missing_feature(&self, _: &str, _: &str) -> Option<&'static str> {
        None
    }

    fn probe_consumer(&self, _: &ConsumerSpec, _: Duration) -> Result<(), EngineError> {
        Ok(())
    }

    fn describe_group(&self, _: &ConsumerSpec, _: Duration) -> Result<Option<GroupDescription>, EngineError> {
        Ok(None)
    }

    fn with_registry(&self, _: &SharedRegistry) -> Option<Arc<dyn Engine>> {
        None
    }
}

impl ProducerClient for FakeClient {
    fn produce_block(&self, topic: &TopicName, block: &Arc<dyn RecordBlock>) -> Vec<(usize, EngineError)> {
        self.topics.lock().insert(topic.to_string());
        let mut refused: Vec<(usize, EngineError)> = Vec::new();
        for index in 0..block.records().len() {
            // A client that has failed accepts none of the remaining records.
            let fatal = refused.last().map(|(_, error)| error).filter(|it| it.kind == FailureKind::Fatal);
            let result = match fatal {
                Some(error) => Err(error.clone()),
                None => self.enqueue(Queued { block: block.clone(), index }),
            };
            refused.extend(result.err().map(|error| (index, error)));
        }
        refused
    }

    fn adapt_linger(&self) -> std::io::Result<()> {
        self.cluster.adaptive_clients.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    fn stage(&self, block: Arc<dyn StagedBlock>) -> bool {
        let stages = self.cluster.stages.load(Ordering::SeqCst);
        self.cluster.staged.lock().extend(stages.then_some(block));
        stages
    }

    fn recall_blocks(&self, wanted: &dyn Fn(&dyn RecordBlock) -> bool) -> Vec<Arc<dyn RecordBlock>> {
        let mut blocks: Vec<_> = self.queue.lock().iter().map(|record| record.block.clone()).collect();
        blocks.dedup_by(|one, next| Arc::ptr_eq(one, next));
        blocks.retain(|block| wanted(&**block));
        blocks
    }

    fn warm(&self, topic: &TopicName, limit: Duration) -> Result<TopicInfo, EngineError> {
        self.cluster.warmed.lock().push(topic.to_string());
        self.topics.lock().insert(topic.to_string());
        let together = self.cluster.warming.fetch_add(1, Ordering::SeqCst) + 1;
        self.cluster.warming_most.fetch_max(together, Ordering::SeqCst);
        let patience = *self.cluster.slow_to_warm.lock();
        std::thread::sleep(patience);
        self.cluster.warming.fetch_sub(1, Ordering::SeqCst);
        if self.cluster.dead.load(Ordering::SeqCst)
            || *self.cluster.unreachable_address.lock() == Some(&self.bootstrap)
        {
            return Err(failure(FailureKind::Unreachable, &format!("no answer in {limit:?}")));
        }
        let partitions = 1 + self.cluster.added_partitions.load(Ordering::SeqCst);
        Ok(TopicInfo { partitions, leaderless: Vec::new(), replication: 1 })
    }

    fn outstanding(&self) -> usize {
        self.outstanding.load(Ordering::SeqCst)
    }

    fn was_recreated(&self, _: &TopicName, _: Duration) -> Result<bool, EngineError> {
        Ok(self.cluster.recreated.swap(false, Ordering::SeqCst))
    }

    fn fatal(&self) -> Option<EngineError> {
        self.fatal.lock().clone()
    }

    fn close(&self, _: Duration) -> usize {
        let meeting = self.cluster.close_with.lock().take();
        if let Some((meeting, count)) = meeting {
            self.cluster.met.store(meeting.meet(count), Ordering::SeqCst);
        }
        let given_up: Vec<_> = {
            let mut queue = self.queue.lock();
            if self.closed.swap(true, Ordering::SeqCst) {
                return 0;
            }
            self.cluster.closed.fetch_add(1, Ordering::SeqCst);
            if self.cluster.dead.load(Ordering::SeqCst) || self.fatal().is_some() {
                queue.drain(..).collect()
            } else {
                Vec::new()
            }
        };
        self.deliver_all();
        let count = given_up.iter().filter(|record| !record.block.is_recalled()).count();
        for (place, record) in given_up.into_iter().enumerate() {
            // The first may be on the wire.
            let error = failure(FailureKind::Purged, "given up at close");
            self.report(record, if place == 0 { Outcome::Unknown(error) } else { Outcome::NotSent(error) });
        }
        count
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    fn withhold_recalled(&self) {}

    fn set_connections(&self, _: Connections) {}

    fn set_producer_expiration(&self, _: Duration) {}

    fn ping(&self, topic: &TopicName, timeout: Duration) -> Result<(), EngineError> {
        self.warm(topic, timeout).map(drop)
    }

    fn meet(&self, _: &TopicName, _: Duration) {}

    fn check_leaders(&self, topic: &TopicName, timeout: Duration) -> Result<(), EngineError> {
        self.warm(topic, timeout).map(drop)
    }

    fn check_write_access(&self, _: &TopicName, _: Duration) -> Result<(), EngineError> {
        Ok(())
    }

    fn hurry(&self, _: Duration) {}
}
