//! Spreads the homes of pinned tasks evenly over the workers.

use std::collections::{BTreeMap, BTreeSet};

/// The worker of each home that is in use.
#[derive(Debug, Default)]
pub(super) struct Placement(BTreeMap<usize, usize>);

impl Placement {
    /// Forgets the homes that are no longer in use. Each new one goes to worker `home % workers`, unless
    /// another worker has fewer homes.
    pub(super) fn update(&mut self, homes: &BTreeSet<usize>, workers: usize) {
        self.0.retain(|home, _| homes.contains(home));
        let mut counts = vec![0_usize; workers];
        for worker in self.0.values() {
            counts[*worker] += 1;
        }
        for &home in homes {
            self.0.entry(home).or_insert_with(|| {
                let preferred = home % workers;
                let candidates = (preferred..workers).chain(0..preferred);
                let worker = candidates.min_by_key(|worker| counts[*worker]).unwrap_or(preferred);
                counts[worker] += 1;
                worker
            });
        }
    }

    /// Places every home again.
    pub(super) fn resize(&mut self, workers: usize) {
        let homes = std::mem::take(&mut self.0).into_keys().collect();
        self.update(&homes, workers);
    }

    pub(super) fn worker_of(&self, home: usize, workers: usize) -> usize {
        self.0.get(&home).copied().unwrap_or(home % workers)
    }

    /// Returns how many of the workers have no home although others have several.
    pub(super) fn avoidably_idle(&self, workers: usize) -> usize {
        self.0.len().min(workers).saturating_sub(self.0.values().collect::<BTreeSet<_>>().len())
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::btree_set, prelude::*};

    use super::*;

    fn spread(placement: &Placement, workers: usize) -> usize {
        let counts = (0..workers).map(|worker| placement.0.values().filter(|it| **it == worker).count());
        counts.clone().max().unwrap() - counts.min().unwrap()
    }

    proptest! {
        #[test]
        fn a_whole_topic_is_placed_by_modulo(partitions in 0_usize..100, workers in 1_usize..20) {
            let mut placement = Placement::default();
            placement.update(&(0..partitions).collect(), workers);
            prop_assert!((0..partitions).all(|it| placement.worker_of(it, workers) == it % workers));
        }

        #[test]
        fn homes_are_spread_evenly_and_move_only_in_a_resize(
            first in btree_set(0_usize..60, 0..40),
            second in btree_set(0_usize..60, 0..40),
            workers in 1_usize..10,
            resized in 1_usize..10,
        ) {
            let mut placement = Placement::default();
            placement.update(&first, workers);
            prop_assert!(spread(&placement, workers) <= 1);
            let before = placement.0.clone();
            placement.update(&second, workers);
            prop_assert!(first.intersection(&second).all(|home| placement.0[home] == before[home]));
            placement.resize(resized);
            prop_assert!(spread(&placement, resized) <= 1);
            prop_assert_eq!(placement.avoidably_idle(resized), 0);
        }
    }
}
