//! Levels a pool with few moves.
//!
//! Finding the fewest is NP-hard, so this is a local search that tries the largest units first. A move must
//! lower the sum of the squared shares, which is lowest when all clusters have the same shares. Comparing
//! only the highest load would not do: it stays the same while two clusters share it, and it hides the other
//! resource.

use super::{Assignment, NEARLY_FULL};

/// A rebalance starts when a share is this far from the pool's mean.
const START_BAND: f64 = 0.10;
/// It ends when every share is this close, so that ordinary changes of the load do not start another.
const END_BAND: f64 = 0.02;
/// A smaller gain is a rounding error.
const MIN_GAIN: f64 = 1e-12;

/// The mean share of one resource, and the greatest distance of a cluster from it.
#[derive(Clone, Copy)]
struct Spread {
    mean: f64,
    distance: f64,
}

impl Assignment<'_> {
    /// Returns whether the pool is uneven enough for a rebalance.
    pub fn is_uneven(&self) -> bool {
        !self.is_within(if self.highest_load() >= NEARLY_FULL { END_BAND } else { START_BAND })
    }

    /// Moves up to `max_moves` units if the pool [is uneven](Self::is_uneven).
    pub fn level(&mut self, max_moves: usize) {
        if !self.is_uneven() {
            return;
        }
        let (units, highest) = (self.largest_first(), self.highest_load());
        let mut moves = 0;
        while self.improve(&units, &mut moves, max_moves) {}
        if !self.is_within(END_BAND) {
            return;
        }
        // Later moves can make an earlier one needless. A move that keeps its source within the limits is
        // needed, because the source may have received other units since.
        for index in units.into_iter().rev() {
            let (own, planned) = (self.pool.units[index].cluster, self.clusters[index]);
            if own != planned {
                self.assign(index, own);
                let fits = self.pool.clusters[own].load(&self.live(own)) <= 1.0;
                if !fits || !self.is_within(END_BAND) || self.highest_load() > highest {
                    self.assign(index, planned);
                }
            }
        }
    }

    /// Tries each unit once, and returns whether any has moved.
    fn improve(&mut self, units: &[usize], moves: &mut usize, max_moves: usize) -> bool {
        let mut has_moved = false;
        let mut spreads = self.spreads();
        for &index in units {
            let own = self.pool.units[index].cluster;
            let is_new = self.clusters[index] == own;
            if (is_new && *moves >= max_moves) || !self.is_surplus(index, spreads) {
                continue;
            }
            if let Some(to) = self.best_target(index) {
                self.assign(index, to);
                *moves = *moves + usize::from(is_new) - usize::from(to == own);
                spreads = self.spreads();
                has_moved = true;
            }
        }
        has_moved
    }

    /// Returns whether a unit uses a resource that is not level, and of which its cluster has more than the
    /// mean.
    fn is_surplus(&self, index: usize, spreads: [Spread; 2]) -> bool {
        let from = self.clusters[index];
        let (own, all) = (self.pool.clusters[from].shares(&self.pool.units[index].usage), self.shares[from]);
        (0..2).any(|it| own[it] > 0.0 && spreads[it].distance > END_BAND && all[it] > spreads[it].mean)
    }

    /// Returns the cluster that evens the pool out most, without a higher load than the highest so far.
    fn best_target(&self, index: usize) -> Option<usize> {
        let (unit, from) = (&self.pool.units[index], self.clusters[index]);
        let (capacity, highest) = (self.capacity(), self.highest_load());
        let cost = |cluster: usize, shares: [f64; 2]| {
            let weights = self.weights(cluster, capacity);
            weights[0] * shares[0] * shares[0] + weights[1] * shares[1] * shares[1]
        };
        let relieved = self.pool.clusters[from].shares(&(self.live(from) - unit.usage));
        let relief = cost(from, self.shares[from]) - cost(from, relieved);
        let gain = |to: usize| {
            let after = self.pool.clusters[to].shares(&(self.live(to) + unit.usage));
            let gain = relief - (cost(to, after) - cost(to, self.shares[to]));
            let load = after[0].max(after[1]);
            // A unit's own cluster holds its replicas already.
            let fits = || if to == unit.cluster { load <= 1.0 } else { self.load_with(unit, to).is_ok() };
            (gain > MIN_GAIN && load <= highest && fits()).then_some((gain, to))
        };
        let gains = (0..self.pool.clusters.len()).rev().filter(|to| *to != from).filter_map(gain);
        gains.max_by(|one, other| one.0.total_cmp(&other.0)).map(|(_, to)| to)
    }

    /// Returns a cluster's part of the pool's capacity, for each resource.
    fn weights(&self, cluster: usize, capacity: [f64; 2]) -> [f64; 2] {
        let limits = &self.pool.clusters[cluster];
        let rate = limits.max_rate.map_or(0.0, |limit| limit as f64 / capacity[1].max(1.0));
        [limits.max_replicas as f64 / capacity[0].max(1.0), rate]
    }

    fn is_within(&self, band: f64) -> bool {
        self.spreads().iter().all(|spread| spread.distance <= band)
    }

    fn spreads(&self) -> [Spread; 2] {
        let capacity = self.capacity();
        let of_cluster = |at: usize| (self.weights(at, capacity), self.shares[at]);
        let clusters: Vec<_> = (0..self.pool.clusters.len()).map(of_cluster).collect();
        [0, 1].map(|resource| {
            let limited = clusters.iter().filter(|(weights, _)| weights[resource] > 0.0);
            let mean: f64 =
                limited.clone().map(|(weights, shares)| weights[resource] * shares[resource]).sum();
            let distance = limited.map(|(_, shares)| (shares[resource] - mean).abs()).fold(0.0, f64::max);
            Spread { mean, distance }
        })
    }
}
