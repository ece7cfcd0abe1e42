//! Numbers a workload's messages, and reports the result of each send.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zms_core::verify::Position;
use zms_sdk::{Message, Receipt, SendError, TopicName, Zms};

use super::stamp::{Content, LaneKind};
use super::{LoadProducer, Pace, Workload, WorkloadHandler};
use crate::guarantees::Record;

/// The results of a producer's sends.
#[derive(Clone, Debug, Default)]
pub struct SendStats {
    /// Messages handed to the SDK.
    pub started: u64,
    /// Acknowledged messages by cluster.
    pub by_cluster: BTreeMap<String, u64>,
    /// The error of each failed send.
    pub failed: Vec<String>,
    /// The number of failed sends whose outcome is unknown.
    pub unknown: u64,
    /// The longest time from the call to the acknowledgement.
    pub longest: Duration,
    /// The longest time from the call to an error.
    pub longest_failure: Duration,
}

impl SendStats {
    /// Returns the number of acknowledged messages.
    pub fn acknowledged(&self) -> u64 {
        self.by_cluster.values().sum()
    }

    pub(super) fn completed(&self) -> u64 {
        self.acknowledged() + self.failed.len() as u64
    }
}

/// The messages of one producer. They are numbered within lanes, which by default are 16 keys on each of the
/// workload's topics.
///
/// The numbers and the results continue when a load is started again, and clones share them.
#[derive(Clone, Debug)]
#[must_use = "a load sends nothing until it is started"]
pub struct Load {
    pub(super) name: Arc<str>,
    pub(super) topics: Arc<[TopicName]>,
    pub(super) pace: Pace,
    kind: LaneKind,
    lanes_per_topic: u16,
    content: Option<Content>,
    groups: Arc<[WorkloadHandler]>,
    state: Arc<Mutex<State>>,
}

/// A key or a partition of one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lane {
    /// The index of the topic.
    pub(super) topic: usize,
    pub(super) index: u16,
}

#[derive(Debug, Default)]
struct State {
    stats: SendStats,
    started: BTreeMap<Lane, u64>,
    acknowledged: BTreeMap<Lane, u64>,
}

impl Load {
    pub(super) fn new(name: &str, topics: &[TopicName], group: WorkloadHandler) -> Self {
        Self {
            name: name.into(),
            topics: topics.into(),
            pace: Pace::Steady,
            kind: LaneKind::Key,
            lanes_per_topic: 16,
            content: None,
            groups: [group].into(),
            state: Arc::default(),
        }
    }

    /// Makes the lanes `count` keys.
    pub fn keys(self, count: u16) -> Self {
        Self { kind: LaneKind::Key, lanes_per_topic: count, ..self }
    }

    /// Makes the lanes the first `count` partitions. The check of key order then applies to each partition.
    pub fn partitions(self, count: u16) -> Self {
        Self { kind: LaneKind::Partition, lanes_per_topic: count, ..self }
    }

    /// Chooses the messages, which may be tombstones. The load adds the lane's key or partition, and a header
    /// with the number.
    pub fn content(self, content: Content) -> Self {
        Self { content: Some(content), ..self }
    }

    /// Sets the pace. The default is [`Pace::Steady`].
    pub fn pace(self, pace: Pace) -> Self {
        Self { pace, ..self }
    }

    /// Makes the group of another workload expect the same messages.
    pub fn also_for(self, workload: &Workload) -> Self {
        Self { groups: self.groups.iter().cloned().chain([workload.handler()]).collect(), ..self }
    }

    /// Starts to send. Several handles take turns with each lane.
    ///
    /// # Panics
    /// If a topic cannot be resolved.
    pub async fn start(&self, handles: &[&Zms]) -> LoadProducer {
        LoadProducer::start(self, handles).await
    }

    /// Sends the next message of every lane, one after another.
    ///
    /// # Panics
    /// If a send fails.
    pub async fn send_round(&self, zms: &Zms) {
        for lane in self.lanes() {
            self.send_one(zms, self.topics[lane.topic].as_str(), lane.index).await;
        }
    }

    /// Sends the next message of one lane, which may be beyond the load's usual ones.
    ///
    /// # Panics
    /// If the topic is not one of the workload's, or the send fails.
    pub async fn send_one(&self, zms: &Zms, topic: &str, lane: u16) {
        let index = self.topics.iter().position(|it| it.as_str() == topic).expect("a topic of the workload");
        let (message, report) = self.next(Lane { topic: index, index: lane });
        report(Ok(zms.send(topic, message).await.expect("no send fails")));
    }

    /// Returns the results so far.
    pub fn sent(&self) -> SendStats {
        self.state.lock().stats.clone()
    }

    pub(super) fn lanes(&self) -> Vec<Lane> {
        let of_topic = |topic| (0..self.lanes_per_topic).map(move |index| Lane { topic, index });
        (0..self.topics.len()).flat_map(of_topic).collect()
    }

    /// Returns the number of acknowledged messages of each lane.
    pub(super) fn acknowledged(&self) -> Vec<u64> {
        let state = self.state.lock();
        self.lanes().iter().map(|lane| state.acknowledged.get(lane).copied().unwrap_or_default()).collect()
    }

    /// Returns the number of acknowledged messages that the slowest group has not handled.
    pub(super) fn backlog(&self) -> u64 {
        self.groups.iter().map(|group| group.guarantees.outstanding()).max().unwrap_or_default()
    }

    /// Returns a lane's next message, and the function that must be called with its result.
    pub(super) fn next(
        &self,
        lane: Lane,
    ) -> (Message, impl FnOnce(Result<Receipt, SendError>) + Send + use<>) {
        let mut state = self.state.lock();
        state.stats.started += 1;
        let started = state.started.entry(lane).or_default();
        let number = std::mem::replace(started, *started + 1);
        drop(state);
        let message = self.kind.message(&self.name, lane.index, number, self.content);
        let load = self.clone();
        let sent_at = Instant::now();
        let report = move |result| match result {
            Ok(receipt) => load.acknowledge(lane, number, &receipt, sent_at),
            Err(error) => load.fail(&error, sent_at),
        };
        (message, report)
    }

    fn acknowledge(&self, lane: Lane, number: u64, receipt: &Receipt, sent_at: Instant) {
        let cluster = receipt.cluster.to_string();
        // The broker returns no offset for a duplicate.
        let offset = receipt.offset.unwrap_or(-1);
        let at = Position { cluster: cluster.clone(), partition: receipt.partition, offset };
        let record = Record { stream: self.kind.stream(&self.name, lane.index), number, at };
        // Update the checkers before the statistics: a test waits on the statistics and then reads the
        // checkers.
        for group in &*self.groups {
            group.acknowledge(self.topics[lane.topic].as_str(), record.clone());
        }
        let mut state = self.state.lock();
        *state.acknowledged.entry(lane).or_default() += 1;
        *state.stats.by_cluster.entry(cluster).or_default() += 1;
        state.stats.longest = state.stats.longest.max(sent_at.elapsed());
    }

    fn fail(&self, error: &SendError, sent_at: Instant) {
        let stats = &mut self.state.lock().stats;
        stats.longest_failure = stats.longest_failure.max(sent_at.elapsed());
        stats.unknown += u64::from(matches!(error, SendError::Unknown { .. }));
        stats.failed.push(error.to_string());
    }
}
