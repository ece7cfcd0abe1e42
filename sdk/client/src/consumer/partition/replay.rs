//! The part of a seek that lies on the topic's former clusters.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use parking_lot::Mutex;
use zms_core::{
    consumer::commit_metadata::{HistoryWords, ReplayRange},
    metadata::name::ClusterName,
};

use crate::engine::CommittedOffset;

/// The partitions that wait while a seek reads their records on former clusters.
pub(crate) type PendingReplays = Arc<Mutex<BTreeMap<i32, Replay>>>;

/// The older records that one seek has asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Replay {
    pub(crate) range: ReplayRange,
    /// The cluster on which the partition waits.
    pub(crate) cluster: ClusterName,
    /// Whether its commits there tell the next owner of the range.
    pub(crate) is_passed_on: bool,
    /// Where the partition continues in that log, at the earliest.
    pub(crate) floor: i64,
    pub(crate) asked_at: Instant,
}

impl Replay {
    /// Returns the replay that the author of `commit` has left unfinished.
    pub(crate) fn of_commit(cluster: &ClusterName, commit: &CommittedOffset) -> Option<Self> {
        let range = HistoryWords::decode(&commit.metadata, None).replay?;
        Some(Self {
            range,
            cluster: cluster.clone(),
            is_passed_on: true,
            floor: commit.offset,
            asked_at: Instant::now(),
        })
    }
}
