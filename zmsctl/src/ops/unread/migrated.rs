//! Decides where a group's unread records start in a partition in which it has no committed offset.

use std::collections::BTreeMap;

use zms_core::{
    metadata::path,
    migration::{GroupRecord, GroupState},
};
use zms_sdk::{
    ClusterName, GroupName, TopicName,
    admin::{AdminError, GroupMeta},
    consumer::ConsumeFrom,
};

use crate::{context::Context, error::CommandError};

/// The end of the records that a completed migration left on a cluster. Groups that were added later are not
/// meant to read them.
#[derive(Clone)]
pub(crate) enum MigratedEnds {
    None,
    Offsets {
        migration: String,
        ends: Vec<i64>,
    },
    /// The migration's end offsets are not recorded, or the records are those of an aborted copy.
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
        let path = path::migration_group(&meta.topic, group);
        let node = context.registry().await?.read(&path).await.map_err(AdminError::from)?;
        let record = node.map_or(Ok(None), |node| GroupRecord::parse(&path, &node.data));
        let skipped = record.map_err(AdminError::Unreadable)?.filter(|record| {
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

/// Returns `None` while a migration is running.
pub(crate) async fn migrated_ends(
    context: &Context,
    topic: &TopicName,
) -> Result<Option<BTreeMap<ClusterName, MigratedEnds>>, CommandError> {
    let Some(record) = context.admin().await?.migration(topic).await? else {
        return Ok(Some(BTreeMap::new()));
    };
    if record.is_running() {
        return Ok(None);
    }
    let history = context.migration_history(topic).await?;
    // The records of an aborted history copy are duplicates.
    let aborted_copy =
        record.history_copy().and(record.to.clone()).filter(|_| record.was_aborted(&record.id));
    let closed = record.closed.previous.into_keys().map(|cluster| (cluster, MigratedEnds::WholeLog));
    let mut ends: BTreeMap<_, _> = closed.collect();
    for past in history.moves {
        let offsets = [past.final_to, past.drain_to].into_iter().find(|offsets| !offsets.is_empty());
        ends.extend(offsets.map(|ends| (past.from, MigratedEnds::Offsets { migration: past.id, ends })));
    }
    ends.extend(aborted_copy.map(|target| (target, MigratedEnds::WholeLog)));
    Ok(Some(ends))
}
