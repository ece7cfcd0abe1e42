//! A topic's queues and brokers: the name servers' route, combined with the topic's [`Layout`].

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::{
    layout::{Layout, Queue},
    name_server::Listing,
};
use crate::engine::TopicInfo;

#[derive(Debug, Default)]
pub(super) struct Route {
    /// The queue of each partition.
    pub(super) queues: Vec<Queue>,
    pub(super) listed: Listing,
    /// When the lookup began.
    pub(super) read_at: Option<Instant>,
    layout: Layout,
}

impl Route {
    pub(super) fn new(listed: Listing, layout: Layout, read_at: Instant) -> Self {
        Self { queues: layout.queues(), listed, read_at: Some(read_at), layout }
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = (i32, &Queue)> {
        (0..).zip(&self.queues)
    }

    pub(super) fn queue(&self, partition: i32) -> Option<&Queue> {
        self.queues.get(usize::try_from(partition).ok()?)
    }

    /// Returns the brokers that have a master.
    pub(super) fn masters(&self) -> impl Iterator<Item = &String> {
        self.listed.keys().filter(|name| self.has_master(name))
    }

    pub(super) fn has_master(&self, broker: &str) -> bool {
        self.listed.get(broker).is_some_and(|it| it.replicas.master().is_some())
    }

    /// Returns the number of queues of every broker, whether it is up or not.
    pub(super) fn counts(&self) -> BTreeMap<String, i32> {
        self.layout.counts()
    }

    /// Returns the partitions to send to, in the order in which the Java client maps keys to them. Some may
    /// not accept writes now. There are none if the topic itself is closed, as a migration leaves it.
    pub(super) fn keyed(&self) -> Vec<i32> {
        let is_closed = self.layout.writable.values().all(|count| *count == 0)
            && self.masters().any(|name| self.listed[name].restriction.is_none());
        self.sorted(|queue| !is_closed && self.layout.has_keys(queue))
    }

    /// Returns the partition count for a custom partitioner, which an unfinished increase does not change.
    pub(super) fn settled_partitions(&self) -> i32 {
        i32::try_from(self.queues.iter().filter(|queue| !self.layout.is_planned(queue)).count())
            .unwrap_or(i32::MAX)
    }

    /// Returns whether the queue had the write permission when its broker was last listed.
    pub(super) fn is_writable(&self, queue: &Queue) -> bool {
        self.layout.writable.get(&queue.broker).is_some_and(|count| queue.id < *count)
    }

    /// Returns the partitions that a group divides, in the Java client's order. A seal does not start a rebalance.
    pub(super) fn readable(&self) -> Vec<i32> {
        self.sorted(|queue| {
            let counts = self.listed.get(&queue.broker).map(|it| it.counts);
            counts.is_some_and(|counts| counts.is_sealed() || queue.id < counts.readable())
        })
    }

    fn sorted(&self, filter: impl Fn(&Queue) -> bool) -> Vec<i32> {
        let mut found: Vec<_> = self.partitions().filter(|(_, queue)| filter(queue)).collect();
        found.sort_by_key(|(_, queue)| *queue);
        found.into_iter().map(|(partition, _)| partition).collect()
    }

    pub(super) fn replicas(&self, queue: &Queue) -> i32 {
        let listed = self.listed.get(&queue.broker).filter(|it| it.replicas.master().is_some());
        listed.map_or(0, |it| i32::try_from(it.replicas.slaves().count() + 1).unwrap_or(i32::MAX))
    }

    pub(super) fn info(&self) -> TopicInfo {
        let leaderless = self.partitions().filter(|(_, queue)| !self.has_master(&queue.broker));
        TopicInfo {
            partitions: i32::try_from(self.queues.len()).unwrap_or(i32::MAX),
            leaderless: leaderless.map(|(partition, _)| partition).collect(),
            replication: self.queues.iter().map(|queue| self.replicas(queue).max(1)).min().unwrap_or(1),
        }
    }
}
