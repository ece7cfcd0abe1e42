//! The accounts of topics and clusters, and snapshots of them.

use std::collections::{BTreeSet, VecDeque};

use crate::metadata::name::ClusterName;

/// Identifies a topic's account until it is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicKey(pub(super) usize);

/// Bytes that have been taken from the pool, and must be given back exactly once.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "the bytes are taken: give them back"]
pub struct Charge {
    pub(super) bytes: usize,
    pub(super) topic: usize,
    pub(super) epoch: u32,
    pub(super) cluster: usize,
}

impl Charge {
    /// Merges `other` into this charge. Returns `other` if it belongs to a different account.
    #[must_use = "a charge that was not merged must still be given back"]
    pub fn join(&mut self, other: Self) -> Option<Self> {
        let account = |charge: &Self| (charge.topic, charge.epoch, charge.cluster);
        if account(self) != account(&other) {
            return Some(other);
        }
        self.bytes += other.bytes;
        None
    }

    /// Returns the number of bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether the charge has no bytes.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Moves all bytes into a new charge, and leaves this one empty.
    pub fn take(&mut self) -> Self {
        self.split(self.bytes)
    }

    /// Splits off a separate charge of up to `bytes`.
    pub fn split(&mut self, bytes: usize) -> Self {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        Self { bytes, ..*self }
    }
}

/// Identifies a queued request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WaiterId {
    pub(super) topic: TopicKey,
    pub(super) ticket: u64,
}

#[derive(Debug)]
pub(super) struct Waiter<W> {
    pub(super) ticket: u64,
    pub(super) bytes: usize,
    pub(super) handle: W,
}

/// The usage of all topics on one cluster. The account without a name is for topics that have no cluster yet.
#[derive(Debug, Default)]
pub(super) struct ClusterAccount {
    pub(super) name: Option<ClusterName>,
    pub(super) used: usize,
    pub(super) floor: usize,
    pub(super) topics: usize,
    /// The `(ticket, topic)` of each topic's first waiter, unless that waiter is blocked by the topic's cap.
    pub(super) ready: BTreeSet<(u64, usize)>,
}

#[derive(Debug)]
pub(super) struct TopicAccount<W> {
    pub(super) used: usize,
    /// Charges from an earlier epoch no longer count against the topic.
    pub(super) epoch: u32,
    pub(super) cluster: usize,
    pub(super) queue: VecDeque<Waiter<W>>,
    /// The ticket under which the topic is in its cluster's `ready` set.
    pub(super) ready: Option<u64>,
}

/// The total and the free memory of a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Level {
    /// The size of the pool in bytes.
    pub total: usize,
    /// Free bytes.
    pub free: usize,
    /// The most that one topic may use.
    pub topic_cap: usize,
}

/// A snapshot of a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Usage {
    /// The size of the pool in bytes.
    pub total: usize,
    /// Free bytes. Also 0 while usage exceeds the total after the pool has shrunk.
    pub free: usize,
    /// The most that one topic may use.
    pub topic_cap: usize,
    /// Queued requests.
    pub waiting: usize,
    /// Requests since the start that were not granted at once.
    pub exhaustions: u64,
    /// Granted requests since the start that were larger than a block.
    pub oversize: u64,
    /// Blocks that are kept for reuse. They count as free.
    pub idle_blocks: usize,
    /// Each cluster that has topics or uses memory.
    pub clusters: Vec<ClusterUse>,
}

/// A cluster's share of the pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterUse {
    /// The cluster, or `None` for topics that have none yet.
    pub cluster: Option<ClusterName>,
    /// Bytes in use.
    pub used: usize,
    /// Bytes reserved for the cluster.
    pub floor: usize,
    /// The most that the cluster may use.
    pub ceiling: usize,
}

impl ClusterAccount {
    pub(super) fn new(name: Option<ClusterName>) -> Self {
        Self { name, ..Self::default() }
    }

    /// Returns the bytes that are unavailable to other clusters.
    pub(super) fn committed(&self) -> usize {
        self.used.max(self.floor)
    }

    /// Returns how much [`committed`](Self::committed) would grow by taking `bytes`.
    pub(super) fn growth(&self, bytes: usize) -> usize {
        self.used.saturating_add(bytes).max(self.floor) - self.committed()
    }

    pub(super) fn is_unused(&self) -> bool {
        self.topics == 0 && self.used == 0
    }

    pub(super) fn has_floor(&self) -> bool {
        self.topics > 0 && self.name.is_some()
    }
}

impl<W> TopicAccount<W> {
    pub(super) fn new(cluster: usize, epoch: u32) -> Self {
        Self { used: 0, epoch, cluster, queue: VecDeque::new(), ready: None }
    }
}
