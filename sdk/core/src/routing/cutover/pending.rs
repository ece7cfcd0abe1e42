//! The clusters that a consumer must still visit after manual switches.

use std::collections::VecDeque;

use super::target::ClientTarget;
use crate::migration::{Safeguard, without};

/// The clusters still to visit, in order, each at most twice.
///
/// Producers may have sent to every cluster that the route has named, so none is left out, even if the route returns to
/// an earlier one. The visit to the target of a reverted switch is a *detour*.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct PendingClusters {
    visits: VecDeque<Visit>,
    is_on_detour: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Visit {
    target: ClientTarget,
    is_detour: bool,
}

impl PendingClusters {
    /// Makes `target` the final destination.
    pub(super) fn push(&mut self, target: ClientTarget) {
        let visit = Visit { target, is_detour: false };
        if let Some(first) = self.visits.iter().position(|earlier| earlier.is_to(&visit.target)) {
            let detours = detours_around(self.visits.split_off(first), &visit.target);
            if !detours.is_empty() {
                self.visits.push_back(visit.clone());
                self.visits.extend(detours);
            }
        }
        self.visits.push_back(visit);
    }

    /// Makes the consumer's current cluster the final destination. Pending visits become detours.
    pub(super) fn return_to(&mut self, current: &ClientTarget) {
        self.is_on_detour = false;
        self.visits = detours_around(std::mem::take(&mut self.visits), current);
        if !self.visits.is_empty() {
            self.visits.push_back(Visit { target: current.clone(), is_detour: false });
        }
    }

    pub(super) fn pop(&mut self) -> Option<ClientTarget> {
        let visit = self.visits.pop_front()?;
        self.is_on_detour = visit.is_detour;
        Some(visit.target)
    }

    pub(super) fn next_detour(&self) -> Option<&ClientTarget> {
        self.visits.front().filter(|visit| visit.is_detour).map(|visit| &visit.target)
    }

    /// Removes the next visit, and a return to the current cluster that directly follows it.
    pub(super) fn skip_next(&mut self, current: &ClientTarget) {
        self.visits.pop_front();
        if self.visits.front().is_some_and(|visit| visit.is_to(current)) {
            self.pop();
        }
    }

    /// Removes all visits. Returns the clusters that stay undrained: `current` and the others, except the destination.
    pub(super) fn abandon(&mut self, current: &ClientTarget) -> Vec<ClientTarget> {
        let mut visits = std::mem::take(self).visits;
        let Some(last) = visits.pop_back() else { return Vec::new() };
        let others = visits.into_iter().filter(|visit| !visit.is_to(current)).map(|visit| visit.target);
        [current.clone()].into_iter().chain(others).filter(|target| !last.is_to(target)).collect()
    }

    pub(super) fn includes(&self, target: &ClientTarget) -> bool {
        self.visits.iter().any(|visit| visit.is_to(target))
    }

    pub(super) fn is_on_detour(&self) -> bool {
        self.is_on_detour
    }

    pub(super) fn is_empty(&self) -> bool {
        self.visits.is_empty()
    }
}

impl Visit {
    fn is_to(&self, target: &ClientTarget) -> bool {
        self.target.shares_cluster(target)
    }
}

/// Turns the visits to clusters other than `destination` into detours, and merges those that become adjacent.
fn detours_around(visits: VecDeque<Visit>, destination: &ClientTarget) -> VecDeque<Visit> {
    let others = visits.into_iter().filter(|visit| !visit.is_to(destination) && !without(Safeguard::Detour));
    let mut detours: Vec<_> = others.map(|visit| Visit { is_detour: true, ..visit }).collect();
    detours.dedup_by(|later, earlier| later.is_to(&earlier.target));
    detours.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{migration::Placement, routing::cutover::target::tests::route};

    #[test]
    fn every_cluster_that_the_route_named_is_visited_and_flapping_adds_no_visits() {
        // The consumer is on `a`.
        for (routes, expected) in [
            ("a", ""),
            ("bb", "b"),
            ("ba", "ba"),
            ("bcdc", "bcdc"),
            ("bcbcbcb", "bcb"),
            ("bababa", "ba"),
            ("bac", "bac"),
        ] {
            let mut pending = PendingClusters::default();
            for cluster in routes.chars() {
                let target = ClientTarget::new(route(&cluster.to_string(), None), &Placement::default());
                if cluster == 'a' {
                    pending.return_to(&target);
                } else {
                    pending.push(target);
                }
            }
            let visited: String =
                std::iter::from_fn(|| pending.pop()).map(|it| it.cluster().to_string()).collect();
            assert_eq!(visited, expected, "{routes}");
        }
    }
}
