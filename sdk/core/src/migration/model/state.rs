//! The model's state: a registry with versions and sessions, two clusters, and the actors.

use std::{hash::Hash, sync::Arc};

use super::{
    coordinators::CoordinatorActor,
    members::Member,
    nodes::{GROUP, Node, TOPIC, node_of},
    producers::Producer,
    shared::Shared,
};
use crate::{
    consumer::commit_metadata::StartTag,
    metadata::name::{ClusterName, GroupName, TopicName},
    migration::{PastOutcome, Phase, Record, Versioned, Write, WriteOp, Written},
};

pub(super) const A: usize = 0;
pub(super) const B: usize = 1;

/// A record that was consumed before the scenario begins.
pub(super) const OLD: u8 = 64;
/// An offset that consumers do not see, such as a transaction marker.
pub(super) const GAP: u8 = 65;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct Broker {
    /// The message numbers in each partition.
    pub(super) logs: Vec<Vec<u8>>,
    /// The high watermark of each partition.
    pub(super) high: Vec<usize>,
    pub(super) closed: bool,
    /// The first stage of a seal, which rejects nothing. In the second stage the broker is `closed` as well.
    pub(super) read_only: bool,
    /// The delivered and the accepted number of delayed messages.
    pub(super) delayed: (u8, u8),
    /// The group has a retry that only a member on this cluster can handle.
    pub(super) has_retry: bool,
    /// The partition count of a request that the cluster has received and not applied yet.
    pub(super) requested: Option<usize>,
    pub(super) commits: Vec<Option<(i64, Option<StartTag>)>>,
    pub(super) owners: Vec<Option<usize>>,
    /// The fetch position of each partition's owner.
    pub(super) at: Vec<usize>,
}

/// The remaining number of migrations, and of each kind of fault.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct Budgets {
    pub(super) migrations: u8,
    /// Increases by one partition. They follow the migrations if `Scenario::migrates_first` is set.
    pub(super) grows: u8,
    /// Attempts to delete the copy that a migration has left.
    pub(super) deletions: u8,
    pub(super) aborts: u8,
    pub(super) limits: u8,
    /// A producer stops running in `prepare`, and keeps its session.
    pub(super) freezes: u8,
    pub(super) losses: u8,
    pub(super) member_losses: u8,
    pub(super) timeouts: u8,
    pub(super) crashes: u8,
    pub(super) member_crashes: u8,
    pub(super) leaves: u8,
    pub(super) stops: u8,
    pub(super) foreign: u8,
    /// Manual switches of the topic and its group.
    pub(super) switches: u8,
    /// Rewrites of the topic's and the group's entry with unchanged data.
    pub(super) rewrites: u8,
    /// Failures of the source during a migration.
    pub(super) deaths: u8,
    /// Delayed messages for the source, from an unregistered producer. At most one.
    pub(super) delays: u8,
    /// Ordinary messages of that kind. At most one.
    pub(super) strays: u8,
    /// Failed messages that come back to the group on the source.
    pub(super) retries: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct State {
    pub(super) nodes: [Option<Shared<Node>>; 6],
    pub(super) brokers: [Shared<Broker>; 2],
    pub(super) producers: Vec<Shared<Producer>>,
    pub(super) members: Vec<Shared<Member>>,
    pub(super) coordinators: Vec<Shared<CoordinatorActor>>,
    pub(super) deleter: Option<Box<super::deletion::Deleter>>,
    /// Bit sets of the messages that were acknowledged, were consumed, or have an unknown outcome.
    pub(super) acked: u8,
    pub(super) handled: u8,
    pub(super) unknown: u8,
    /// For each message, the unconsumed messages with the same key that causally precede it.
    pub(super) before: [u8; 8],
    /// Sends that timed out and may still arrive: message and cluster.
    pub(super) late_sends: Vec<(u8, usize)>,
    pub(super) transactions: Shared<super::copy::Transactions>,
    pub(super) budgets: Budgets,
    pub(super) next_id: u8,
    /// Cluster A is unreachable.
    pub(super) down: bool,
    /// A consumer has crashed, so duplicates are allowed.
    pub(super) dirty: bool,
    /// The operator accepts that messages may stay on the old cluster.
    pub(super) lenient: bool,
    pub(super) outage: super::refusals::Outage,
    pub(super) clock: super::unknown_writers::QuietClock,
    /// The invariants that the last step violated.
    pub(super) wrong: Vec<&'static str>,
}

/// The record as read by a client that has not read its entry yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct RecordRead(pub(super) Option<Arc<Versioned<Record>>>);

pub(super) fn cluster(index: usize) -> ClusterName {
    thread_local!(static NAMES: [ClusterName; 2] = ["a", "b"].map(|name| ClusterName::new(name).unwrap()));
    NAMES.with(|names| names[index].clone())
}

pub(super) fn index(cluster: &ClusterName) -> usize {
    usize::from(cluster.as_str() == "b")
}

pub(super) fn topic_name() -> TopicName {
    thread_local!(static NAME: TopicName = TopicName::new("t").unwrap());
    NAME.with(Clone::clone)
}

pub(super) fn group_name() -> GroupName {
    thread_local!(static NAME: GroupName = GroupName::new("g").unwrap());
    NAME.with(Clone::clone)
}

impl State {
    /// Returns the record if a migration is running.
    pub(super) fn running(&self) -> Option<Arc<Versioned<Record>>> {
        self.record().filter(|record| record.value.is_running())
    }

    pub(super) fn is_in(&self, phase: &Phase) -> bool {
        self.record().is_some_and(|record| record.value.phase == *phase)
    }

    pub(super) fn topic_on(&self) -> usize {
        index(&self.topic_node().expect("a topic").value.cluster)
    }

    pub(super) fn group_on(&self) -> usize {
        index(&self.group_node().expect("a group").value.cluster)
    }

    /// Commits a write if its versions match.
    pub(super) fn commit(&mut self, write: &Write) -> Written {
        let fits = write.ops.iter().all(|op| match op {
            WriteOp::Check { path, version } | WriteOp::Set { path, version, .. } => {
                self.version(node_of(path)) == Some(*version)
            }
            WriteOp::Create { path, .. } => self.version(node_of(path)).is_none(),
        });
        if !fits {
            return Written::Refused;
        }
        let before = self.clone();
        for op in &write.ops {
            match op {
                WriteOp::Check { .. } => {}
                WriteOp::Create { path, data } => {
                    self.put(node_of(path), data, 0);
                }
                WriteOp::Set { path, data, version } => {
                    self.put(node_of(path), data, version + 1);
                }
            }
        }
        self.check_write(&before, write);
        Written::Done
    }

    /// Returns `true` if the topic has never cut over. A console switch after that targets a closed cluster,
    /// for which the protocol guarantees nothing.
    pub(super) fn is_unmoved(&self) -> bool {
        let record = self.record();
        let has_moved =
            |record: &Record| record.topic.past.iter().any(|past| past.outcome == PastOutcome::Moved);
        record.is_none_or(|record| {
            let phase = &record.value.phase;
            !has_moved(&record.value) && (*phase == Phase::Idle || phase.is_before_the_flip())
        })
    }

    /// Kills the source. The operator restarts the coordinator with the matching override.
    pub(super) fn source_dies(&mut self) {
        self.down = true;
        *self.coordinators[0] = CoordinatorActor::default();
    }

    /// Switches the topic and its group as ZMS's console does.
    pub(super) fn console(&mut self) {
        self.budgets.foreign -= 1;
        self.save_entries(1 - self.topic_on(), 1 - self.topic_on());
    }

    pub(super) fn save_entries(&mut self, topic_on: usize, group_on: usize) {
        let mut topic = self.topic_node().expect("a topic").value.clone();
        let mut group = self.group_node().expect("a group").value.clone();
        (topic.cluster, group.cluster) = (cluster(topic_on), cluster(group_on));
        for (node, data) in [(TOPIC, topic.encode()), (GROUP, group.encode())] {
            let version = self.version(node).unwrap_or(0) + 1;
            self.put(node, &data, version);
        }
    }

    pub(super) fn record_violation(&mut self, wrong: &'static str) {
        self.wrong.push(wrong);
    }

    /// Returns `true` if every message was sent and every acknowledged one consumed.
    pub(super) fn is_settled(&self, messages: u8) -> bool {
        let is_done = |producer: &Shared<Producer>| producer.flight.is_empty() && producer.next == messages;
        self.wrong.is_empty() && self.acked & !self.handled == 0 && self.producers.iter().all(is_done)
    }

    /// Returns `true` if the source is dead and all work on the target is complete.
    pub(super) fn goes_on_without_the_source(&self, messages: u8) -> bool {
        let is_done = |producer: &Shared<Producer>| producer.flight.is_empty() && producer.next == messages;
        let target = &self.brokers[B];
        let mut stored = (0..target.logs.len()).flat_map(|partition| target.messages(partition, 0, i64::MAX));
        self.down
            && self.wrong.is_empty()
            && self.topic_on() == B
            && self.group_on() == B
            && self.producers.iter().all(is_done)
            && stored.all(|message| self.handled >> message & 1 == 1)
    }

    pub(super) fn is_at_rest(&self, messages: u8) -> bool {
        self.is_settled(messages) && self.running().is_none() && self.topic_on() == self.group_on()
    }
}

impl Broker {
    pub(super) fn with(partitions: usize, old: usize) -> Self {
        let mut logs = vec![Vec::new(); partitions];
        logs[0] = vec![OLD; old];
        let high = logs.iter().map(Vec::len).collect();
        let (commits, owners, at) = (vec![None; partitions], vec![None; partitions], vec![0; partitions]);
        Self {
            logs,
            high,
            closed: false,
            read_only: false,
            delayed: (0, 0),
            has_retry: false,
            requested: None,
            commits,
            owners,
            at,
        }
    }

    pub(super) fn ends(&self) -> Vec<i64> {
        self.high.iter().map(|high| i64::try_from(*high).unwrap()).collect()
    }

    pub(super) fn committed(&self) -> Vec<Option<i64>> {
        self.commits.iter().map(|commit| commit.as_ref().map(|(offset, _)| *offset)).collect()
    }

    /// Returns `true` if the range holds a record that consumers see.
    pub(super) fn remains(&self, partition: usize, from: i64, to: i64) -> bool {
        let log = self.logs[partition].iter().enumerate();
        let mut between = log.filter(|(offset, _)| (from..to).contains(&i64::try_from(*offset).unwrap()));
        between.any(|(_, entry)| *entry != GAP)
    }

    pub(super) fn is_caught_up(&self) -> bool {
        self.logs.iter().zip(&self.high).all(|(log, high)| log.len() == *high)
    }

    /// Messages of a partition from `from` (inclusive) to `to` (exclusive).
    pub(super) fn messages(&self, partition: usize, from: i64, to: i64) -> impl Iterator<Item = u8> {
        let log = self.logs[partition].iter().enumerate();
        let of = log.filter(move |(offset, _)| (from..to).contains(&i64::try_from(*offset).unwrap()));
        of.map(|(_, entry)| *entry).filter(|entry| *entry < 8)
    }
}
