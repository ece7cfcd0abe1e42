//! Reads a consumer group's committed offsets.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use zms_core::{consumer::commit_metadata::HistoryWords, routing::history::LogFacts};
use zms_sdk_client::{
    GroupName, TopicName,
    engine::{ClusterAdmin, EngineError, LogRange},
    producer::FailureKind,
};

const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// A group's committed offsets on a topic, with the log range of each partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct GroupOffsets {
    pub(crate) committed: BTreeMap<i32, i64>,
    pub(crate) logs: Vec<LogRange>,
    /// See [`LogFacts::reached`].
    pub(crate) reached: BTreeSet<String>,
    /// Whether the group's service stores its offsets.
    pub(crate) is_stored: bool,
    /// Whether a seek has yet to read former clusters, where it commits nothing.
    pub(crate) is_replaying: bool,
}

impl GroupOffsets {
    /// Reads the committed offsets before the log ranges, so that no offset is beyond its log end. Blocks.
    pub(crate) fn fetch(
        client: &dyn ClusterAdmin,
        group: &GroupName,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<Self, EngineError> {
        let committed = retry_coordinator_lookup(timeout, || client.committed(group, topic, timeout))?;
        let words = || committed.iter().map(|it| HistoryWords::decode(&it.metadata, None));
        Ok(Self {
            committed: committed.iter().map(|it| (it.partition, it.offset)).collect(),
            logs: client.log_ranges(topic, timeout)?,
            reached: words().filter_map(|it| it.stay).collect(),
            is_stored: committed.iter().any(|it| HistoryWords::has_stored_progress(&it.metadata)),
            is_replaying: words().any(|it| it.replay.is_some()),
        })
    }

    pub(crate) fn facts(&self) -> LogFacts {
        let logs = Some(self.logs.iter().map(|log| log.low..log.high).collect());
        LogFacts {
            offsets: self.committed.clone(),
            logs,
            reached: self.reached.clone(),
            is_stored: self.is_stored,
            is_prepared: false,
        }
    }

    pub(crate) fn committed_sum(&self) -> i64 {
        self.committed.values().sum()
    }
}

/// Explains why a broadcast group has no offsets or lag.
pub(crate) fn broadcast_notice(group: &GroupName) -> String {
    format!("{group} is a broadcast group: each instance keeps its own offsets")
}

/// Retries a group request until `timeout`, because the first coordinator lookup on a cluster fails for a short time.
pub(crate) fn retry_coordinator_lookup<T>(
    timeout: Duration,
    request: impl Fn() -> Result<T, EngineError>,
) -> Result<T, EngineError> {
    let deadline = Instant::now() + timeout;
    loop {
        match request() {
            Err(error) if error.kind == FailureKind::Other && Instant::now() < deadline => {
                std::thread::sleep(RETRY_BACKOFF);
            }
            result => return result,
        }
    }
}
