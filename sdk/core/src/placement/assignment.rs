//! The cluster of each unit, as it would be after some moves.

use super::{Pool, Unit, Usage};
use crate::text::plural;

/// A unit's way to another cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Move {
    /// The index of the unit.
    pub unit: usize,
    /// The index of its new cluster.
    pub to: usize,
}

/// The reason why a cluster cannot take a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// The cluster takes no topics.
    #[error("takes no topics")]
    Closed,
    /// The unit excludes the cluster.
    #[error("is excluded")]
    Excluded,
    /// The cluster has too few brokers.
    #[error("has too few brokers for a replication factor of {0}")]
    Replication(u64),
    /// The cluster would have too many replicas.
    #[error("would exceed its limit of {}", plural(.0, "replica"))]
    Replicas(u64),
    /// The cluster would have too much traffic.
    #[error("would exceed its limit of {} per second", plural(.0, "message"))]
    Rate(u64),
}

/// A pool in which units can be moved on trial.
#[derive(Debug, Clone)]
pub struct Assignment<'a> {
    pub(super) pool: &'a Pool,
    /// The cluster of each unit.
    pub(super) clusters: Vec<usize>,
    /// The usage of each cluster once every former copy is deleted.
    live: Vec<Usage>,
    /// The shares of its limits that this usage takes.
    pub(super) shares: Vec<[f64; 2]>,
    /// The replicas that each cluster holds until then.
    held: Vec<u64>,
}

impl<'a> Assignment<'a> {
    /// Starts with every unit on its own cluster.
    pub fn new(pool: &'a Pool) -> Self {
        let mut live: Vec<_> = pool.clusters.iter().map(|cluster| cluster.fixed).collect();
        for unit in &pool.units {
            live[unit.cluster] = live[unit.cluster] + unit.usage;
        }
        let held =
            pool.clusters.iter().zip(&live).map(|(it, live)| live.replicas + it.former_replicas).collect();
        let shares = pool.clusters.iter().zip(&live).map(|(it, live)| it.shares(live)).collect();
        Self { pool, clusters: pool.units.iter().map(|unit| unit.cluster).collect(), live, shares, held }
    }

    /// Returns a cluster's usage once every former copy is deleted.
    pub fn live(&self, cluster: usize) -> Usage {
        self.live[cluster]
    }

    /// Returns a cluster's usage with the copies that migrations leave behind.
    pub fn held(&self, cluster: usize) -> Usage {
        Usage { replicas: self.held[cluster], ..self.live[cluster] }
    }

    /// Returns the highest load once every former copy is deleted.
    pub fn highest_load(&self) -> f64 {
        self.shares.iter().flatten().copied().fold(0.0, f64::max)
    }

    /// Returns the cluster that a unit is on.
    pub fn cluster_of(&self, unit: usize) -> usize {
        self.clusters[unit]
    }

    /// Returns the moves so far.
    pub fn moves(&self) -> Vec<Move> {
        let moved =
            self.clusters.iter().enumerate().filter(|(unit, to)| self.pool.units[*unit].cluster != **to);
        moved.map(|(unit, to)| Move { unit, to: *to }).collect()
    }

    /// Returns the load that `cluster` would have with a unit that it does not hold yet.
    ///
    /// # Errors
    /// The reason why the cluster cannot take the unit.
    pub fn load_with(&self, unit: &Unit, cluster: usize) -> Result<f64, Obstacle> {
        let limits = &self.pool.clusters[cluster];
        let usage = self.held(cluster) + unit.usage;
        let [replicas, rate] = limits.shares(&usage);
        if !limits.is_open {
            Err(Obstacle::Closed)
        } else if unit.excluded.contains(&cluster) {
            Err(Obstacle::Excluded)
        } else if unit.replication > limits.max_replication {
            Err(Obstacle::Replication(unit.replication))
        } else if replicas > 1.0 {
            Err(Obstacle::Replicas(limits.max_replicas))
        } else if rate > 1.0 {
            Err(Obstacle::Rate(limits.max_rate.unwrap_or(0)))
        } else {
            Ok(replicas.max(rate))
        }
    }

    /// Returns the cluster that would have the lowest load with `unit`. Where the traffic decides between
    /// equal loads, or no limit does, that is the one with fewer replicas.
    pub fn best_cluster(&self, unit: &Unit) -> Option<usize> {
        let rank = |cluster: usize| {
            let [replicas, _] = self.pool.clusters[cluster].shares(&self.held(cluster));
            Some((self.load_with(unit, cluster).ok()?, replicas, cluster))
        };
        let ranks = (0..self.pool.clusters.len()).filter_map(rank);
        ranks
            .min_by(|one, other| one.0.total_cmp(&other.0).then(one.1.total_cmp(&other.1)))
            .map(|best| best.2)
    }

    /// Moves the units of `cluster` to the others, the largest first. Those that fit nowhere stay.
    pub fn drain(&mut self, cluster: usize) {
        for index in self.largest_first() {
            let unit = &self.pool.units[index];
            if unit.cluster == cluster
                && let Some(to) = self.best_cluster(unit)
            {
                self.assign(index, to);
            }
        }
    }

    /// Puts a unit on a cluster. Its own cluster keeps its replicas as a former copy.
    pub fn assign(&mut self, index: usize, to: usize) {
        let unit = &self.pool.units[index];
        let from = std::mem::replace(&mut self.clusters[index], to);
        self.live[from] = self.live[from] - unit.usage;
        self.live[to] = self.live[to] + unit.usage;
        for cluster in [from, to] {
            self.shares[cluster] = self.pool.clusters[cluster].shares(&self.live[cluster]);
        }
        if from != unit.cluster {
            self.held[from] -= unit.usage.replicas;
        }
        if to != unit.cluster {
            self.held[to] += unit.usage.replicas;
        }
    }

    /// Returns the sums of the replica limits and of the rate limits.
    pub(super) fn capacity(&self) -> [f64; 2] {
        let clusters = || self.pool.clusters.iter();
        [
            clusters().map(|it| it.max_replicas as f64).sum(),
            clusters().filter_map(|it| it.max_rate).map(|it| it as f64).sum(),
        ]
    }

    /// Returns the units that may move, by their share of the pool.
    pub(super) fn largest_first(&self) -> Vec<usize> {
        let [replicas, rate] = self.capacity();
        let size = |unit: &Unit| {
            let traffic = if rate > 0.0 { unit.usage.peak_rate() / rate } else { 0.0 };
            unit.usage.replicas as f64 / replicas.max(1.0) + traffic
        };
        let movable = self.pool.units.iter().enumerate().filter(|(_, unit)| !unit.is_pinned);
        let mut sizes: Vec<_> = movable.map(|(index, unit)| (size(unit), index)).collect();
        sizes.sort_by(|one, other| other.0.total_cmp(&one.0));
        sizes.into_iter().map(|(_, index)| index).collect()
    }
}
