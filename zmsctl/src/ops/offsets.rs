//! Reads a consumer group's committed offsets and computes its lag.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use zms_sdk::{
    GroupName, TopicName,
    producer::FailureKind,
    spi::{ClusterAdmin, EngineError, LogRange},
};

const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// A group's committed offsets on a topic, with the log range of each partition.
pub(crate) struct GroupOffsets {
    pub(crate) committed: BTreeMap<i32, i64>,
    pub(crate) logs: Vec<LogRange>,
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
        let committed = committed.into_iter().map(|it| (it.partition, it.offset)).collect();
        Ok(Self { committed, logs: client.log_ranges(topic, timeout)? })
    }

    /// Returns the total lag of all partitions.
    pub(crate) fn lag(&self) -> i64 {
        (0..).zip(&self.logs).map(|(partition, log)| self.partition_lag(partition, *log)).sum()
    }

    /// Deleted records do not count. Without a committed offset, the whole log does.
    pub(crate) fn partition_lag(&self, partition: i32, log: LogRange) -> i64 {
        let from = self.committed.get(&partition).copied().unwrap_or(log.low).max(log.low);
        (log.high - from).max(0)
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
