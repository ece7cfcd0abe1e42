//! The history copy: a transactional copier for each coordinator, and the invariants of the copied log.

use std::time::Duration;

use super::state::{A, B, GAP, OLD, State};
use crate::migration::{CopyError, CopyOffsets, CopyOrder, CopyOutcome, Phase, Record, Safeguard, without};

/// The part of a scenario that concerns the copy. Only the first migration copies history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(super) enum CopyScenario {
    #[default]
    Off,
    On,
    /// The target refuses the first transaction that runs while producers are paused.
    Refused,
    /// Consumers predate the history copy, and start after the coordinator has checked for them.
    OldConsumers,
}

/// The target's transaction state. A copied record is a [`GAP`] in the log until its commit makes it [`OLD`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct Transactions {
    /// The coordinator that holds the current producer epoch.
    producer: Option<usize>,
    open: Option<Entry>,
    committed: Vec<Entry>,
    has_refused: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Entry {
    partition: usize,
    source: usize,
    target: usize,
}

/// The next action of a copier. It can stall or be killed before each.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum CopierStage {
    Ordered(CopyOrder, Box<Record>),
    Written(Box<Record>),
    Confirmed,
}

impl CopyScenario {
    /// Runs one action, and returns the order's outcome or the next stage.
    pub(super) fn advance(
        self,
        state: &mut State,
        who: usize,
        copier: CopierStage,
    ) -> Result<CopyOutcome, CopierStage> {
        let interrupted = Ok(CopyOutcome::Failed(CopyError::Interrupted(String::new())));
        match copier {
            CopierStage::Ordered(order @ (CopyOrder::Open | CopyOrder::Fence), _) => {
                state.transactions.producer = Some(who);
                state.end_transaction();
                let opened = CopyOutcome::Opened(state.copy_offsets());
                Ok(if order == CopyOrder::Open { opened } else { CopyOutcome::Fenced })
            }
            _ if state.transactions.producer != Some(who) => interrupted,
            CopierStage::Ordered(CopyOrder::Copy { is_final, .. }, record) => {
                if self == Self::Refused && is_final && !state.transactions.has_refused {
                    state.transactions.has_refused = true;
                    return Ok(CopyOutcome::Failed(CopyError::Refused(String::new())));
                }
                state.copy_one_record();
                Err(CopierStage::Written(record))
            }
            CopierStage::Written(ordered) => {
                let is_allowed = state.record().is_some_and(|record| record.value.allows_copier_of(&ordered));
                if is_allowed || without(Safeguard::CheckedCopyCommit) {
                    return Err(CopierStage::Confirmed);
                }
                state.end_transaction();
                Ok(CopyOutcome::Closed)
            }
            CopierStage::Confirmed => {
                state.commit_transaction();
                Ok(CopyOutcome::Copied(state.copy_offsets(), Duration::ZERO))
            }
        }
    }

    pub(super) fn allows_consumer_start(self, state: &State) -> bool {
        self != Self::OldConsumers || state.is_in(&Phase::Fence) || state.topic_on() == B
    }
}

impl State {
    /// At the cutover, the target holds the source's records once each, in order, below the start offsets.
    pub(super) fn check_copy(&mut self) {
        let offsets = self.marks().expect("written with the cutover");
        for (partition, end) in offsets.value.drain_to.iter().enumerate() {
            let copied = self.transactions.committed.iter().filter(|entry| entry.partition == partition);
            if !copied.map(|entry| entry.source).eq(0..usize::try_from(*end).unwrap()) {
                self.record_violation("the copy differs from the source at the cutover");
            }
        }
    }

    /// A run that ends with a refusal must not leave producers paused.
    pub(super) fn check_copy_refusal(&mut self) {
        if self.is_in(&Phase::Fence) || self.is_in(&Phase::Cut) {
            self.record_violation("a refused copy left producers paused");
        }
    }

    fn next_to_copy(&self, partition: usize) -> usize {
        let last = self.transactions.committed.iter().rfind(|entry| entry.partition == partition);
        last.map_or(0, |entry| entry.source + 1)
    }

    fn copy_offsets(&self) -> CopyOffsets {
        let source = (0..self.brokers[A].logs.len()).map(|partition| self.next_to_copy(partition));
        CopyOffsets::new(source.map(|offset| offset.try_into().unwrap()).collect(), self.brokers[B].ends())
    }

    fn copy_one_record(&mut self) {
        let is_behind = |partition: &usize| self.next_to_copy(*partition) < self.brokers[A].high[*partition];
        let Some(partition) = (0..self.brokers[A].logs.len()).find(is_behind) else { return };
        let (source, target) = (self.next_to_copy(partition), self.brokers[B].logs[partition].len());
        self.transactions.open = Some(Entry { partition, source, target });
        self.append_gap(partition);
    }

    fn commit_transaction(&mut self) {
        let Some(entry) = self.end_transaction() else { return };
        self.transactions.committed.push(entry);
        if self.brokers[A].logs[entry.partition][entry.source] != GAP {
            self.brokers[B].logs[entry.partition][entry.target] = OLD;
        }
        let offset = i64::try_from(entry.target).unwrap();
        if self.brokers[B].messages(entry.partition, 0, offset).next().is_some() {
            self.record_violation("a copied record follows a newer record");
        }
        if self.topic_on() == B
            && self.marks().is_some_and(|offsets| offsets.value.base_start[entry.partition] <= offset)
        {
            self.record_violation("a copied record was committed above the start offsets");
        }
    }

    /// Writes the marker.
    fn end_transaction(&mut self) -> Option<Entry> {
        let entry = self.transactions.open.take()?;
        self.append_gap(entry.partition);
        Some(entry)
    }

    fn append_gap(&mut self, partition: usize) {
        let target = &mut self.brokers[B];
        target.logs[partition].push(GAP);
        target.high[partition] = target.logs[partition].len();
        if target.owners[partition].is_some() && target.commits[partition].is_some() {
            self.pass_gaps((B, partition));
        }
    }
}
