//! Gives plain groups offsets on the partitions that a growth has added. A consumer without one starts by its
//! `auto.offset.reset`, and so skips by default the records that have arrived before it finds the partition.

use std::{ops::Range, time::Duration};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use zms_core::{
    consumer::commit_metadata::StartTag,
    metadata::{
        ConsumeFrom, Format,
        name::{ClusterName, GroupName},
    },
    migration::{Check, Record},
};

use super::{discovery::entry, inquiry::Inquiry, store};
use crate::{
    engine::{CommittedOffset, EngineError, FailureKind, inspect::Committer, migration::start_commits},
    migration::{MigrationError, inventory::GroupScan},
    registry::port::RegistryError,
};

/// The name of the checks about the offsets on new partitions.
pub const NEW_PARTITIONS: &str = "new-partitions";
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

impl Inquiry<'_> {
    /// Returns whether a group has a position in the topic, and may start a new partition at its end.
    pub(in crate::migration) async fn may_skip_new_partitions(
        &self,
        scan: &GroupScan,
        name: &str,
    ) -> Result<bool, RegistryError> {
        let topic = self.topic.as_str();
        let Some(group) = scan.groups.get(name).filter(|it| it.offsets.contains_key(topic)) else {
            return Ok(false);
        };
        if self.is_plain(scan, name).await? {
            return Ok(true);
        }
        // ZMS's Java consumer applies `consumeFrom` to every partition without an offset.
        let Ok(registered) = GroupName::new(name) else { return Ok(false) };
        let may_be_java = !scan.has_bare_offsets && !group.has_commit_by(topic, Committer::Sdk);
        let entry = entry(self.shared, &registered).await?;
        Ok(may_be_java
            && entry.is_some_and(|it| {
                it.format() == Format::Properties && it.consume_from != ConsumeFrom::Earliest
            }))
    }

    /// Commits offset 0 on the partitions of the last growth, for each such group that has no members.
    /// Returns a block for each failure that another attempt may avoid, and a warning for the others.
    pub(in crate::migration) async fn start_new_partitions(
        &self,
        record: &Record,
    ) -> Result<Vec<Check>, MigrationError> {
        let Self { shared, topic, .. } = *self;
        let Some(route) = store::route(shared, topic).await? else { return Ok(Vec::new()) };
        let cluster = &route.home;
        let Some(barrier) = record.barriers_on(cluster).pop() else { return Ok(Vec::new()) };
        if !shared.clusters.query(cluster, |client, _| Ok(client.inspector().is_some())).await.unwrap_or(true)
        {
            return Ok(Vec::new());
        }
        let again = format!("zmsctl topic grow {topic} --partitions {}", barrier.partitions);
        let failure = |detail: String, may_pass: bool| {
            let check = if may_pass { Check::block } else { Check::warn };
            check(NEW_PARTITIONS, detail, format!("fix the cause, then run: {again}"))
        };
        let scan = shared.scans.get(&shared.clusters, cluster, Duration::ZERO).await;
        let gaps = scan.unknown.iter().map(|gap| {
            failure(
                format!("some groups may lack offsets on the new partitions: {}", gap.detail),
                gap.is_unread(),
            )
        });
        let mut checks: Vec<_> = gaps.collect();
        let mut commits = Vec::new();
        for (name, group) in scan.users_of(topic) {
            if !self.may_skip_new_partitions(&scan, name).await? {
                continue;
            }
            if group.members.is_empty() {
                let added = barrier.offsets.len()..barrier.partitions;
                commits.push(async move { (name, self.start_at_zero(cluster, name, added).await) });
            } else {
                let detail =
                    format!("group {name} is running, and may skip the first records of the new partitions");
                checks.push(Check::warn(NEW_PARTITIONS, detail, "ask its owner whether it lacks records"));
            }
        }
        for (name, result) in join_all(commits).await {
            let Err(error) = result else { continue };
            let detail =
                format!("group {name} has no offsets on the new partitions, and may skip records: {error}");
            checks.push(failure(detail, error.kind != FailureKind::Denied));
        }
        Ok(checks)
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
