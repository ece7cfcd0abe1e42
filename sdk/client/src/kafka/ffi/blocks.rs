//! The blocks whose records a producer has not reported yet.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use zms_core::metadata::name::TopicName;

use super::produce::Part;
use crate::engine::{BlockRecords, RecordBlock};

/// The blocks by number, which is the order of their arrival.
#[derive(Default)]
pub(super) struct Blocks {
    entries: BTreeMap<usize, Entry>,
    /// The number of recalled entries.
    recalled: usize,
    last_number: usize,
    /// During a purge, the blocks that wait for its end.
    pub(super) deferred: Option<Vec<Deferred>>,
}

pub(super) struct Deferred {
    pub(super) number: usize,
    pub(super) part: Option<Box<Part>>,
}

pub(super) struct Entry {
    pub(super) topic: TopicName,
    pub(super) block: Arc<dyn RecordBlock>,
    /// The number of records that librdkafka may still read.
    left: u32,
    /// The records have been taken back, and must not be sent any more.
    is_recalled: bool,
}

/// Changes whenever a record of the oldest awaited block is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OldestBlock(usize, u32);

impl Blocks {
    /// Adds a block of which the client gets `count` records.
    pub(super) fn insert(&mut self, topic: &TopicName, block: &Arc<dyn RecordBlock>, count: usize) -> usize {
        loop {
            // The numbers start again only on a 32-bit target.
            self.last_number = (self.last_number + 1) % (usize::MAX / BlockRecords::MAX);
            if !self.entries.contains_key(&self.last_number) {
                let left = narrow(count);
                let entry = Entry { topic: topic.clone(), block: block.clone(), left, is_recalled: false };
                self.entries.insert(self.last_number, entry);
                return self.last_number;
            }
        }
    }

    pub(super) fn get(&self, number: usize) -> Option<&Entry> {
        self.entries.get(&number)
    }

    /// Returns the block, and removes it if `count` records were its last.
    pub(super) fn release(&mut self, number: usize, count: usize) -> Option<Arc<dyn RecordBlock>> {
        let entry = self.entries.get_mut(&number)?;
        entry.left -= narrow(count);
        if entry.left > 0 {
            return Some(entry.block.clone());
        }
        self.recalled -= usize::from(entry.is_recalled);
        self.entries.remove(&number).map(|entry| entry.block)
    }

    /// Returns the blocks that have not been recalled, oldest first.
    pub(super) fn awaited(&self) -> Vec<Arc<dyn RecordBlock>> {
        self.entries.values().filter(|entry| !entry.is_recalled).map(|entry| entry.block.clone()).collect()
    }

    /// Returns the topics of the blocks that are neither deferred nor recalled.
    pub(super) fn enqueued_topics(&self) -> HashSet<TopicName> {
        let deferred: HashSet<_> = self.deferred.iter().flatten().map(|it| &it.number).collect();
        let enqueued =
            self.entries.iter().filter(|(number, it)| !it.is_recalled && !deferred.contains(number));
        enqueued.map(|(_, entry)| entry.topic.clone()).collect()
    }

    /// Counts the unreleased records of the blocks that are not deferred.
    pub(super) fn enqueued_records(&self) -> usize {
        let deferred: HashSet<_> = self.deferred.iter().flatten().map(|it| &it.number).collect();
        let enqueued = self.entries.iter().filter(|(number, _)| !deferred.contains(number));
        enqueued.map(|(_, entry)| entry.left as usize).sum()
    }

    pub(super) fn newest(&self) -> usize {
        self.last_number
    }

    /// Returns the topics of all blocks up to this number.
    pub(super) fn topics_up_to(&self, number: usize) -> HashSet<TopicName> {
        let topics: HashSet<_> = self.entries.range(..=number).map(|(_, entry)| &entry.topic).collect();
        topics.into_iter().cloned().collect()
    }

    pub(super) fn find_recalled(&mut self) {
        for entry in self.entries.values_mut().filter(|it| !it.is_recalled && it.block.is_recalled()) {
            entry.is_recalled = true;
            self.recalled += 1;
        }
    }

    pub(super) fn is_recalled(&self, number: usize) -> bool {
        self.get(number).is_some_and(|entry| entry.is_recalled)
    }

    pub(super) fn has_recalled(&self) -> bool {
        self.recalled > 0
    }

    pub(super) fn has_only_recalled(&self) -> bool {
        self.has_recalled() && self.recalled == self.entries.len()
    }

    pub(super) fn oldest(&self) -> Option<OldestBlock> {
        let (number, entry) = self.entries.iter().find(|(_, entry)| !entry.is_recalled)?;
        Some(OldestBlock(*number, entry.left))
    }

    /// Counts the awaited records of every topic. A topic whose records have all been recalled has none.
    pub(super) fn topics(&self) -> HashMap<TopicName, u64> {
        let mut topics = HashMap::new();
        for entry in self.entries.values() {
            let awaited = if entry.is_recalled { 0 } else { entry.left };
            *topics.entry(entry.topic.clone()).or_default() += u64::from(awaited);
        }
        topics
    }
}

fn narrow(records: usize) -> u32 {
    u32::try_from(records).expect("a block has few records")
}
