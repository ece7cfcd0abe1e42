//! Positions that are kept in this process and nowhere else.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use zms_core::metadata::name::ClusterName;

use crate::engine::{
    AssignmentListener, CommittedOffset, ConsumerControl, EngineError, LogRange, Start, TopicMetadata,
};

/// The positions of one cluster. They outlive its clients, so that one that is replaced goes on where the last one was.
#[derive(Debug, Default)]
pub(crate) struct InMemoryOffsetStore(Mutex<BTreeMap<i32, CommittedOffset>>);

/// The ledgers of a subscription. A topic's offsets are another matter on each cluster.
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
    pub(crate) fn keep(&self, positions: impl IntoIterator<Item = CommittedOffset>) {
        self.lock().extend(positions.into_iter().map(|position| (position.partition, position)));
    }

    fn known(&self, partitions: &[i32]) -> Vec<CommittedOffset> {
        let kept = self.lock();
        partitions.iter().filter_map(|partition| kept.get(partition).cloned()).collect()
    }

    // Short: positions are copied in and out.
    fn lock(&self) -> MutexGuard<'_, BTreeMap<i32, CommittedOffset>> {
        self.0.lock()
    }
}

/// A control that keeps positions in a ledger, if there is one; all else it passes on.
pub(crate) struct Kept<'a> {
    pub(crate) control: &'a dyn ConsumerControl,
    pub(crate) offset_store: Option<&'a InMemoryOffsetStore>,
}

impl ConsumerControl for Kept<'_> {
    fn pause(&self, partitions: &[i32]) {
        self.control.pause(partitions);
    }

    fn resume(&self, partitions: &[i32]) {
        self.control.resume(partitions);
    }

    fn seek(&self, partition: i32, start: Start, limit: Duration) -> Result<(), EngineError> {
        self.control.seek(partition, start, limit)
    }

    fn commit(&self, positions: &[CommittedOffset]) -> Result<(), EngineError> {
        match self.offset_store {
            Some(offset_store) => {
                offset_store.keep(positions.iter().cloned());
                Ok(())
            }
            None => self.control.commit(positions),
        }
    }

    fn committed(&self, partitions: &[i32], limit: Duration) -> Result<Vec<CommittedOffset>, EngineError> {
        match self.offset_store {
            Some(offset_store) => Ok(offset_store.known(partitions)),
            None => self.control.committed(partitions, limit),
        }
    }

    fn log_ranges(&self, partitions: &[i32], limit: Duration) -> Result<Vec<(i32, LogRange)>, EngineError> {
        self.control.log_ranges(partitions, limit)
    }

    fn topic_metadata(&self, timeout: Duration) -> Result<Option<TopicMetadata>, EngineError> {
        self.control.topic_metadata(timeout)
    }

    fn offsets_for_times(
        &self,
        partitions: &[i32],
        timestamp_ms: i64,
        limit: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
        self.control.offsets_for_times(partitions, timestamp_ms, limit)
    }
}

/// Lets a listener see such a control.
pub(crate) struct KeptListener {
    pub(crate) listener: Arc<dyn AssignmentListener>,
    pub(crate) offset_store: Option<Arc<InMemoryOffsetStore>>,
}

impl AssignmentListener for KeptListener {
    fn assigned(&self, control: &dyn ConsumerControl, partitions: &[i32]) -> Vec<(i32, Start)> {
        self.listener.assigned(&Kept { control, offset_store: self.offset_store.as_deref() }, partitions)
    }

    fn revoked(&self, control: &dyn ConsumerControl, partitions: &[i32], lost: bool) {
        self.listener.revoked(
            &Kept { control, offset_store: self.offset_store.as_deref() },
            partitions,
            lost,
        );
    }
}
