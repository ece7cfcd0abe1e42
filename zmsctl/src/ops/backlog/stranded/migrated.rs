//! Decides where a group's unread records start in a partition in which it has no committed offset.

use std::collections::BTreeMap;

use zms_core::{
    metadata::path,
    migration::{GroupRecord, GroupState, History, Record},
};
use zms_sdk_client::{ClusterName, GroupName, TopicName, consumer::ConsumeFrom};
use zms_sdk_operator::admin::{AdminError, GroupMeta};

use crate::{context::Context, error::CommandError};

/// The end of the records that a completed migration left on a cluster. A group without offsets there has
/// either finished them, or has begun on a later cluster.
#[derive(Clone)]
pub(crate) enum MigratedEnds {
    None,
    Offsets {
        migration: String,
        ends: Vec<i64>,
    },
    /// The migration's end offsets are not recorded, or the records are those of an aborted copy or of a
    /// later topic of this name.
    WholeLog,
    /// The migration has skipped the group, which had these offsets when it started.
    Skipped(Vec<Option<i64>>),
}

impl MigratedEnds {
    pub(crate) async fn for_group(
        self,
        context: &Context,
        group: &GroupName,
        meta: &GroupMeta,
    ) -> Result<Self, CommandError> {
        let Self::Offsets { migration, .. } = &self else { return Ok(self) };
        let skipped = group_record(context, &meta.topic, group).await?.filter(|record| {
            let wants_backlog =
                meta.consume_from != ConsumeFrom::Latest || record.from_at.iter().any(Option::is_some);
            record.belongs_to(migration) && record.state == GroupState::Skipped && wants_backlog
        });
        Ok(skipped.map_or(self, |record| Self::Skipped(record.from_at)))
    }

    /// Returns `None` for the start of the log. A group with offsets in other partitions has used the
    /// cluster, and would have committed in this one too if it had read it.
    pub(crate) fn start(&self, partition: usize, log_end: i64, has_other_offsets: bool) -> Option<i64> {
        match self {
            Self::None => None,
            Self::Offsets { ends, .. } => ends.get(partition).copied().filter(|_| !has_other_offsets),
            Self::WholeLog => Some(log_end),
            Self::Skipped(offsets) => offsets.get(partition).copied().flatten(),
        }
    }
}

/// Reads what the topic's last migration has recorded about a group.
pub(crate) async fn group_record(
    context: &Context,
    topic: &TopicName,
    group: &GroupName,
) -> Result<Option<GroupRecord>, CommandError> {
    let path = path::migration_group(topic, group);
    let node = context.registry().await?.read(&path).await.map_err(AdminError::from)?;
    let record = node.map_or(Ok(None), |node| GroupRecord::parse(&path, &node.data));
    Ok(record.map_err(AdminError::Unreadable)?)
}

/// Returns `None` while a migration is running.
pub(crate) async fn read_migrated_ends(
    context: &Context,
    topic: &TopicName,
) -> Result<Option<BTreeMap<ClusterName, MigratedEnds>>, CommandError> {
    match context.admin().await?.migration(topic).await? {
        None => Ok(Some(BTreeMap::new())),
        Some(record) if record.is_running() => Ok(None),
        Some(record) => Ok(Some(migrated_ends(&record, &context.migration_history(topic).await?))),
    }
}

pub(crate) fn migrated_ends(record: &Record, history: &History) -> BTreeMap<ClusterName, MigratedEnds> {
    let closed = record.topic.previous_limits.keys().map(|cluster| (cluster.clone(), MigratedEnds::WholeLog));
    let mut ends: BTreeMap<_, _> = closed.collect();
    for past in history.moves.iter().cloned() {
        let left = match [past.final_to, past.drain_to].into_iter().find(|offsets| !offsets.is_empty()) {
            _ if record.has_retired(&past.from) => Some(MigratedEnds::WholeLog),
            offsets => offsets.map(|ends| MigratedEnds::Offsets { migration: past.id, ends }),
        };
        ends.extend(left.map(|left| (past.from, left)));
    }
    // The records of an aborted history copy are duplicates.
    let aborted_copy = record.history_copy.and(record.to.clone()).filter(|_| record.was_aborted(&record.id));
    ends.extend(aborted_copy.map(|target| (target, MigratedEnds::WholeLog)));
    ends
}
