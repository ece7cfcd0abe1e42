//! Gives plain groups offsets on the partitions that a growth has added. A consumer without one starts by its
//! `auto.offset.reset`, and so skips by default the records that have arrived before it finds the partition.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use zms_core::{
    consumer::commit_metadata::StartTag,
    metadata::{
        ConsumeFrom, Format,
        name::{ClusterName, GroupName},
        path,
    },
    migration::{Check, CheckStatus, Record, Versioned, hand_over::NewPartitions},
    zmsctl,
};
use zms_sdk_client::{
    engine::{CommittedOffset, EngineError, FailureKind, inspect::Committer, migration::start_commits},
    registry::port::RegistryError,
};

use super::{discovery::entry, inquiry::Inquiry, store};
use crate::migration::{MigrationError, inventory::GroupScan};

/// The name of the checks about the offsets on new partitions.
pub const NEW_PARTITIONS: &str = "new-partitions";
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

impl Inquiry<'_> {
    /// Returns whether a group that uses the topic may start a new partition at its end.
    pub(in crate::migration) async fn may_skip_new_partitions(
        &self,
        scan: &GroupScan,
        name: &str,
    ) -> Result<bool, RegistryError> {
        let topic = self.topic.as_str();
        let Some(group) = scan.groups.get(name) else {
            return Ok(false);
        };
        if self.is_plain(scan, name).await? {
            return Ok(true);
        }
        // ZMS's Java consumer applies `consumeFrom` to every partition without an offset.
        let Ok(registered) = GroupName::new(name) else { return Ok(false) };
        let may_be_java = !scan.has_bare_offsets && !group.has_commit_by(topic, Committer::Sdk);
        let entry = entry(self.shared, &registered).await?;
        // Those consumers cannot read a JSON entry.
        let lets_java_skip = entry.is_some_and(|entry| {
            entry.format() == Format::Properties && entry.consume_from != ConsumeFrom::Earliest
        });
        Ok(may_be_java && lets_java_skip)
    }

    /// Stores the groups that need offsets after a growth, together with those that an earlier one still
    /// owes.
    pub(in crate::migration) async fn note_growth(
        &self,
        cluster: &ClusterName,
        scan: &GroupScan,
        added: Range<usize>,
    ) -> Result<(), MigrationError> {
        let Self { shared, topic, .. } = *self;
        let mut groups = BTreeSet::new();
        for (name, _) in scan.users_of(topic) {
            if self.may_skip_new_partitions(scan, name).await? {
                groups.insert(name.clone());
            }
        }
        if groups.is_empty() {
            return Ok(());
        }
        let mut due = NewPartitions::new(cluster.clone(), added.start, added.end, groups);
        let path = NewPartitions::path(topic);
        if let Some(node) = shared.registry.read(&path).await? {
            if let Ok(Some(earlier)) = NewPartitions::parse(&path, &node.data)
                && earlier.cluster == due.cluster
            {
                due.before = due.before.min(earlier.before);
                due.groups.extend(earlier.groups);
            }
            return Ok(shared.registry.set(&path, due.encode(), node.version).await.map(drop)?);
        }
        Ok(shared.registry.create(&path, due.encode()).await?)
    }

    /// Returns the offsets that a growth owes, unless it is still running.
    pub(super) async fn owed_by_growth(&self) -> Result<Option<Versioned<NewPartitions>>, MigrationError> {
        let Self { shared, topic, .. } = *self;
        let Some(due) = store::read(shared, NewPartitions::path(topic), NewPartitions::parse).await? else {
            return Ok(None);
        };
        let record = store::read(shared, path::migration(topic), Record::parse).await?;
        Ok(record.is_none_or(|it| it.value.growth.is_none()).then_some(due))
    }

    /// Commits offset 0 on the new partitions for the groups that [`note_growth`](Self::note_growth) has
    /// stored. Returns a block for each failure that another attempt may avoid, and a warning for the others.
    pub(in crate::migration) async fn finish_growth(&self) -> Result<Vec<Check>, MigrationError> {
        let Self { shared, topic, .. } = *self;
        let Some(Versioned { value: due, version, .. }) = self.owed_by_growth().await? else {
            return Ok(Vec::new());
        };
        let resume = format!("fix the cause, then run: {}", zmsctl!("migrate resume {}", topic));
        let checks = match self.on(&due.cluster).describe().await {
            Err(_) if self.on(&due.cluster).is_unregistered().await => Vec::new(),
            Err(reason) => {
                let detail = format!("the groups have no offsets on the new partitions yet: {reason}");
                vec![Check::block(NEW_PARTITIONS, detail, &resume)]
            }
            Ok(facts) => {
                // The growth may have been aborted, and the copy retired.
                let added = due.before..facts.map_or(0, |it| it.partitions).min(due.after);
                let groups = due.groups.iter().filter(|_| !added.is_empty());
                let checks = groups.map(|name| self.finish_group(&due.cluster, name, added.clone(), &resume));
                join_all(checks.collect::<Vec<_>>()).await.into_iter().flatten().collect()
            }
        };
        if checks.iter().all(|check| check.status != CheckStatus::Block) {
            match shared.registry.delete(&NewPartitions::path(topic), version).await {
                // Another command has finished it too, or has begun the next growth.
                Ok(()) | Err(RegistryError::Missing { .. } | RegistryError::Conflict { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(checks)
    }

    async fn finish_group(
        &self,
        cluster: &ClusterName,
        name: &str,
        added: Range<usize>,
        resume: &str,
    ) -> Option<Check> {
        let warn = |cause: String| {
            let detail =
                format!("group {name} {cause}, and may skip the first records of the new partitions");
            Some(Check::warn(NEW_PARTITIONS, detail, "ask its owner whether it lacks records"))
        };
        let committed = match self.shared.clusters.group(cluster, name).await {
            Ok(group) if !group.members.is_empty() => return warn("is running".to_owned()),
            // A group without any offset starts every partition by its policy.
            Ok(group) if !group.offsets.contains_key(self.topic.as_str()) => return None,
            Ok(_) => self.start_at_zero(cluster, name, added).await,
            Err(error) => Err(error),
        };
        match committed.err()? {
            // The checks have blocked for the missing right, so the operator has accepted this.
            error if error.kind == FailureKind::Denied => warn(format!("gets no offsets ({error})")),
            error => {
                let detail = format!("group {name} has no offsets on the new partitions yet: {error}");
                Some(Check::block(NEW_PARTITIONS, detail, resume))
            }
        }
    }

    async fn start_at_zero(
        &self,
        cluster: &ClusterName,
        group: &str,
        added: Range<usize>,
    ) -> Result<(), EngineError> {
        let offsets: Vec<_> =
            (0..added.end).map(|partition| if added.contains(&partition) { 0 } else { -1 }).collect();
        let starts = start_commits(&offsets, Some(&StartTag::of_plain_group()));
        let choose = move |current: Vec<CommittedOffset>| {
            let is_missing =
                |start: &&CommittedOffset| current.iter().all(|it| it.partition != start.partition);
            starts.iter().filter(is_missing).cloned().collect()
        };
        let deadline = Instant::now() + self.shared.wait;
        loop {
            match self.on(cluster).change_offsets(&GroupName::of_brokers(group), choose.clone()).await {
                // The group's coordinator may learn of the partitions later than their leaders.
                Err(error) if error.kind == FailureKind::UnknownTopic && Instant::now() < deadline => {
                    sleep(RETRY_INTERVAL).await;
                }
                result => return result.map(drop),
            }
        }
    }
}
