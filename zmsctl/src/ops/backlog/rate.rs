//! Computes a rate from successive samples of offsets.
//!
//! An interval between two samples is left out if the offsets may have moved for another reason than traffic.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use tokio::time::Instant;
use zms_sdk_client::{ClusterName, TopicName, engine::LogRange};

use crate::ops::backlog::offsets::GroupOffsets;

const WINDOW: Duration = Duration::from_secs(60);
/// Twice Kafka's default `auto.commit.interval.ms`, so that a working group commits within it.
const FIRST_WINDOW: Duration = Duration::from_secs(10);

/// The offsets of a topic or group on one cluster.
pub(crate) enum Offsets {
    LogEnds(Vec<i64>),
    Group { offsets: GroupOffsets, members: Option<usize> },
}

/// The offsets of a topic or group on all of its clusters.
pub(crate) struct Sample {
    pub(crate) at: Instant,
    pub(crate) topic: TopicName,
    pub(crate) clusters: BTreeMap<ClusterName, Offsets>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum OffsetRate {
    PerSecond(f64),
    /// A sample at this time can complete the first window.
    Pending(Instant),
}

struct Interval {
    end: Instant,
    length: Duration,
    offsets: i64,
}

#[derive(Default)]
pub(crate) struct RateMeter {
    last: Option<Sample>,
    intervals: VecDeque<Interval>,
    /// When the group's offsets last advanced although it had no members.
    advanced_while_empty: Option<Instant>,
}

impl RateMeter {
    #[expect(clippy::cast_precision_loss, reason = "a window holds far fewer than 2^53 offsets")]
    pub(crate) fn record(&mut self, sample: Sample, window: Option<Duration>) -> OffsetRate {
        let (shortest, longest) = (window.unwrap_or(FIRST_WINDOW), window.unwrap_or(WINDOW));
        let now = sample.at;
        if let Some(last) = self.last.take()
            && let Some(offsets) = self.traffic(&last, &sample, longest.max(WINDOW))
        {
            self.intervals.push_back(Interval { end: now, length: now - last.at, offsets });
        }
        self.last = Some(sample);

        let mut covered: Duration = self.intervals.iter().map(|interval| interval.length).sum();
        while let Some(oldest) = self.intervals.front()
            && (covered >= longest + oldest.length || now - oldest.end > longest * 2)
        {
            covered = covered.saturating_sub(oldest.length);
            self.intervals.pop_front();
        }
        if covered < shortest {
            return OffsetRate::Pending(now + shortest.saturating_sub(covered));
        }
        let offsets: f64 = self.intervals.iter().map(|interval| interval.offsets as f64).sum();
        OffsetRate::PerSecond(offsets / covered.as_secs_f64())
    }

    /// Records a failed sample, so that no interval spans an outage.
    pub(crate) fn interrupt(&mut self) {
        self.last = None;
    }

    /// Returns the number of offsets written or consumed between two samples, if they show it.
    fn traffic(&mut self, before: &Sample, after: &Sample, recently: Duration) -> Option<i64> {
        if before.topic != after.topic || !before.clusters.keys().eq(after.clusters.keys()) {
            return None;
        }
        let pairs = before.clusters.values().zip(after.clusters.values());
        let counts = pairs.map(|pair| match pair {
            (Offsets::LogEnds(before), Offsets::LogEnds(after)) => produced(before, after),
            (Offsets::Group { offsets: before, .. }, Offsets::Group { offsets: after, .. }) => {
                consumed(before, after)
            }
            _ => None,
        });
        let count = counts.sum::<Option<i64>>()?;
        // Kafka accepts an offset reset only for an empty group. Consumers that assign their own partitions commit to an
        // empty group too, but they do so repeatedly.
        match (before.is_empty_group(), after.is_empty_group()) {
            _ if count == 0 => Some(0),
            (false, false) => Some(count),
            (true, true) => {
                let previous = self.advanced_while_empty.replace(after.at)?;
                (before.at - previous <= recently).then_some(count)
            }
            _ => None,
        }
    }
}

impl Sample {
    fn is_empty_group(&self) -> bool {
        self.clusters.values().all(|offsets| matches!(offsets, Offsets::Group { members: Some(0), .. }))
    }
}

/// Returns `None` for a recreated or truncated topic. An added partition starts at offset 0.
fn produced(before: &[i64], after: &[i64]) -> Option<i64> {
    let has_shrunk = after.len() < before.len() || before.iter().zip(after).any(|(old, new)| new < old);
    (!has_shrunk).then(|| after.iter().sum::<i64>() - before.iter().sum::<i64>())
}

/// Returns `None` after a rewind, and for a first commit within the backlog, whose start offset is unknown.
fn consumed(before: &GroupOffsets, after: &GroupOffsets) -> Option<i64> {
    let partitions = (0..).zip(after.logs.iter().enumerate());
    let counts = partitions.map(|(partition, (index, log))| {
        let Some(&committed) = after.committed.get(&partition) else { return Some(0) };
        let old_log = before.logs.get(index).copied().unwrap_or(LogRange { low: 0, high: 0 });
        let start = match before.committed.get(&partition) {
            Some(&old) if committed < old => return None,
            // Records that retention had deleted were not consumed.
            Some(&old) => old.max(old_log.low),
            None if committed > old_log.low && committed <= old_log.high => return None,
            None => old_log.high,
        };
        Some((committed.min(log.high) - start).max(0))
    });
    counts.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records a sample every `step` seconds. Pending rates are `None`.
    fn rates(step: u64, samples: impl IntoIterator<Item = Vec<(&'static str, Offsets)>>) -> Vec<Option<f64>> {
        let (mut meter, start) = (RateMeter::default(), Instant::now());
        let rates = (0..).zip(samples).map(|(index, clusters)| {
            let sample = Sample {
                at: start + Duration::from_secs(index * step),
                topic: TopicName::new("orders").unwrap(),
                clusters: clusters
                    .into_iter()
                    .map(|(name, it)| (ClusterName::new(name).unwrap(), it))
                    .collect(),
            };
            match meter.record(sample, None) {
                OffsetRate::PerSecond(rate) => Some(rate),
                OffsetRate::Pending(_) => None,
            }
        });
        rates.collect()
    }

    fn offsets(committed: Option<i64>, low: i64, high: i64) -> GroupOffsets {
        GroupOffsets {
            committed: committed.map(|it| (0, it)).into_iter().collect(),
            logs: vec![LogRange { low, high }],
            ..GroupOffsets::default()
        }
    }

    fn group(committed: i64, members: usize) -> Vec<(&'static str, Offsets)> {
        vec![(
            "a",
            Offsets::Group { offsets: offsets(Some(committed), 0, 1_000_000), members: Some(members) },
        )]
    }

    #[test]
    fn a_rate_needs_ten_seconds_and_covers_the_last_minute() {
        let rates = rates(5, (0..16).map(|index| group(5000 + index.min(2) * 300, 1)));
        assert_eq!(rates[..4], [None, None, Some(60.0), Some(40.0)]);
        assert_eq!(rates[12..], [Some(10.0), Some(5.0), Some(0.0), Some(0.0)]);
    }

    #[test]
    fn commits_every_five_seconds_never_look_like_a_stop() {
        for phase in 0..5 {
            let rates = rates(1, (0..90).map(|second| group((second + phase) / 5 * 500, 1)));
            assert!(rates[10..].iter().all(|rate| (70.0..140.0).contains(&rate.unwrap())), "{rates:?}");
            assert_eq!((rates[10], rates[89]), (Some(100.0), Some(100.0)));
        }
    }

    #[test]
    fn offset_resets_are_not_traffic() {
        let samples = [(100, 1), (100, 1), (150, 0), (9000, 0), (9000, 0), (0, 0), (7000, 1)];
        let rates = rates(10, samples.map(|(committed, members)| group(committed, members)));
        assert_eq!(rates[1..], [Some(0.0); 6]);
    }

    #[test]
    fn repeated_commits_to_an_empty_group_are_traffic() {
        assert_eq!(rates(10, [0, 50, 100].map(|committed| group(committed, 0))), [None, None, Some(5.0)]);
    }

    #[test]
    fn a_first_commit_does_not_count_the_backlog() {
        let first = |committed| consumed(&offsets(None, 0, 1000), &offsets(Some(committed), 0, 1050));
        assert_eq!([0, 400, 1000, 1030].map(first), [Some(0), None, None, Some(30)]);
    }

    #[test]
    fn deleted_records_and_offsets_beyond_the_log_are_not_consumed() {
        let after = |committed| consumed(&offsets(Some(10), 500, 600), &offsets(committed, 500, 600));
        assert_eq!([Some(10), Some(520), Some(i64::MAX), None].map(after), [0, 20, 100, 0].map(Some));
    }

    #[test]
    fn added_partitions_count_and_a_recreated_topic_starts_again() {
        assert_eq!(produced(&[10, 20], &[15, 20, 7]), Some(12));
        assert_eq!(produced(&[10, 20], &[90, 3]), None);
        assert_eq!(produced(&[10, 20], &[90]), None);
    }

    #[test]
    fn clusters_are_added_up_and_a_change_of_cluster_is_not_traffic() {
        let on = |cluster, end| (cluster, Offsets::LogEnds(vec![end]));
        let migrated = [on("a", 0), on("a", 100), on("b", 90_000), on("b", 90_300)].map(|it| vec![it]);
        assert_eq!(rates(10, migrated), [None, Some(10.0), Some(10.0), Some(20.0)]);
        let gated = [vec![on("a", 0), on("b", 50)], vec![on("a", 100), on("b", 70)]];
        assert_eq!(rates(10, gated), [None, Some(12.0)]);
    }

    #[test]
    fn a_rate_expires_while_no_interval_is_usable() {
        let rates = rates(100, [0, 500, 400, 300].map(|committed| group(committed, 1)));
        assert_eq!(rates, [None, Some(5.0), Some(5.0), None]);
    }
}
