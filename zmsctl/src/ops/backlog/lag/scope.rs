//! Finds the clusters on which a group can have messages to handle.

use std::collections::BTreeMap;

use zms_core::{
    metadata::path,
    migration::{CutoverOffsets, GroupRecord, GroupState, Phase, Record},
};
use zms_sdk_client::{ClusterName, GroupName, consumer::ConsumeFrom};
use zms_sdk_operator::admin::{Admin, AdminError, GroupMeta, MetaError};

use crate::{
    error::CommandError,
    ops::{
        backlog::{history::GroupHistory, stranded::clusters_of},
        problem::Problem,
    },
};

/// The place where a group's unhandled messages begin on one cluster, apart from its committed offsets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Start {
    /// No earlier offset counts, by partition. The records before it are copies, or were handled before.
    pub(super) floor: Vec<i64>,
    /// The offsets for the partitions without a committed one.
    pub(super) fallback: Vec<Option<i64>>,
    /// The group may skip the records of a partition in which it has none of those offsets.
    pub(super) may_skip: bool,
}

/// The clusters that count for one topic of a group.
#[derive(Debug, Clone, Default)]
pub(crate) struct Scope {
    pub(crate) starts: BTreeMap<ClusterName, Start>,
    /// The former clusters, which count if the group's offsets show that it has not finished them.
    pub(crate) history: Option<GroupHistory>,
    /// The reason why there may be more.
    pub(crate) failure: Option<Problem>,
}

impl Scope {
    /// `meta` is the group's entry for one topic, and `record` is that topic's migration record.
    pub(crate) async fn read(
        admin: &Admin,
        (group, meta): (&GroupName, &GroupMeta),
        record: &Result<Option<Record>, AdminError>,
    ) -> Self {
        let mut scope = Self::default();
        scope.add(clusters_of(&meta.cluster, meta.gate.as_ref()), meta);
        let extended = match record {
            Ok(Some(record)) if record.is_running() && !record.mode.is_grow() => {
                scope.add_migration(admin, (group, meta), record).await
            }
            // After a manual switch of the topic, its new records wait for the group's switch.
            Ok(_) => match admin.topic(&meta.topic).await {
                Err(AdminError::Missing { .. }) => Ok(()),
                topic => topic.map(|topic| scope.add([topic.cluster], meta)),
            },
            Err(error) => Err(error.clone()),
        };
        let record = record.clone().ok().flatten().filter(|_| !meta.broadcast);
        let history = GroupHistory::read(admin, (group, meta), record).await;
        let extended = extended.and(history.map(|history| scope.history = history));
        scope.failure = extended.err().map(|error| CommandError::from(error).into());
        scope
    }

    fn add(&mut self, clusters: impl IntoIterator<Item = ClusterName>, meta: &GroupMeta) {
        let start = Start { may_skip: meta.consume_from != ConsumeFrom::Earliest, ..Start::default() };
        self.starts.extend(clusters.into_iter().map(|cluster| (cluster, start.clone())));
    }

    async fn add_migration(
        &mut self,
        admin: &Admin,
        (group, meta): (&GroupName, &GroupMeta),
        record: &Record,
    ) -> Result<(), AdminError> {
        let (Some(source), Some(target)) = (&record.from, &record.to) else { return Ok(()) };
        // The target has nothing for the group before the cutover, unless an abort has found it open.
        if !record.is_after_cutover() && record.phase != Phase::Closing {
            return Ok(());
        }
        let part = read(admin, path::migration_group(&meta.topic, group), GroupRecord::parse).await?;
        let part = part.filter(|part| part.belongs_to(&record.id));
        let floor = if let Some(part) = part.as_ref().filter(|part| part.id == record.id) {
            part.start_at.clone()
        } else {
            // The group is new, or has yet to get its offsets behind a history copy.
            let offsets = read(admin, path::migration_offsets(&meta.topic), CutoverOffsets::parse).await?;
            offsets.filter(|it| it.id == record.id).map_or_default(|it| it.base_start)
        };
        self.starts.insert(target.clone(), Start { floor, ..Start::default() });
        // A seal is set only once the groups have consumed the source, which nobody can read then.
        let is_sealed = record.write_fence(source).and_then(|it| it.seal).is_some_and(|seal| seal.is_sealed);
        if let Some(part) = part.filter(|part| part.state != GroupState::Skipped && !is_sealed) {
            let may_skip = meta.consume_from != ConsumeFrom::Earliest;
            self.starts
                .insert(source.clone(), Start { fallback: part.from_at, may_skip, ..Start::default() });
        }
        Ok(())
    }
}

async fn read<T>(
    admin: &Admin,
    path: String,
    parse: fn(&str, &[u8]) -> Result<Option<T>, MetaError>,
) -> Result<Option<T>, AdminError> {
    let Some(node) = admin.registry().read(&path).await? else { return Ok(None) };
    parse(&path, &node.data).map_err(AdminError::Unreadable)
}
