//! Decides which retry and dead-letter topics belong to the migration of their groups' topics.

use std::{collections::BTreeMap, sync::Arc};

use tokio::sync::OnceCell;
use zms_core::{
    metadata::name::{ClusterName, GroupName, TopicName},
    migration::{Phase, Record},
    zmsctl,
};
use zms_sdk_client::registry::port::RegistryError;

use super::{Covered, FailureTopic, Stage};
use crate::{
    admin::{Admin, AdminError, Entry, GroupMeta, Link},
    migration::Migrator,
};

/// The retry and dead-letter topics of some parent topics.
#[derive(Debug, Default)]
pub struct Selection {
    /// The topics that migrate with their parents.
    pub covered: Vec<Covered>,
    /// The topics that stay on another cluster, each with a sentence that says why.
    pub staying: Vec<(FailureTopic, String)>,
    /// Some parent has yet to cut over.
    awaits_cutover: bool,
    has_running_parent: bool,
    /// The parent's record, if there is only one parent.
    pub record: Record,
}

/// Where a topic is, and where it is going.
pub(in crate::migration) struct Position {
    cluster: ClusterName,
    pub(in crate::migration) record: Record,
}

/// The inputs of the decision about each topic.
struct Selector<'a> {
    admin: Admin,
    parents: &'a [TopicName],
    /// The requested target, or `None` for a command that starts no migration of the parent.
    requested: Option<&'a ClusterName>,
    /// Read only to find the groups that share a dead-letter topic.
    groups: OnceCell<Vec<Entry<GroupMeta>>>,
}

enum Verdict {
    Covered(ClusterName, Stage),
    Stays(String),
    Unconcerned,
}

impl Selection {
    /// Selects for the migration of `parents` to `to`, which may have started.
    ///
    /// # Errors
    /// Fails if a request to the registry fails, or a node that it needs cannot be read.
    pub async fn for_target(
        migrator: &Migrator,
        parents: &[TopicName],
        to: &ClusterName,
    ) -> Result<Self, AdminError> {
        Selector::new(migrator, parents, Some(to)).select(migrator).await
    }

    /// Selects for the running or last migration of `parent`.
    ///
    /// # Errors
    /// Fails if a request to the registry fails, or a node that it needs cannot be read.
    pub async fn of_last_migration(migrator: &Migrator, parent: &TopicName) -> Result<Self, AdminError> {
        Selector::new(migrator, std::slice::from_ref(parent), None).select(migrator).await
    }

    /// Returns whether some parent has yet to start, and none is migrating.
    pub(super) fn is_new(&self) -> bool {
        self.awaits_cutover && !self.has_running_parent
    }

    /// Returns whether the migrations of the parents have ended on the target.
    pub fn are_parents_on_target(&self) -> bool {
        !self.awaits_cutover && !self.has_running_parent
    }

    /// Returns the topics that are not known to be on the target.
    pub fn unfinished(&self) -> impl Iterator<Item = &Covered> {
        self.covered.iter().filter(|it| !matches!(it.stage, Stage::OnTarget))
    }
}

impl<'a> Selector<'a> {
    fn new(migrator: &Migrator, parents: &'a [TopicName], requested: Option<&'a ClusterName>) -> Self {
        let admin = Admin::new(Arc::clone(&migrator.shared.registry));
        Self { admin, parents, requested, groups: OnceCell::new() }
    }

    async fn select(&self, migrator: &Migrator) -> Result<Selection, AdminError> {
        let mut selection = Selection::default();
        let mut covered = BTreeMap::<TopicName, Covered>::new();
        let mut staying = BTreeMap::new();
        for name in self.parents {
            let parent = match Position::read(&self.admin, name).await {
                // The coordinator refuses these, with advice.
                Err(AdminError::Missing { .. } | AdminError::Unreadable(_)) => continue,
                parent => parent?,
            };
            selection.has_running_parent |= parent.record.is_running();
            if parent.record.is_running() && parent.record.mode.is_grow() {
                continue;
            }
            let has_cut_over = self.target(&parent).is_some_and(|to| parent.has_cut_over_to(to));
            selection.awaits_cutover |= !has_cut_over;
            for topic in of_parent(migrator, name).await? {
                if self.parents.contains(&topic.name) {
                    continue;
                }
                if !covered.contains_key(&topic.name) {
                    match self.judge(&topic, &parent).await? {
                        Verdict::Covered(cluster, stage) => {
                            let it = Covered { topic: topic.clone(), cluster, stage, awaited: Vec::new() };
                            covered.insert(topic.name.clone(), it);
                        }
                        Verdict::Stays(reason) => {
                            staying.entry(topic.name.clone()).or_insert((topic.clone(), reason));
                        }
                        Verdict::Unconcerned => {}
                    }
                }
                if let Some(covered) = covered.get_mut(&topic.name).filter(|_| !has_cut_over) {
                    covered.awaited.push(name.clone());
                }
            }
            selection.record = parent.record;
        }
        staying.retain(|name, _| !covered.contains_key(name));
        selection.covered = covered.into_values().collect();
        selection.staying = staying.into_values().collect();
        Ok(selection)
    }

    /// Returns `None` if the parent has never migrated, or its last migration was aborted.
    fn target<'p>(&'p self, parent: &'p Position) -> Option<&'p ClusterName> {
        self.requested.or(parent.record.to.as_ref().filter(|to| parent.destination() == *to))
    }

    async fn judge(&self, topic: &FailureTopic, parent: &Position) -> Result<Verdict, AdminError> {
        let name = &topic.name;
        let is_taken = topic.is_in_entry;
        let is_explained = self.requested.is_some();
        if !is_taken && !is_explained && parent.record.to.is_none() {
            return Ok(Verdict::Unconcerned);
        }
        let target = self.target(parent);
        let position = match Position::read(&self.admin, name).await {
            Err(AdminError::Unreadable(error)) if is_taken => {
                return Ok(Verdict::Covered(parent.cluster.clone(), Stage::Unreadable(error)));
            }
            Err(AdminError::Missing { .. }) if is_taken && target.is_some() => {
                return Ok(Verdict::Stays(format!("{name} cannot migrate, because it is not registered")));
            }
            Err(AdminError::Missing { .. } | AdminError::Unreadable(_)) => return Ok(Verdict::Unconcerned),
            position => position?,
        };
        let cluster = position.cluster.clone();
        if position.is_migrating() && self.requested.is_none_or(|to| position.destination() == to) {
            // The entry may have changed since the start, or an operator has named the topic.
            let is_covered = (is_taken || has_same_route(&position.record, &parent.record))
                && self.staying_user(topic, position.record.to.as_ref()).await?.is_none();
            let stage = Stage::Running(Box::new(position.record));
            return Ok(if is_covered { Verdict::Covered(cluster, stage) } else { Verdict::Unconcerned });
        }
        let Some(to) = target else {
            let home = &parent.cluster;
            let is_ahead = is_taken && cluster != *home && parent.record.to.as_ref() == Some(&cluster);
            let reason = format!(
                "{name} is on {cluster}; `{}` moves it back",
                zmsctl!("topic migrate {} --to {}", name, home)
            );
            return Ok(if is_ahead { Verdict::Stays(reason) } else { Verdict::Unconcerned });
        };
        if position.destination() == to {
            let is_covered = is_taken && !position.record.is_running();
            return Ok(if is_covered {
                Verdict::Covered(cluster, Stage::OnTarget)
            } else {
                Verdict::Unconcerned
            });
        }
        if !is_taken && !is_explained {
            return Ok(Verdict::Unconcerned);
        }
        Ok(match self.reason_to_stay(topic, &position, parent, to).await? {
            None => Verdict::Covered(cluster, Stage::NotStarted),
            Some(reason) => Verdict::Stays(format!(
                "{name} stays on {cluster}, because {reason}. It works from there; `{}` moves it too",
                zmsctl!("topic migrate {} --to {}", name, to)
            )),
        })
    }

    async fn reason_to_stay(
        &self,
        topic: &FailureTopic,
        position: &Position,
        parent: &Position,
        to: &ClusterName,
    ) -> Result<Option<String>, AdminError> {
        if !topic.is_in_entry {
            let link = if topic.is_retries {
                zmsctl!("group set {} --retries", topic.group)
            } else {
                zmsctl!("group set {} --dead-letters {}", topic.group, topic.name)
            };
            return Ok(Some(format!("its group's entry does not name it (see `{link}`)")));
        }
        if ![Some(&parent.cluster), parent.record.from.as_ref()].contains(&Some(&position.cluster)) {
            return Ok(Some("that is not the source of this migration".to_owned()));
        }
        let was_moved_back = position.record.to.as_ref() == Some(&position.cluster)
            && position.record.started_at_ms > parent.record.started_at_ms;
        if self.requested.is_none() && was_moved_back {
            return Ok(Some("a later migration has taken it there".to_owned()));
        }
        let user = self.staying_user(topic, Some(to)).await?;
        Ok(user.map(|(group, other)| format!("group {group} also uses it for {other}, which does not move")))
    }

    /// Finds a group that sends to `topic`, and a topic of that group which does not go to `to`.
    async fn staying_user(
        &self,
        topic: &FailureTopic,
        to: Option<&ClusterName>,
    ) -> Result<Option<(String, TopicName)>, AdminError> {
        let mut users = Vec::new();
        if topic.is_retries {
            users.push((topic.group.to_string(), self.admin.group(&topic.group).await?.topic_names()));
        } else {
            for entry in self.groups.get_or_try_init(|| self.admin.groups()).await? {
                if let Ok(Some(group)) = &entry.meta
                    && group.dead_letter_topic.as_ref() == Some(&topic.name)
                {
                    users.push((entry.name.clone(), group.topic_names()));
                }
            }
        }
        for (group, topics) in users {
            for other in topics.into_iter().filter(|it| !self.parents.contains(it) && *it != topic.name) {
                let stays = match Position::read(&self.admin, &other).await {
                    Err(AdminError::Missing { .. }) => false,
                    Err(AdminError::Unreadable(_)) => true,
                    position => Some(position?.destination()) != to,
                };
                if stays {
                    return Ok(Some((group, other)));
                }
            }
        }
        Ok(None)
    }
}

impl Position {
    pub(in crate::migration) async fn read(admin: &Admin, topic: &TopicName) -> Result<Self, AdminError> {
        let record = admin.migration(topic).await?.unwrap_or_default();
        Ok(Self { cluster: admin.topic(topic).await?.cluster, record })
    }

    fn is_migrating(&self) -> bool {
        self.record.is_running() && !self.record.mode.is_grow()
    }

    /// Returns the cluster that the topic is on once its migration has ended.
    pub(in crate::migration) fn destination(&self) -> &ClusterName {
        let target = self.record.kept().or(self.record.to.as_ref());
        target.filter(|_| self.is_migrating()).unwrap_or(&self.cluster)
    }

    fn has_cut_over_to(&self, to: &ClusterName) -> bool {
        self.destination() == to && matches!(self.record.phase, Phase::Drain | Phase::Closing | Phase::Idle)
    }
}

/// Returns whether two migrations have the same source and the same target.
pub fn has_same_route(one: &Record, other: &Record) -> bool {
    one.from == other.from && one.to == other.to
}

/// Returns the retry and dead-letter topics of all groups of `parent`.
pub(in crate::migration) async fn of_parent(
    migrator: &Migrator,
    parent: &TopicName,
) -> Result<Vec<FailureTopic>, RegistryError> {
    let groups = super::links::by_group(&migrator.shared, parent).await?;
    let parent_groups = Arc::new(groups.keys().cloned().collect());
    let new = |group: &GroupName, link: Link, is_retries| FailureTopic {
        name: link.topic,
        group: group.clone(),
        is_retries,
        is_in_entry: link.is_in_entry,
        parent_groups: Arc::clone(&parent_groups),
    };
    let mut found = Vec::new();
    for (group, links) in groups {
        found.extend(links.retries.map(|link| new(&group, link, true)));
        found.extend(links.dead_letters.into_iter().map(|link| new(&group, link, false)));
    }
    // If several groups use a topic, it follows as soon as one entry names it.
    found.sort_by_key(|topic| !topic.is_in_entry);
    Ok(found)
}
