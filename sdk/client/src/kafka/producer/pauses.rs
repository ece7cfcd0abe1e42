//! The paused partitions of one client.
//!
//! librdkafka has one flag for each partition, whereas several parts of the producer pause partitions for
//! their own reasons. A partition is resumed only when its last reason has ended.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use zms_core::metadata::name::TopicName;

use super::Native;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    /// Its broker does not respond, and librdkafka would spin.
    Stalled,
    /// A broker has rejected a batch of its topic as too large.
    Oversized,
    /// All records of its topic have been taken back.
    Recalled,
    /// The client's requests time out with their oldest records.
    Expiring,
}

/// Partitions by topic.
type Partitions = Vec<(TopicName, Vec<i32>)>;

#[derive(Default)]
pub(super) struct Pauses {
    /// A topic can have a reason and no partitions, because none is known before its first metadata.
    by_reason: BTreeMap<Reason, HashMap<TopicName, BTreeSet<i32>>>,
}

impl Pauses {
    pub(super) fn pause(&mut self, native: &Native, reason: Reason, topics: Partitions) {
        native.pause(self.add(reason, topics));
    }

    /// Ends `reason` for the topics that `ends` selects.
    pub(super) fn resume(&mut self, native: &Native, reason: Reason, ends: impl Fn(&TopicName) -> bool) {
        native.resume(self.remove(reason, ends));
    }

    pub(super) fn has_any(&self, reason: Reason) -> bool {
        self.by_reason.get(&reason).is_some_and(|topics| !topics.is_empty())
    }

    /// Returns the partitions of a topic that has this reason.
    pub(super) fn of(&self, reason: Reason, topic: &TopicName) -> Option<&BTreeSet<i32>> {
        self.by_reason.get(&reason)?.get(topic)
    }

    fn is_paused(&self, topic: &TopicName, partition: i32) -> bool {
        self.by_reason
            .values()
            .any(|topics| topics.get(topic).is_some_and(|paused| paused.contains(&partition)))
    }

    /// Returns the partitions that had no reason before.
    fn add(&mut self, reason: Reason, topics: Partitions) -> Partitions {
        let mut changed = Vec::new();
        for (topic, partitions) in topics {
            let new =
                partitions.iter().copied().filter(|partition| !self.is_paused(&topic, *partition)).collect();
            self.by_reason.entry(reason).or_default().entry(topic.clone()).or_default().extend(partitions);
            changed.push((topic, new));
        }
        changed
    }

    /// Returns the partitions that have no reason left.
    fn remove(&mut self, reason: Reason, ends: impl Fn(&TopicName) -> bool) -> Partitions {
        let ended: Vec<_> =
            self.by_reason.entry(reason).or_default().extract_if(|topic, _| ends(topic)).collect();
        let free = |(topic, partitions): (TopicName, BTreeSet<i32>)| {
            let free =
                partitions.into_iter().filter(|partition| !self.is_paused(&topic, *partition)).collect();
            (topic, free)
        };
        ended.into_iter().map(free).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_partition_is_paused_exactly_while_it_has_a_reason(
            steps in prop::collection::vec((any::<bool>(), 0..3_usize, 0..2_usize, 0..4_i32), 0..60),
        ) {
            let topics = ["a", "b"].map(|name| TopicName::new(name).unwrap());
            let mut pauses = Pauses::default();
            let (mut reasons, mut flags) = (BTreeSet::new(), BTreeSet::new());
            for (is_pause, reason, topic, count) in steps {
                let (reason, topic) = ([Reason::Stalled, Reason::Oversized, Reason::Recalled][reason], &topics[topic]);
                let changed = if is_pause {
                    reasons.extend((0..count).map(|partition| (topic.clone(), partition, reason)));
                    pauses.add(reason, vec![(topic.clone(), (0..count).collect())])
                } else {
                    reasons.retain(|(name, _, known)| (name, *known) != (topic, reason));
                    pauses.remove(reason, |name| name == topic)
                };
                for (name, partitions) in changed {
                    for flag in partitions.into_iter().map(|partition| (name.clone(), partition)) {
                        let has_changed = if is_pause { flags.insert(flag) } else { flags.remove(&flag) };
                        prop_assert!(has_changed);
                    }
                }
                let expected: BTreeSet<_> = reasons.iter().map(|(name, partition, _)| (name.clone(), *partition)).collect();
                prop_assert_eq!(&flags, &expected);
            }
        }
    }
}
