//! The writes for one table of the file.

use std::sync::Arc;

use serde_json::Value;
use zms_core::{metadata::path, migration::Record};
use zms_sdk_client::{ClusterName, GroupName, TopicName, engine::NewTopic, registry::port::SharedRegistry};
use zms_sdk_operator::admin::{Admin, AdminError, ClusterMeta, GroupMeta, Safety, TopicMeta};

use crate::{
    error::CommandError,
    ops::{
        brokers::Brokers,
        edits::alteration::Alteration,
        problem::Problem,
        registry::migration_nodes::MigrationNodes,
        registry_file::file::{
            Place,
            fields::{self, Fields},
            write::flatten,
        },
    },
};

pub(crate) struct Step<'a> {
    pub(crate) place: &'a Place,
    /// `None` if the entry is unchanged.
    pub(crate) edit: Option<Edit>,
    /// The migration record to restore.
    pub(crate) migration: Option<(&'a TopicName, &'a MigrationNodes)>,
    /// The Kafka topic that the file requests. Reset once it is known to exist.
    pub(crate) request: Option<(&'a ClusterName, &'a NewTopic)>,
    /// The brokers that have validated the request.
    pub(crate) brokers: Option<Arc<Brokers>>,
    /// The change of an existing topic's configs, which the brokers have validated.
    pub(crate) alteration: Option<Alteration>,
    /// The topic and its standby, if that has lost the topic.
    pub(crate) missing_standby: Option<(TopicName, ClusterName)>,
    /// The set-up of a group's links. If this is set, the group is written after all other entries.
    pub(crate) set_up: Option<Vec<String>>,
    /// The verdict on each cluster of the pool that the topic was placed in.
    pub(crate) placement: &'a [String],
    /// The kinds and names of the entries that must be added first.
    pub(crate) needs: Vec<(&'static str, String)>,
    pub(crate) warnings: Vec<String>,
    /// Why a copy of the topic was not compared with the file. The warnings state it too.
    pub(crate) unread: Option<Problem>,
    /// Why the step is not carried out, or has failed.
    pub(crate) problem: Option<Problem>,
}

pub(crate) enum Edit {
    Cluster(ClusterName, Change<ClusterMeta>),
    Topic(TopicName, Change<TopicMeta>),
    Group(GroupName, Change<GroupMeta>),
}

pub(crate) struct Change<M> {
    /// `None` for a new entry.
    pub(crate) before: Option<M>,
    pub(crate) after: M,
}

/// A key whose value changes.
pub(crate) struct Difference {
    pub(crate) key: String,
    pub(crate) from: Option<Value>,
    pub(crate) to: Option<Value>,
}

impl<'a> Step<'a> {
    pub(crate) fn new(place: &'a Place) -> Self {
        let (needs, warnings) = Default::default();
        Self {
            place,
            edit: None,
            migration: None,
            request: None,
            brokers: None,
            alteration: None,
            missing_standby: None,
            set_up: None,
            placement: &[],
            needs,
            warnings,
            unread: None,
            problem: None,
        }
    }

    /// Keeps the first problem.
    pub(crate) fn refuse(&mut self, reason: String) {
        self.check(Err(Problem::refused(reason)));
    }

    pub(crate) fn check(&mut self, result: Result<(), Problem>) {
        self.problem = self.problem.take().or(result.err());
    }

    pub(crate) fn has_writes(&self) -> bool {
        self.edit.is_some()
            || self.migration.is_some()
            || self.brokers.is_some()
            || self.alteration.is_some()
            || self.missing_standby.is_some()
            || self.set_up.as_ref().is_some_and(|actions| !actions.is_empty())
    }

    /// The entry comes last, so that clients find the topic and its record as soon as they find the entry.
    pub(crate) async fn carry_out(&self, registry: &SharedRegistry) -> Result<(), Problem> {
        let admin = Admin::new(registry.clone());
        // `Admin` permits some changes of settings during a migration, and one may have started since the plan.
        for topic in self.topics() {
            let is_new = self.edit.as_ref().is_some_and(Edit::is_new);
            let blocks =
                |record: Record| record.is_running() && !(is_new && record.failed_over_to().is_some());
            if admin.migration(&topic).await?.is_some_and(blocks) {
                return Err(AdminError::Moving {
                    topic: topic.to_string(),
                    state: "just started".to_owned(),
                }
                .into());
            }
        }
        if let Some((brokers, (_, request))) = self.brokers.as_ref().zip(self.request) {
            brokers.create(request).await?;
        }
        if let Some(alteration) = &self.alteration {
            alteration.carry_out(&admin).await?;
        }
        if let Some((topic, nodes)) = self.migration {
            nodes.restore(&**registry, topic).await?;
        }
        let Some(edit) = &self.edit else { return Ok(()) };
        match edit.write(&admin).await {
            Ok(true) => match edit {
                Edit::Cluster(name, Change { before, after })
                    if before.as_ref().is_none_or(|it| it.bootstrap != after.bootstrap) =>
                {
                    if let Some(warning) =
                        crate::ops::edits::clusters::record_producer_expiration(&admin, name).await?
                    {
                        tracing::warn!("{warning}");
                    }
                    Ok(())
                }
                _ => Ok(()),
            },
            Ok(false) | Err(AdminError::Exists { .. }) => {
                Err(CommandError::Exists("was changed concurrently; run this again".to_owned()).into())
            }
            Err(error) => Err(explained(error)),
        }
    }

    /// The topics whose migrations the step must not interfere with.
    pub(crate) fn topics(&self) -> Vec<TopicName> {
        match &self.edit {
            Some(Edit::Topic(name, _)) => vec![name.clone()],
            Some(Edit::Group(_, Change { before, after })) => {
                before.iter().chain([after]).flat_map(GroupMeta::topic_names).collect()
            }
            _ => self.request.iter().map(|(_, request)| request.topic.clone()).collect(),
        }
    }
}

impl Edit {
    pub(crate) fn is_new(&self) -> bool {
        match self {
            Self::Cluster(_, change) => change.before.is_none(),
            Self::Topic(_, change) => change.before.is_none(),
            Self::Group(_, change) => change.before.is_none(),
        }
    }

    pub(crate) fn differences(&self) -> Vec<Difference> {
        match self {
            Self::Cluster(name, change) => {
                change.differences(|it| fields::of_cluster(&path::cluster(name), it))
            }
            Self::Topic(name, change) => change.differences(|it| fields::of_topic(&path::topic(name), it)),
            Self::Group(name, change) => change.differences(|it| fields::of_group(&path::group(name), it)),
        }
    }

    /// Returns `false` if the entry is no longer the one that the plan has read.
    ///
    /// `Admin` writes at the version that it passed to the closure, and calls it again after a conflict.
    pub(crate) async fn write(&self, admin: &Admin) -> Result<bool, AdminError> {
        let (mut is_current, safety) = (true, Safety::Checked);
        match self {
            Self::Cluster(name, Change { before: None, after }) => {
                admin.add_cluster(name, after.format(), |it| it.clone_from(after)).await?;
            }
            Self::Topic(name, Change { before: None, after }) => {
                admin.add_topic(name, after.format(), &after.cluster, |it| it.clone_from(after)).await?;
            }
            Self::Group(name, Change { before: None, after }) => {
                admin.add_group(name, after.format(), &after.topic, |it| it.clone_from(after)).await?;
            }
            Self::Cluster(name, change) => {
                admin.set_cluster(name, |it| is_current = change.replace(it)).await?;
            }
            Self::Topic(name, change) => {
                admin.set_topic(name, safety, |it| is_current = change.replace(it)).await?;
            }
            Self::Group(name, change) => {
                admin.set_group(name, safety, |it| is_current = change.replace(it)).await?;
            }
        }
        Ok(is_current)
    }
}

impl<M: Clone + PartialEq> Change<M> {
    fn replace(&self, found: &mut M) -> bool {
        let is_current = self.before.as_ref() == Some(&*found);
        if is_current {
            found.clone_from(&self.after);
        }
        is_current
    }

    fn differences(&self, fields: impl Fn(&M) -> Fields) -> Vec<Difference> {
        let (before, after) = (self.before.as_ref().map_or_default(&fields), fields(&self.after));
        let (before, after) = (flatten(&before), flatten(&after));
        let find =
            |side: &[(String, &Value)], key: &str| side.iter().find(|it| it.0 == key).map(|it| it.1.clone());
        let removed = before.iter().filter(|(key, _)| find(&after, key).is_none());
        let all = after.iter().chain(removed);
        all.map(|(key, _)| Difference { key: key.clone(), from: find(&before, key), to: find(&after, key) })
            .filter(|it| it.from != it.to)
            .collect()
    }
}

/// Replaces the advice to use `--force`, which this command does not have.
pub(crate) fn explained(error: AdminError) -> Problem {
    match error {
        AdminError::InUse { users, .. } => {
            Problem::refused(format!("in use by {}; stop them first", users.join(", ")))
        }
        AdminError::Misplaced { topic, cluster, lives_on, .. } => Problem::refused(format!(
            "would read {topic} from cluster {cluster}, but the topic is on {lives_on}"
        )),
        error => error.into(),
    }
}
