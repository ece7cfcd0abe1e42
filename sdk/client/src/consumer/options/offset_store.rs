//! In-memory offset storage for subscriptions that do not commit to the broker.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use zms_core::metadata::name::ClusterName;

use crate::engine::{
    AssignmentListener, CommittedOffset, ConsumerControl, CopyName, EngineError, ListedLog, LogIds, LogRange,
    LogState, OwnershipDeadline, Start, TopicMetadata, prefetch_budget::PrefetchBudget,
};

/// The offsets for one cluster. The store outlives clients, so a replacement client resumes where the last one stopped.
#[derive(Debug, Default)]
pub(crate) struct InMemoryOffsetStore {
    offsets: Mutex<BTreeMap<i32, CommittedOffset>>,
    /// The log that each partition has last started on, if the engine lists its logs.
    log_ids: Mutex<BTreeMap<i32, String>>,
}

/// A subscription's offset stores, one per cluster because offsets differ between clusters.
#[derive(Debug, Default)]
pub(crate) struct OffsetStores(Mutex<BTreeMap<ClusterName, Arc<InMemoryOffsetStore>>>);

impl OffsetStores {
    pub(crate) fn of(&self, cluster: &ClusterName) -> Arc<InMemoryOffsetStore> {
        let mut all = self.0.lock();
        Arc::clone(all.entry(cluster.clone()).or_default())
    }

    /// Forgets all offsets. They do not apply to another topic.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}

impl InMemoryOffsetStore {
    pub(crate) fn commit(&self, offsets: impl IntoIterator<Item = CommittedOffset>) {
        self.offsets.lock().extend(offsets.into_iter().map(|offset| (offset.partition, offset)));
    }

    /// Forgets the offsets of logs that have been replaced. What the engine says of a group's commits does
    /// not apply to this store.
    fn follow(&self, logs: &mut BTreeMap<i32, ListedLog>) {
        for (partition, log) in logs.iter_mut().filter(|(_, log)| log.state != LogState::Unchecked) {
            let previous = self.log_ids.lock().insert(*partition, log.id.clone());
            if let LogState::Recreated { outdates_commit } = &mut log.state {
                *outdates_commit = false;
                if previous.is_some_and(|previous| previous != log.id) {
                    self.offsets.lock().remove(partition);
                }
            }
        }
    }

    fn committed(&self, partitions: &[i32]) -> Vec<CommittedOffset> {
        let stored = self.offsets.lock();
        partitions.iter().filter_map(|partition| stored.get(partition).cloned()).collect()
    }
}

/// Redirects commits and committed offset lookups to the in-memory store, if there is one.
pub(crate) struct StoreControl<'a> {
    pub(crate) control: &'a dyn ConsumerControl,
    pub(crate) offset_store: Option<&'a InMemoryOffsetStore>,
}

impl ConsumerControl for StoreControl<'_> {
    fn pause(&self, partitions: &[i32]) {
        self.control.pause(partitions);
    }

    fn resume(&self, partitions: &[i32]) {
        self.control.resume(partitions);
    }

    fn seek(&self, partition: i32, start: Start, timeout: Duration) -> Result<(), EngineError> {
        self.control.seek(partition, start, timeout)
    }

    fn commit(&self, offsets: &[CommittedOffset]) -> Result<(), EngineError> {
        let Some(offset_store) = self.offset_store else { return self.control.commit(offsets) };
        offset_store.commit(offsets.iter().cloned());
        Ok(())
    }

    fn committed(&self, partitions: &[i32], timeout: Duration) -> Result<Vec<CommittedOffset>, EngineError> {
        match self.offset_store {
            Some(offset_store) => Ok(offset_store.committed(partitions)),
            None => self.control.committed(partitions, timeout),
        }
    }

    fn log_ranges(&self, partitions: &[i32], timeout: Duration) -> Result<Vec<(i32, LogRange)>, EngineError> {
        self.control.log_ranges(partitions, timeout)
    }

    fn log_ids(&self, copy: CopyName, partitions: &[i32], timeout: Duration) -> Result<LogIds, EngineError> {
        let mut ids = self.control.log_ids(copy, partitions, timeout)?;
        if let (Some(offset_store), LogIds::Listed(logs)) = (self.offset_store, &mut ids) {
            offset_store.follow(logs);
        }
        Ok(ids)
    }

    fn truncation(&self, partition: i32, offset: i64, timeout: Duration) -> Result<Option<i64>, EngineError> {
        self.control.truncation(partition, offset, timeout)
    }

    fn topic_metadata(&self, timeout: Duration) -> Result<Option<TopicMetadata>, EngineError> {
        // No tool mirrors offsets that are in memory, so they must not count on another cluster.
        let cluster = |topic: TopicMetadata| topic.cluster.filter(|_| self.offset_store.is_none());
        let topic = self.control.topic_metadata(timeout)?;
        Ok(topic.map(|topic| TopicMetadata { cluster: cluster(topic), ..topic }))
    }

    fn offsets_for_times(
        &self,
        partitions: &[i32],
        timestamp_ms: i64,
        timeout: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
        self.control.offsets_for_times(partitions, timestamp_ms, timeout)
    }

    fn keeps_commit_metadata(&self) -> bool {
        self.offset_store.is_none() && self.control.keeps_commit_metadata()
    }

    fn ownership_deadline(&self, _: i32) -> Option<Arc<OwnershipDeadline>> {
        // Manually assigned partitions cannot pass to another member.
        None
    }
}

/// Gives a listener a [`StoreControl`] in place of the client's own control.
pub(crate) struct StoreListener {
    pub(crate) listener: Arc<dyn AssignmentListener>,
    pub(crate) offset_store: Option<Arc<InMemoryOffsetStore>>,
}

impl AssignmentListener for StoreListener {
    fn assigned(&self, control: &dyn ConsumerControl, partitions: &[i32]) -> Vec<(i32, Start)> {
        let control = StoreControl { control, offset_store: self.offset_store.as_deref() };
        self.listener.assigned(&control, partitions)
    }

    fn revoked(&self, control: &dyn ConsumerControl, partitions: &[i32], lost: bool) {
        let control = StoreControl { control, offset_store: self.offset_store.as_deref() };
        self.listener.revoked(&control, partitions, lost);
    }

    fn prefetch_budget(&self) -> Arc<PrefetchBudget> {
        self.listener.prefetch_budget()
    }
}
