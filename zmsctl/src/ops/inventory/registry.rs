//! Reads a topic and its users from the registry.

use std::collections::{BTreeMap, BTreeSet};

use zms_core::{
    consumer::retry_topic,
    migration::{CopyNote, History, Record, failover::standby_of},
};
use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::admin::{Admin, AdminError, GroupMeta, TopicMeta};

use crate::{
    context::Context,
    error::CommandError,
    ops::{
        backlog::stranded::clusters_of,
        problem::Problem,
        registry::group_links::{self, LinkedGroup},
    },
};

pub(crate) struct Topic {
    pub(crate) name: TopicName,
    /// `None` if the topic is not registered.
    pub(crate) entry: Option<TopicMeta>,
    pub(crate) record: Record,
    pub(crate) history: History,
}

impl Topic {
    pub(super) async fn read(context: &Context, name: &TopicName) -> Result<Self, CommandError> {
        let admin = context.admin().await?;
        let record = admin.migration(name).await?.unwrap_or_default();
        let history = context.migration_history(name).await?;
        let entry = match admin.topic(name).await {
            Err(AdminError::Missing { .. }) => None,
            entry => Some(entry?),
        };
        Ok(Self { name: name.clone(), entry, record, history })
    }

    /// Returns the topic's own cluster. After `topic remove`, only the record still names it.
    pub(crate) fn home(&self) -> Option<&ClusterName> {
        let record = &self.record;
        match &self.entry {
            Some(entry) => Some(&entry.cluster),
            None if record.was_aborted(&record.id) => record.from.as_ref(),
            None => record.kept().or(record.to.as_ref()),
        }
    }

    pub(crate) fn is_routed_to(&self, cluster: &ClusterName) -> bool {
        let names_it = |entry: &TopicMeta| clusters_of(&entry.cluster, entry.gate.as_ref()).contains(cluster);
        self.home() == Some(cluster) || self.entry.as_ref().is_some_and(names_it)
    }

    pub(crate) fn has_standby(&self, cluster: &ClusterName) -> bool {
        self.entry.as_ref().is_some_and(|entry| {
            [entry.standby.as_ref(), standby_of(entry, Some(&self.record))].contains(&Some(cluster))
        })
    }

    /// Returns whether a migration has taken the topic from `cluster`, or had prepared it there.
    pub(crate) fn was_migrated_on(&self, cluster: &ClusterName) -> bool {
        self.record.from.iter().chain(&self.record.to).any(|it| it == cluster)
            || self.record.has_left(&self.history, cluster)
    }

    /// Like [`was_migrated_on`](Self::was_migrated_on), but a manual switch or a gray release counts too.
    pub(crate) fn was_on(&self, cluster: &ClusterName) -> bool {
        self.was_migrated_on(cluster) || self.history.switches.iter().any(|switch| switch.from == *cluster)
    }

    /// Returns whether the registry expects a copy of ours on `cluster`.
    pub(crate) fn is_expected_on(&self, cluster: &ClusterName) -> bool {
        self.is_routed_to(cluster)
            || self.has_standby(cluster)
            || (self.was_on(cluster) && !self.record.has_retired(cluster))
    }

    /// Returns the clusters on which the registry knows of a copy that is neither in use nor the standby.
    pub(crate) fn idle_copies(&self) -> BTreeSet<ClusterName> {
        let record = &self.record;
        let migrated = self.history.moves.iter().map(|past| &past.from).chain(&record.from).chain(&record.to);
        let switched = self.history.switches.iter().map(|switch| &switch.from);
        let mut clusters: BTreeSet<_> =
            migrated.chain(switched).cloned().chain(record.noted_clusters()).collect();
        clusters.retain(|cluster| {
            (self.is_expected_on(cluster) || self.is_adopted_on(cluster))
                && !self.is_routed_to(cluster)
                && self.entry.as_ref().is_some_and(|entry| standby_of(entry, Some(record)) != Some(cluster))
        });
        clusters
    }

    pub(crate) fn is_adopted_on(&self, cluster: &ClusterName) -> bool {
        matches!(self.record.copy_note(cluster), Some(CopyNote::Adopted(_)))
    }
}

/// The registered groups, by the topics that they use.
#[derive(Default)]
pub(crate) struct Users {
    groups: BTreeMap<TopicName, Vec<(GroupName, GroupMeta)>>,
    /// Each dead-letter topic, with one of its groups.
    dead_letter_topics: BTreeMap<TopicName, GroupName>,
    retry_topics: BTreeMap<TopicName, GroupName>,
    /// The retry and dead-letter topics that a group's entry names.
    pub(super) linked: BTreeSet<TopicName>,
}

impl Users {
    pub(super) async fn read(admin: &Admin) -> Result<Self, Problem> {
        let mut users = Self::default();
        let entries = admin.groups().await?;
        let readable =
            entries.iter().filter_map(|it| Some((it.name.as_str(), it.meta.as_ref().ok()?.as_ref()?)));
        for LinkedGroup { name, links, .. } in group_links::read(admin, readable).await? {
            let all = links.retries.iter().chain(&links.dead_letters);
            users.linked.extend(all.filter(|it| it.is_in_entry).map(|it| it.topic.clone()));
            users
                .dead_letter_topics
                .extend(links.dead_letters.into_iter().map(|it| (it.topic, name.clone())));
            let retries = links.retries.filter(|link| link.topic.as_str() != name.as_str());
            users.retry_topics.extend(retries.map(|link| (link.topic, name)));
        }
        for entry in entries {
            // An unreadable group may be one of any topic.
            let meta = entry.meta.map_err(AdminError::Unreadable)?;
            let Some((meta, name)) = meta.zip(GroupName::new(&entry.name).ok()) else { continue };
            for meta in meta.per_topic() {
                users.groups.entry(meta.topic.clone()).or_default().push((name.clone(), meta));
            }
        }
        Ok(users)
    }

    /// Returns the groups that consume `topic`, each with its entry as it applies to that topic.
    pub(crate) fn groups_of(&self, topic: &TopicName) -> &[(GroupName, GroupMeta)] {
        self.groups.get(topic).map_or(&[], Vec::as_slice)
    }

    /// Returns whether a group consumes `topic`, or has its dead letters there.
    pub(super) fn need(&self, topic: &TopicName) -> bool {
        !self.groups_of(topic).is_empty() || self.dead_letters_in(topic).is_some()
    }

    pub(super) fn is_group_of(&self, topic: &TopicName, group: &str) -> bool {
        self.groups_of(topic).iter().any(|(name, _)| name.as_str() == group)
    }

    /// Returns a group whose dead letters go to `topic`. Those of a removed group can still be replayed.
    pub(crate) fn dead_letters_in(&self, topic: &TopicName) -> Option<GroupName> {
        let by_name = || GroupName::new(topic.as_str().strip_prefix("dlq.")?).ok();
        self.dead_letter_topics.get(topic).cloned().or_else(by_name)
    }

    /// Returns the group whose retries wait in `topic`.
    pub(super) fn retries_in(&self, topic: &TopicName) -> Option<GroupName> {
        self.retry_topics.get(topic).cloned().or_else(|| retry_topic::group_of(topic.as_str()))
    }
}
