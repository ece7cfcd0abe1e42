//! Resets a group to a time that may lie in a former stay.

use std::{collections::BTreeMap, ops::Range};

use super::{End, MustRead, Stay, TopicHistory, offset_of};
use crate::metadata::name::ClusterName;

/// One cluster's logs, and where the time of the reset lies in them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResetFacts {
    /// The range of each partition's log. Empty if the topic is missing.
    pub logs: Vec<Range<i64>>,
    /// The first offset of each partition at or after the time, or its log end.
    pub offsets: Vec<i64>,
}

/// The changes that put a group at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryReset {
    /// The id of the stay that has the first record at or after the time, for the group's
    /// [`GroupPosition`](crate::migration::GroupPosition).
    pub stay: String,
    /// The offsets to commit on each cluster, in the order in which the group reads them.
    pub offsets: Vec<(ClusterName, Vec<i64>)>,
}

impl TopicHistory {
    /// Plans the reset to the Unix time `time_ms` of a group whose route leads to the stay at index
    /// `current`.
    ///
    /// # Errors
    /// [`MustRead`] if the answer depends on a cluster that `facts` lacks.
    pub fn reset(
        &self,
        current: usize,
        time_ms: i64,
        facts: &BTreeMap<ClusterName, ResetFacts>,
    ) -> Result<HistoryReset, MustRead> {
        let mut reset = HistoryReset { stay: String::new(), offsets: Vec::new() };
        let mut has_previous = false;
        for (index, stay) in self.stays[..=current].iter().enumerate() {
            let is_former = index < current;
            let skips_copy = std::mem::take(&mut has_previous) && stay.may_have_copy();
            let reads_its_copy = stay.is_covered && !skips_copy;
            let is_unreadable = stay.loss.is_some() || stay.end == End::Failover;
            if is_former && (reads_its_copy || is_unreadable || stay.ended_before(time_ms)) {
                continue;
            }
            let facts = facts.get(&stay.cluster).ok_or_else(|| MustRead(stay.cluster.clone()))?;
            let offsets = if reset.offsets.is_empty() {
                if is_former && !has_records_from(stay, facts) {
                    continue;
                }
                reset.stay.clone_from(&stay.id);
                (0..).zip(&facts.offsets).map(|(partition, at)| within(stay, partition, *at)).collect()
            } else {
                // An offset above the start would mean that the group has finished the stays before.
                let start = if stay.is_return || skips_copy { &stay.start[..] } else { &[] };
                let first = |(partition, log): (i32, &Range<i64>)| offset_of(start, partition).max(log.start);
                (0..).zip(&facts.logs).map(first).collect()
            };
            has_previous = !facts.logs.is_empty();
            if has_previous && reset.offsets.iter().all(|(cluster, _)| *cluster != stay.cluster) {
                reset.offsets.push((stay.cluster.clone(), offsets));
            }
        }
        Ok(reset)
    }
}

/// An empty limit is an unknown one, and the group then reads the stay as part of the next in that log.
fn within(stay: &Stay, partition: i32, offset: i64) -> i64 {
    let limit = stay.limit.as_ref().filter(|limit| !limit.is_empty());
    limit.map_or(offset, |limit| offset.min(offset_of(limit, partition)))
}

fn has_records_from(stay: &Stay, facts: &ResetFacts) -> bool {
    let partitions = (0..).zip(facts.offsets.iter().zip(&facts.logs));
    partitions.into_iter().any(|(partition, (at, log))| *at < within(stay, partition, log.end))
}
