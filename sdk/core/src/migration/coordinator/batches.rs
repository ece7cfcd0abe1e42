//! Keeps registry transactions below the size that the registry accepts.
//!
//! | write | when it is too large |
//! |---|---|
//! | start offsets of groups: in `init`, for late groups, at the cutover | written in batches before the rest |
//! | a forced cutover | the topic and the first groups move; the others follow in `closing` |
//! | rewriting all nodes in `closing` | in batches; the record stores the last node |
//! | the first and the last write | group version checks and the oldest history entries are left out |
//!
//! Without its version check, a concurrent edit of a group has the same effect as an edit right after the write.

use std::collections::BTreeSet;

use super::{Step, context::StepContext, refusal::Refusal};
use crate::{
    metadata::{name::TopicName, path},
    migration::{History, Record, Write, WriteOp},
};

/// Estimated bytes of an operation besides its path and data.
const OVERHEAD: usize = 48;

/// The size limit of writes. `ZooKeeper` does not report its `jute.maxbuffer`, so each rejected write lowers the limit.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct WriteLimit {
    pub(super) batch: usize,
    /// The size of the smallest rejected write, and the registry's reason.
    rejected: Option<(usize, String)>,
}

impl Default for WriteLimit {
    fn default() -> Self {
        Self { batch: 512 * 1024, rejected: None }
    }
}

impl WriteLimit {
    pub(super) fn reject(&mut self, write: &Write, reason: String) {
        let size = size(&write.ops);
        self.batch = self.batch.min(size / 2);
        self.rejected = Some((size, reason));
    }

    /// Leaves out the optional parts of a write that the registry would reject, and fails if that is not enough.
    pub(super) fn trim(&self, topic: &TopicName, mut write: Write) -> Result<Step, Box<Refusal>> {
        let Some((rejected, reason)) = self.rejected.as_ref().filter(|(limit, _)| size(&write.ops) >= *limit)
        else {
            return Ok(Step::Commit(write));
        };
        let count = write.ops.len();
        write.ops.retain(|op| !(matches!(op, WriteOp::Check { .. }) && is_group_node(op)));
        if write.ops.len() == count || size(&write.ops) >= *rejected {
            self.shorten_history(topic, &mut write);
        }
        if size(&write.ops) >= *rejected {
            return Err(Box::new(Refusal::of_registry_write(reason.clone())));
        }
        Ok(Step::Commit(write))
    }

    fn shorten_history(&self, topic: &TopicName, write: &mut Write) {
        let excess = size(&write.ops).saturating_sub(self.batch);
        let path = path::migration_history(topic);
        let Some(WriteOp::Set { data, .. }) = write.ops.iter_mut().find(|op| op.path() == path) else {
            return;
        };
        let Ok(Some(mut history)) = History::parse(&path, data) else { return };
        let wanted = data.len().saturating_sub(excess);
        while history.moves.len() > 1 && data.len() > wanted {
            history.moves.remove(0);
            *data = history.encode();
        }
    }

    /// Returns how many of `ops` fit beside `fixed` bytes.
    fn fitting(&self, fixed: usize, ops: &[WriteOp]) -> usize {
        let mut total = fixed;
        ops.chunks(1)
            .take_while(|op| {
                total += size(op);
                total <= self.batch
            })
            .count()
    }
}

impl StepContext<'_> {
    /// Replaces a write that is too large with its first batch. The next step decides on the rest again.
    pub(super) fn fit(&self, step: Step) -> Result<Step, Box<Refusal>> {
        let Step::Commit(write) = step else { return Ok(step) };
        let write = if size(&write.ops) > self.write_limit.batch { self.first_batch(write) } else { write };
        self.write_limit.trim(self.topic, write)
    }

    fn first_batch(&self, write: Write) -> Write {
        let record = write.stored_record(self.topic);
        let Write { purpose, ops } = write;
        let groups = self.groups_without_record().into_iter();
        let new_records: BTreeSet<_> = groups.map(|group| path::migration_group(self.topic, group)).collect();
        let group_records: Vec<_> =
            ops.iter().filter(|op| new_records.contains(op.path())).cloned().collect();

        let ops = match record {
            _ if !group_records.is_empty() => self.with_record(self.migration(), self.prefix(group_records)),
            Some(record) if record.touched && !self.migration().touched => self.touch_batch(ops),
            Some(_) if self.is_forced_now() => self.forced_batch(ops),
            _ => ops,
        };
        Write { purpose, ops }
    }

    fn touch_batch(&self, ops: Vec<WriteOp>) -> Vec<WriteOp> {
        let mut record = self.migration().clone();
        let done = record.touched_up_to.take();
        let (mut groups, rest): (Vec<_>, Vec<_>) = ops.into_iter().partition(is_group_node);
        groups.retain(|op| Some(op.path()) > done.as_deref());
        let batch = self.prefix(groups);
        let Some(last) = batch.last() else { return rest };
        record.touched_up_to = Some(last.path().to_owned());
        self.with_record(&record, batch)
    }

    /// The write ends with two operations per group: its entry and its group record.
    fn forced_batch(&self, mut ops: Vec<WriteOp>) -> Vec<WriteOp> {
        let Some(first) = ops.iter().position(is_group_node) else { return ops };
        let groups = self.write_limit.fitting(size(&ops[..first]), &ops[first..]) / 2;
        let at_least = usize::from(self.migration().tail.is_some());
        ops.truncate(first + 2 * groups.max(at_least));
        ops
    }

    /// Returns the operations that fit beside the record, at least one.
    fn prefix(&self, mut ops: Vec<WriteOp>) -> Vec<WriteOp> {
        let record = size(&self.with_record(self.migration(), Vec::new()));
        ops.truncate(self.write_limit.fitting(record, &ops).max(1));
        ops
    }

    fn with_record(&self, record: &Record, mut ops: Vec<WriteOp>) -> Vec<WriteOp> {
        let path = path::migration(self.topic);
        ops.insert(0, WriteOp::Set { path, data: record.encode(), version: self.record.version });
        ops
    }
}

fn is_group_node(op: &WriteOp) -> bool {
    op.path().starts_with(path::GROUPS)
}

fn size(ops: &[WriteOp]) -> usize {
    let data = |op: &WriteOp| match op {
        WriteOp::Check { .. } => 0,
        WriteOp::Create { data, .. } | WriteOp::Set { data, .. } => data.len(),
    };
    ops.iter().map(|op| OVERHEAD + op.path().len() + data(op)).sum()
}
