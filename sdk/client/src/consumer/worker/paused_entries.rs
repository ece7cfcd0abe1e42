//! Keeps the work of paused partitions out of the run queue, so that their workers can serve the others.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;

use super::{
    batch_slice::{BatchSlice, Entry, QueuedMessage},
    lanes::Lanes,
};
use crate::consumer::partition::pauses::Pauses;

/// The entries of one pool whose first message is paused. The buffer limits bound them.
pub(super) struct PausedEntries {
    pauses: Arc<Pauses>,
    /// By the partition whose pause they wait for, in the order in which they left the run queue.
    entries: Mutex<BTreeMap<i32, Vec<Entry>>>,
}

impl PausedEntries {
    pub(super) fn new(pauses: Arc<Pauses>) -> Self {
        Self { pauses, entries: Mutex::default() }
    }

    /// Returns the entry if a worker may run it, and otherwise keeps it.
    #[inline]
    pub(super) fn admit(&self, entry: Entry, lanes: &Lanes) -> Option<Entry> {
        if !self.pauses.is_any() {
            return Some(entry);
        }
        let paused = |slice: &BatchSlice| paused_partition(&self.pauses, slice.first());
        let partition = match &entry {
            Entry::Lane(lane, ticket) => lanes.first(*lane, *ticket).as_ref().and_then(paused),
            Entry::One(slice) => paused(slice),
            Entry::Many(slices) => slices.first().and_then(paused),
        };
        let Some(partition) = partition else { return Some(entry) };
        self.entries.lock().entry(partition).or_default().push(entry);
        None
    }

    /// Returns `true` if no call may begin for `message`.
    pub(super) fn holds_back(&self, message: QueuedMessage<'_>) -> bool {
        paused_partition(&self.pauses, message).is_some()
    }

    /// Takes the entries whose pause has ended. The poll loop calls this after every poll, so it also finds
    /// an entry that a worker has added just after the end of the pause.
    pub(super) fn take_resumed(&self) -> Vec<Entry> {
        let mut entries = self.entries.lock();
        let resumed = entries.extract_if(.., |partition, _| !self.pauses.stops_calls(*partition));
        resumed.flat_map(|(_, entries)| entries).collect()
    }

    pub(super) fn take_all(&self) -> Vec<Entry> {
        std::mem::take(&mut *self.entries.lock()).into_values().flatten().collect()
    }
}

/// Returns the partition whose pause holds `message` back. A message of a stopped assignment is not held
/// back, so that a worker drops it.
#[inline]
pub(super) fn paused_partition(pauses: &Pauses, message: QueuedMessage<'_>) -> Option<i32> {
    if !pauses.is_any() || message.assignment().is_stopped() {
        return None;
    }
    Some(message.delivery().partition()).filter(|partition| pauses.stops_calls(*partition))
}
