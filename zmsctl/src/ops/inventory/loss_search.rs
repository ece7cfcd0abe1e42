//! Finds the unhandled records of a copy, for every kind of reader.

use std::collections::{BTreeMap, BTreeSet};

use zms_core::{consumer::start_offset::unread_offsets, metadata::path, migration::GroupState, zmsctl};
use zms_sdk_client::{ClusterName, GroupName, consumer::ConsumeFrom, engine::LogRange};
use zms_sdk_operator::{
    admin::GroupMeta,
    migration::{CheckStatus, hand_over::Claim},
};

use super::{
    Inventory, TopicCopy,
    loss::{Kind, Loss},
    registry::Users,
};
use crate::{
    error::CommandError,
    ops::{
        backlog::{
            failures::letters_in_copy,
            offset_reader::OffsetReader,
            stranded::{
                Query, Unread, clusters_of,
                migrated::{MigratedEnds, group_record, migrated_ends},
            },
        },
        problem::Problem,
    },
    text::first_few,
};

/// The way in which the records of a copy are removed.
#[derive(Clone, Copy)]
pub(crate) enum Removal<'a> {
    /// All are deleted. Those that one of the `survivors` has too are not lost.
    Whole { survivors: &'a [ClusterName] },
    /// Those below an offset in each partition expire.
    Below(&'a [i64]),
    /// All are deleted after a migration, which waits for the registered groups.
    AfterMigration { copies_history: bool },
}

/// The search in one copy.
struct Search<'a> {
    inventory: &'a Inventory<'a>,
    users: &'a Users,
    copy: &'a TopicCopy,
    removal: Removal<'a>,
    /// The offsets that are removed, by partition.
    ranges: Vec<LogRange>,
    /// The partitions that some reader has used, or whose records are all in `losses` already.
    covered: BTreeSet<i32>,
    losses: Vec<Loss>,
}

impl Inventory<'_> {
    /// Returns the unhandled records that `removal` would destroy. A record counts once for each of its
    /// readers.
    pub(crate) async fn losses(&self, copy: &TopicCopy, removal: Removal<'_>) -> Result<Vec<Loss>, Problem> {
        let mut ranges = copy.logs.clone();
        if let Removal::Below(ends) = removal {
            for (range, end) in ranges.iter_mut().zip(ends) {
                range.high = range.high.min(*end).max(range.low);
            }
        }
        if ranges.iter().all(|range| range.low >= range.high) {
            return Ok(Vec::new());
        }
        let users = self.users().await?;
        let search = Search {
            inventory: self,
            users,
            copy,
            removal,
            ranges,
            covered: BTreeSet::new(),
            losses: Vec::new(),
        };
        Box::pin(search.run()).await
    }

    /// Counts the records that a group has yet to read on its own cluster. `meta` is its entry for one topic.
    pub(crate) async fn backlog(&self, group: &GroupName, meta: &GroupMeta) -> Result<u64, Problem> {
        let Some(copy) = self.copy(&self.topic(&meta.topic).await?, &meta.cluster).await? else {
            return Ok(0);
        };
        let unread = unread(&copy, (group, meta), start_on_own_cluster(meta), copy.ends()).await?;
        Ok(unread.map_or(0, |unread| unread.records))
    }
}

impl Search<'_> {
    async fn run(mut self) -> Result<Vec<Loss>, Problem> {
        let topic = &self.copy.topic.name;
        for (group, meta) in self.users.groups_of(topic) {
            self.add_registered_group(group, meta).await?;
        }
        self.add_other_groups().await?;
        self.add_share_groups().await?;
        self.add_plain_groups().await?;
        match self.users.dead_letters_in(topic) {
            Some(group) => self.add_letters(&group).await?,
            None => self.add_records_without_reader().await?,
        }
        self.losses.retain(|loss| loss.count > 0);
        Ok(self.losses)
    }

    async fn add_registered_group(&mut self, group: &GroupName, meta: &GroupMeta) -> Result<(), Problem> {
        let TopicCopy { topic, cluster, .. } = self.copy;
        let context = self.inventory.context;
        // Such a group reads a partition from its start, if it reads it at all.
        let reads_backlog = if meta.broadcast {
            // A migration does not wait for a broadcast group without instances.
            self.inventory.admin.registry().has_had_children(&path::group(group)).await?
        } else {
            meta.consume_from != ConsumeFrom::Latest
        };
        if matches!(self.removal, Removal::AfterMigration { .. }) {
            if reads_backlog {
                self.cover_all();
            }
            return Ok(());
        }
        let mut migrated = if clusters_of(&meta.cluster, meta.gate.as_ref()).contains(cluster.name()) {
            start_on_own_cluster(meta)
        } else {
            let ends = migrated_ends(&topic.record, &topic.history).remove(cluster.name());
            ends.unwrap_or(MigratedEnds::None).for_group(context, group, meta).await?
        };
        if let MigratedEnds::Offsets { migration, .. } = &migrated
            && reads_backlog
            && let Some(record) = group_record(context, &topic.name, group).await?
        {
            if record.belongs_to(migration) {
                // The brokers forget the offsets of a group that has left, but the migration has waited for
                // it.
                if record.state == GroupState::Moved {
                    self.cover_all();
                }
            } else if !meta.broadcast {
                // A later migration has replaced the record, which may have said that the group was skipped.
                migrated = MigratedEnds::None;
            }
        }
        let is_former = !clusters_of(&meta.cluster, meta.gate.as_ref()).contains(cluster.name());
        if is_former && !meta.broadcast && self.has_yet_to_read(group, meta).await? {
            migrated = MigratedEnds::None;
        }
        let below = self.ranges.iter().map(|range| range.high).collect();
        let Some(mut unread) = unread(self.copy, (group, meta), migrated, below).await? else {
            return Ok(());
        };
        if is_former {
            unread.check_history(context, context.timeout()).await;
        }
        self.covered.extend(unread.untouched_partitions(&self.ranges));
        let remedy = if meta.cluster == *cluster.name() {
            "let the group read them".to_owned()
        } else {
            unread.action()
        };
        self.losses.push(
            match self.users.retries_in(&topic.name).filter(|_| group.as_str() == topic.name.as_str()) {
                Some(owner) => Loss::new(Kind::Retries, Some(owner.as_str()), unread.records, remedy),
                None => Loss::new(Kind::Unread, Some(group.as_str()), unread.records, remedy),
            },
        );
        Ok(())
    }

    /// Returns whether the group comes to this former copy when it starts, even if it has never run.
    async fn has_yet_to_read(&self, group: &GroupName, meta: &GroupMeta) -> Result<bool, Problem> {
        let reader = OffsetReader::new(self.inventory.admin.clone(), self.inventory.context.timeout());
        Ok(reader.unfinished_clusters((group, meta)).await?.contains(self.copy.cluster.name()))
    }

    /// Covers unregistered groups, broadcast instances, and readers that store their positions.
    async fn add_other_groups(&mut self) -> Result<(), Problem> {
        let TopicCopy { topic, cluster, .. } = self.copy;
        for (name, group) in cluster.groups().await? {
            let Some(offsets) = group.offsets.get(topic.name.as_str()) else { continue };
            self.covered.extend(offsets.keys());
            if self.users.is_group_of(&topic.name, name) {
                continue;
            }
            let is_beyond = |(partition, log): (i32, &LogRange)| {
                offsets.get(&partition).is_some_and(|it| it.offset > log.high)
            };
            // A running group may have committed since the copy was read.
            let is_outdated = (0..).zip(&self.copy.logs).any(is_beyond);
            let newer = if is_outdated { TopicCopy::read(topic, cluster).await? } else { None };
            let logs = &newer.as_ref().unwrap_or(self.copy).logs;
            let unread = (0..).zip(logs).zip(&self.ranges).filter_map(|((partition, log), removed)| {
                let unread = unread_offsets(Some(offsets.get(&partition)?.offset), log.low..log.high);
                Some((partition, unread.start..removed.high))
            });
            let count = self.copy.count(unread.collect()).await;
            let remedy = "let the group read them, or delete it with the cluster's own tools";
            self.losses.push(Loss::new(Kind::Unread, Some(name), count, remedy));
        }
        Ok(())
    }

    async fn add_share_groups(&mut self) -> Result<(), Problem> {
        let TopicCopy { topic, cluster, .. } = self.copy;
        let migrator = &self.inventory.migrator;
        let listed = cluster.groups_of_unknown_topics(migrator).await?;
        let claims = migrator.share_claims(&topic.name, cluster.name(), listed).await;
        let claims = claims.map_err(CommandError::from)?;
        if let Some(first) = claims.first() {
            let remedy = format!(
                "check their lag with kafka-share-groups.sh, and dismiss each that needs none of these \
                 records, as in `{}`",
                zmsctl!("migrate dismiss {} {}", topic.name, first)
            );
            let names = first_few(&claims.iter().map(String::as_str).collect::<Vec<_>>());
            self.losses.push(Loss::new(Kind::UnlistedGroups, Some(&names), self.total(), remedy));
        }
        Ok(())
    }

    /// Corrects the result for the groups that migrations remember, which may never have run on this cluster.
    async fn add_plain_groups(&mut self) -> Result<(), Problem> {
        let TopicCopy { topic, cluster, .. } = self.copy;
        let claims = self.inventory.migrator.plain_claims(&topic.name, cluster.name()).await;
        for (group, claim) in claims.map_err(CommandError::from)? {
            let is_own = |loss: &Loss| loss.kind == Kind::Unread && loss.group.as_ref() == Some(&group);
            let unread = match claim {
                Claim::Unread(unread) => unread,
                Claim::Dismissed if self.users.is_group_of(&topic.name, &group) => continue,
                Claim::Dismissed => BTreeMap::new(),
                Claim::Unknown(reason) => {
                    return Err(Problem::refused(format!(
                        "cannot read the offsets of group {group}: {reason}"
                    )));
                }
            };
            let removed = (0..).zip(&self.ranges).enumerate();
            let ranges: Vec<_> = removed
                .filter_map(|(at, (partition, it))| Some((partition, unread.get(&at)?.start..it.high)))
                .collect();
            self.covered.extend(ranges.iter().map(|(partition, _)| *partition));
            let remedy = format!(
                "let the group read them or dismiss it, as `{}` shows",
                zmsctl!("migrate status {}", topic.name)
            );
            self.losses.retain(|loss| !is_own(loss));
            self.losses.push(Loss::new(Kind::Unread, Some(&group), self.copy.count(ranges).await, remedy));
        }
        Ok(())
    }

    /// No group reads a dead-letter topic, so its letters are unhandled until they are replayed.
    async fn add_letters(&mut self, any_group: &GroupName) -> Result<(), Problem> {
        let Inventory { context, .. } = self.inventory;
        let topic = &self.copy.topic;
        let mut elsewhere = Vec::new();
        match self.removal {
            Removal::AfterMigration { copies_history: true } => return Ok(()),
            Removal::AfterMigration { .. } | Removal::Below(_) => {}
            Removal::Whole { survivors } => {
                for cluster in survivors {
                    if let Some(other) = self.inventory.copy(topic, cluster).await? {
                        elsewhere.push(other.log(context, &other.logs).await?);
                    }
                }
            }
        }
        let log = self.copy.log(context, &self.ranges).await?;
        let found = letters_in_copy(context, log, elsewhere, any_group).await?;
        for (group, letters) in found.only_here {
            let remedy = format!(
                "replay them: {}",
                zmsctl!("dlq replay {} --dead-letter-topic {}", group, topic.name)
            );
            let loss = Loss::new(Kind::DeadLetters, Some(group.as_str()), letters.len() as u64, remedy);
            self.losses.push(Loss { letters, ..loss });
        }
        if found.other_records > 0 && self.covered.is_empty() && self.history().await? != Some(true) {
            let remedy = "read them with `zmsctl topic tail`; they are not dead letters of this SDK";
            self.losses.push(Loss::new(Kind::NeverRead, None, found.other_records, remedy));
        }
        Ok(())
    }

    async fn add_records_without_reader(&mut self) -> Result<(), Problem> {
        let history = self.history().await?;
        if history == Some(true) {
            return Ok(());
        }
        let loss = if history == Some(false) {
            let remedy = "`zmsctl migrate verify` shows what the copy lacks; send those keys again";
            Loss::new(Kind::Uncopied, None, self.total(), remedy)
        } else if self.is_compacted().await? {
            let remedy = "the topic is compacted, so send the latest value of each key again if it is needed";
            Loss::new(Kind::Uncopied, None, self.total(), remedy)
        } else {
            let ranges = (0..).zip(&self.ranges).filter(|(partition, _)| !self.covered.contains(partition));
            let count =
                self.copy.count(ranges.map(|(partition, it)| (partition, it.low..it.high)).collect()).await;
            let remedy = match self.removal {
                Removal::AfterMigration { .. } => {
                    "add --copy-history, or wait until retention has deleted them"
                }
                _ => "read them, or wait until retention has deleted them",
            };
            Loss::new(Kind::NeverRead, None, count, remedy)
        };
        self.losses.push(loss);
        Ok(())
    }

    /// Returns whether a migration has copied all records to a survivor, or `None` if none was meant to.
    async fn history(&self) -> Result<Option<bool>, Problem> {
        let TopicCopy { topic, cluster, .. } = self.copy;
        match self.removal {
            Removal::AfterMigration { copies_history } => Ok(copies_history.then_some(true)),
            Removal::Whole { survivors }
                if topic.record.history_copy.is_some()
                    && topic.record.to.as_ref().is_some_and(|target| survivors.contains(target)) =>
            {
                let check = self.inventory.migrator.check_history(&topic.name, cluster.name()).await;
                Ok(check.map_err(CommandError::from)?.map(|check| check.status == CheckStatus::Pass))
            }
            _ => Ok(None),
        }
    }

    async fn is_compacted(&self) -> Result<bool, Problem> {
        let brokers = &self.copy.cluster.brokers;
        Ok(brokers.capabilities().topic_settings && {
            let settings = brokers.settings(&self.copy.topic.name).await?;
            settings.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
        })
    }

    fn cover_all(&mut self) {
        self.covered.extend((0..).take(self.ranges.len()));
    }

    fn total(&self) -> u64 {
        self.ranges.iter().map(|range| range.high.abs_diff(range.low)).sum()
    }
}

/// The instances of a broadcast group have groups of their own.
fn start_on_own_cluster(meta: &GroupMeta) -> MigratedEnds {
    if meta.broadcast || meta.consume_from == ConsumeFrom::Latest {
        MigratedEnds::WholeLog
    } else {
        MigratedEnds::None
    }
}

async fn unread(
    copy: &TopicCopy,
    (group, meta): (&GroupName, &GroupMeta),
    migrated: MigratedEnds,
    below: Vec<i64>,
) -> Result<Option<Unread>, Problem> {
    let query = Query {
        cluster: copy.cluster.name().clone(),
        group: group.clone(),
        meta: meta.clone(),
        topic_cluster: copy.topic.home().unwrap_or(&meta.cluster).clone(),
    };
    let read = copy.cluster.brokers.request("cannot read a group's offsets", move |it| {
        Unread::read(it.admin, query, &migrated, &below, || Ok(it.timeout))
    });
    read.await
}
