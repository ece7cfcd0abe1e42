//! A client that assigns partitions to itself instead of joining a group.

use std::{
    collections::BTreeSet,
    sync::Arc,
    task::{Poll, Waker},
    time::{Duration, Instant},
};

use zms_core::{consumer::backpressure::PollSize, metadata::name::TopicName, text::plural};

use crate::{
    consumer::{
        options::offset_store::{InMemoryOffsetStore, StoreControl, StoreListener},
        partition::timer::{Timer, jittered},
    },
    engine::{
        AssignmentListener, CommittedOffset, ConsumerClient, ConsumerSpec, Engine, EngineError, FailureKind,
        FetchObstacle, GroupAssignment, OpenError, Records, TopicId, controlled::Controlled,
    },
};

/// How often to check for new partitions. librdkafka refreshes its metadata about as often.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(30);
/// The client is not polled during a check.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Wraps a client and assigns it the wanted partitions as soon as they exist.
pub(crate) struct ManualAssignConsumer {
    client: Box<dyn ConsumerClient>,
    offset_store: Option<Arc<InMemoryOffsetStore>>,
    topic: TopicName,
    /// `None` means all partitions.
    wanted: Option<BTreeSet<i32>>,
    assigned: BTreeSet<i32>,
    discovery: Timer,
    /// A commit to the in-memory store has not been reported by `poll_commit` yet.
    has_unreported_commit: bool,
}

impl ManualAssignConsumer {
    /// Creates the client. Offsets are committed to `offset_store` if there is one, and otherwise to the broker.
    pub(crate) fn open(
        engine: &dyn Engine,
        spec: &ConsumerSpec,
        listener: Arc<dyn AssignmentListener>,
        wanted: Option<BTreeSet<i32>>,
        offset_store: Option<Arc<InMemoryOffsetStore>>,
    ) -> Result<Self, OpenError> {
        let listener = Arc::new(StoreListener { listener, offset_store: offset_store.clone() });
        let client = engine.open_consumer(spec, listener)?;
        let discovery = Timer::new(Instant::now());
        let (topic, assigned) = (spec.topic.clone(), BTreeSet::new());
        Ok(Self { client, offset_store, topic, wanted, assigned, discovery, has_unreported_commit: false })
    }

    /// Assigns new partitions if a check is due.
    fn discover_partitions(&mut self) -> Result<(), EngineError> {
        if !self.discovery.is_due(Instant::now()) {
            return Ok(());
        }
        let assigned =
            self.client.partitions(DISCOVERY_TIMEOUT).and_then(|partitions| self.assign_new(partitions));
        match &assigned {
            Ok(()) => self.discovery.reset(Instant::now() + jittered(DISCOVERY_INTERVAL)),
            Err(_) => self.discovery.fail(Instant::now()),
        }
        assigned
    }

    fn assign_new(&mut self, partitions: i32) -> Result<(), EngineError> {
        let existing = 0..partitions;
        let all = || existing.clone().collect();
        let wanted: BTreeSet<i32> = self.wanted.clone().unwrap_or_else(all);
        let new: Vec<i32> = wanted
            .difference(&self.assigned)
            .copied()
            .filter(|partition| existing.contains(partition))
            .collect();
        if !new.is_empty() {
            self.client.assign(&new)?;
            self.assigned.extend(new);
        }
        match wanted.last() {
            Some(last) if *last < partitions => Ok(()),
            Some(last) if partitions > 0 => Err(self
                .missing(&format!("has {}; there is no partition {last}", plural(partitions, "partition")))),
            _ => Err(self.missing("does not exist on this cluster")),
        }
    }

    fn missing(&self, what: &str) -> EngineError {
        EngineError { kind: FailureKind::UnknownTopic, reason: format!("topic {} {what}", self.topic) }
    }
}

impl Controlled for ManualAssignConsumer {
    type Control<'a> = StoreControl<'a>;

    fn control(&self) -> StoreControl<'_> {
        StoreControl { control: &*self.client, offset_store: self.offset_store.as_deref() }
    }
}

impl ConsumerClient for ManualAssignConsumer {
    fn poll(&mut self, timeout: Duration, max: usize, into: &mut Vec<Records>) -> Result<(), EngineError> {
        self.poll_evenly(timeout, PollSize { each: max, total: max }, into)
    }

    fn poll_evenly(
        &mut self,
        timeout: Duration,
        size: PollSize,
        into: &mut Vec<Records>,
    ) -> Result<(), EngineError> {
        let assigned = self.discover_partitions();
        // Assigned partitions are fetched even if the check failed.
        self.client.poll_evenly(timeout, size, into)?;
        assigned
    }

    fn set_waker(&mut self, waker: Waker) {
        self.client.set_waker(waker);
    }

    fn report_workers(&mut self, queued_bytes: usize, idle: &[Vec<i32>]) {
        self.client.report_workers(queued_bytes, idle);
    }

    fn begin_commit(&mut self, offsets: &[CommittedOffset]) -> Result<(), EngineError> {
        let Some(offset_store) = &self.offset_store else { return self.client.begin_commit(offsets) };
        offset_store.commit(offsets.iter().cloned());
        self.has_unreported_commit = true;
        Ok(())
    }

    fn poll_commit(&mut self) -> Option<Result<(), EngineError>> {
        if self.offset_store.is_none() {
            return self.client.poll_commit();
        }
        std::mem::take(&mut self.has_unreported_commit).then_some(Ok(()))
    }

    fn assign(&mut self, partitions: &[i32]) -> Result<(), EngineError> {
        self.client.assign(partitions)
    }

    fn partitions(&self, timeout: Duration) -> Result<i32, EngineError> {
        self.client.partitions(timeout)
    }

    fn refresh_partitions(&mut self, _timeout: Duration) -> Result<(), EngineError> {
        self.discovery.not_later_than(Instant::now());
        Ok(())
    }

    fn known_end(&self, partition: i32) -> Option<i64> {
        self.client.known_end(partition)
    }

    fn fetch_obstacle(&self, partition: i32) -> Option<FetchObstacle> {
        self.client.fetch_obstacle(partition)
    }

    fn known_start(&self, partition: i32) -> Option<i64> {
        self.client.known_start(partition)
    }

    fn take_replaced_logs(&mut self) -> Vec<i32> {
        self.client.take_replaced_logs()
    }

    fn known_topic_id(&self) -> Option<TopicId> {
        self.client.known_topic_id()
    }

    fn fetch_position(&self, partition: i32) -> Option<i64> {
        self.client.fetch_position(partition)
    }

    fn close(self: Box<Self>) {
        self.client.close();
    }

    fn poll_group_assignment(&mut self) -> Poll<Result<GroupAssignment, EngineError>> {
        Poll::Ready(Ok(GroupAssignment::Undescribed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{consumer::partition::test_client::Client, engine::ConsumerControl};

    fn consumer(partitions: i32, wanted: Option<&[i32]>) -> (ManualAssignConsumer, Client) {
        let client = Client::default();
        client.broker().partitions = partitions;
        let consumer = ManualAssignConsumer {
            client: Box::new(client.clone()),
            offset_store: Some(Arc::default()),
            topic: TopicName::new("orders").unwrap(),
            wanted: wanted.map(|wanted| wanted.iter().copied().collect()),
            assigned: BTreeSet::new(),
            discovery: Timer::new(Instant::now()),
            has_unreported_commit: false,
        };
        (consumer, client)
    }

    /// Polls with a check due.
    fn discover(consumer: &mut ManualAssignConsumer) -> Result<(), EngineError> {
        consumer.discovery = Timer::new(Instant::now());
        consumer.poll(Duration::ZERO, 1, &mut Vec::new())
    }

    #[test]
    fn new_partitions_are_added_to_the_assignment() {
        let (mut consumer, client) = consumer(2, None);
        discover(&mut consumer).unwrap();
        discover(&mut consumer).unwrap();
        client.broker().partitions = 4;
        assert!(consumer.poll(Duration::ZERO, 1, &mut Vec::new()).is_ok(), "no check is due");
        assert_eq!(client.broker().assigned, [[0, 1]]);
        discover(&mut consumer).unwrap();
        assert_eq!(client.broker().assigned, [[0, 1], [2, 3]]);
    }

    #[test]
    fn a_failed_assignment_is_retried() {
        let (mut consumer, client) = consumer(1, None);
        client.broker().failures.push_back(FailureKind::Other);
        assert!(discover(&mut consumer).is_err());
        discover(&mut consumer).unwrap();
        assert_eq!(client.broker().assigned, [[0]]);
    }

    #[test]
    fn only_wanted_partitions_are_assigned_and_missing_ones_are_reported() {
        let (mut consumer, client) = consumer(0, Some(&[1, 5]));
        assert!(discover(&mut consumer).unwrap_err().reason.contains("does not exist"));
        client.broker().partitions = 3;
        assert!(discover(&mut consumer).unwrap_err().reason.contains("no partition 5"));
        client.broker().partitions = 6;
        discover(&mut consumer).unwrap();
        assert_eq!(client.broker().assigned, [[1], [5]]);
    }

    #[test]
    fn in_memory_commits_are_acknowledged_once_and_can_be_read_back() {
        let (mut consumer, client) = consumer(1, None);
        assert!(consumer.poll_commit().is_none());
        let offset = CommittedOffset { partition: 0, offset: 7, metadata: String::new() };
        consumer.begin_commit(std::slice::from_ref(&offset)).unwrap();
        assert!(matches!(consumer.poll_commit(), Some(Ok(()))));
        assert!(consumer.poll_commit().is_none());
        assert_eq!(consumer.committed(&[0, 1], Duration::ZERO).unwrap(), [offset]);
        assert_eq!(client.broker().history, [0; 0], "nothing is kept at the broker");
    }
}
