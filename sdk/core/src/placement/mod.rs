//! Chooses clusters for topics by load.
//!
//! A cluster has two resources: partition replicas and traffic. Its *load* is the larger of their shares of
//! its limits. New topics, drains and rebalances all use that one measure, and count the moves that they have
//! already decided.

#![expect(clippy::cast_precision_loss, reason = "the counts are far below 2^53")]

mod assignment;
mod level;
#[cfg(test)]
mod tests;
mod usage;

pub use self::{
    assignment::{Assignment, Move, Obstacle},
    usage::{Usage, WINDOWS, window_starts},
};

/// The load from which a cluster counts as nearly full.
pub const NEARLY_FULL: f64 = 0.8;
/// The replica limit of a cluster that sets none, for each of its brokers.
pub const REPLICAS_PER_BROKER: u64 = 4000;

/// The clusters of a pool, and the topics on them.
#[derive(Debug, Clone, Default)]
pub struct Pool {
    /// The clusters. Everything else refers to one by its index.
    pub clusters: Vec<Cluster>,
    /// The topics that a plan considers.
    pub units: Vec<Unit>,
}

/// The limits of a cluster, and the part of its usage that belongs to no [`Unit`].
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    /// The most partition replicas that it may hold.
    pub max_replicas: u64,
    /// The most messages that it may write and deliver in a second. Without it, traffic is no load.
    pub max_rate: Option<u64>,
    /// The highest replication factor that its brokers permit.
    pub max_replication: u64,
    /// Whether it may receive topics.
    pub is_open: bool,
    /// The usage of standby copies, internal topics and unregistered topics.
    pub fixed: Usage,
    /// The replicas of topics that have migrated away. They count against the limit, but no move frees them.
    pub former_replicas: u64,
}

/// Topics that migrate together: those that share a group, and their retry and dead-letter topics.
#[derive(Debug, Clone, Default)]
pub struct Unit {
    /// The cluster that it is on.
    pub cluster: usize,
    /// Its usage on any cluster.
    pub usage: Usage,
    /// The highest replication factor of its topics.
    pub replication: u64,
    /// It stays where it is.
    pub is_pinned: bool,
    /// The clusters that it must not move to.
    pub excluded: Vec<usize>,
}

impl Cluster {
    /// Returns the shares of the replica limit and of the rate limit that `usage` takes.
    pub fn shares(&self, usage: &Usage) -> [f64; 2] {
        let rate = self.max_rate.map_or(0.0, |limit| usage.peak_rate() / limit.max(1) as f64);
        [usage.replicas as f64 / self.max_replicas.max(1) as f64, rate]
    }

    /// Returns the load that `usage` causes, where 1 is a limit.
    pub fn load(&self, usage: &Usage) -> f64 {
        let [replicas, rate] = self.shares(usage);
        replicas.max(rate)
    }
}
