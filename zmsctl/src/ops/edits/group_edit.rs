//! Checks and performs the changes of a group's entry.

use std::collections::BTreeSet;

use zms_core::zmsctl;
use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::admin::{Admin, Format, GroupMeta, Safety};

use crate::{
    context::Context,
    error::CommandError,
    ops::{
        backlog::failures,
        failure_topics::links::{
            Role,
            loss::{Losses, amount},
            setup::{GroupChange, registered},
        },
        registry::dry_run::DryRun,
    },
};

/// A group's entry before and after an edit.
pub(crate) struct GroupEdit {
    /// `None` if the entry could not be read.
    pub(crate) before: Option<GroupMeta>,
    pub(crate) after: GroupMeta,
}

/// The entry that the registration of a group results in.
pub(crate) struct Addition {
    pub(crate) entry: GroupMeta,
    /// An earlier run has written this entry, and may have been interrupted afterwards.
    pub(crate) exists: bool,
}

impl GroupEdit {
    /// Writes the edit.
    pub(crate) async fn perform(
        admin: &Admin,
        name: &GroupName,
        safety: Safety,
        edit: impl Fn(&mut GroupMeta),
    ) -> Result<Self, CommandError> {
        let mut before = None;
        let change = |group: &mut GroupMeta| {
            before = Some(group.clone());
            edit(group);
        };
        let after = admin.set_group(name, safety, change).await?;
        Ok(Self { before, after })
    }

    /// Validates the edit, and writes nothing.
    pub(crate) async fn preview(
        admin: &Admin,
        name: &GroupName,
        safety: Safety,
        edit: impl Fn(&mut GroupMeta),
    ) -> Result<Self, CommandError> {
        Self::perform(&dry_run(admin), name, safety, edit).await
    }

    pub(crate) fn as_change<'a>(&'a self, name: &'a GroupName) -> GroupChange<'a> {
        GroupChange { name, before: self.before.as_ref(), after: &self.after }
    }

    /// Returns whether the edit changes several topics, which running consumers do not follow.
    pub(crate) fn needs_restart(&self) -> bool {
        let topics = |group: &GroupMeta| BTreeSet::from_iter(group.topic_names());
        self.before.as_ref().is_some_and(|before| {
            (before.has_several_topics() || self.after.has_several_topics())
                && topics(before) != topics(&self.after)
        })
    }

    pub(crate) fn changes_gray_release(&self) -> bool {
        self.before.as_ref().is_some_and(|before| before.gate != self.after.gate)
    }

    pub(crate) fn changes_route(&self) -> bool {
        self.changes_gray_release() || self.before.as_ref().is_some_and(|it| it.cluster != self.after.cluster)
    }
}

impl Addition {
    /// Validates the new entry, and writes nothing.
    pub(crate) async fn preview(
        admin: &Admin,
        name: &GroupName,
        format: Format,
        topic: &TopicName,
        fill: impl Fn(&mut GroupMeta),
    ) -> Result<Self, CommandError> {
        if let Some(entry) = registered(admin.group(name).await)? {
            let mut wanted = entry.clone();
            fill(&mut wanted);
            if wanted == entry && entry.format() == format {
                return Ok(Self { entry, exists: true });
            }
        }
        Ok(Self { entry: dry_run(admin).add_group(name, format, topic, fill).await?, exists: false })
    }

    pub(crate) fn as_change<'a>(&'a self, name: &'a GroupName) -> GroupChange<'a> {
        GroupChange { name, before: self.exists.then_some(&self.entry), after: &self.entry }
    }
}

/// Returns the failed messages that `edit` would leave unattended. Fails if the edit makes a broadcast group
/// keep a retry topic, unless it `adds_retries`: the registry refuses that with its own reason.
pub(crate) async fn losses(
    context: &Context,
    name: &GroupName,
    adds_retries: bool,
    edit: impl Fn(&mut GroupMeta),
) -> Result<Losses, CommandError> {
    // The edit itself reports or repairs an entry that cannot be read.
    let Ok(before) = &context.admin().await?.group(name).await else { return Ok(Losses(Vec::new())) };
    let mut after = before.clone();
    edit(&mut after);
    if after.broadcast && !before.broadcast && after.retry_topic.is_some() && !adds_retries {
        let waiting = Box::pin(failures::of_group(context, name, before)).await?.retries.waiting;
        return Err(CommandError::Refused(format!(
            "a broadcast group cannot have a retry topic, and group {name} has one, with {}; add --retries false",
            amount(Role::Retries, &waiting)
        )));
    }
    Box::pin(Losses::of_group_change(context, name, before, Some(&after))).await
}

/// Returns a handle that validates an edit and writes nothing, so that no topic is created for a refused one.
fn dry_run(admin: &Admin) -> Admin {
    Admin::new(DryRun::over(admin.registry().clone()))
}

/// Returns the cluster that all of `topics` are on. There is at least one topic.
pub(crate) async fn common_cluster(admin: &Admin, topics: &[TopicName]) -> Result<ClusterName, CommandError> {
    let first = &topics[0];
    let cluster = admin.topic(first).await?.cluster;
    for topic in &topics[1..] {
        let other = admin.topic(topic).await?.cluster;
        if other != cluster {
            return Err(CommandError::Refused(format!(
                "the topics of a group must be on one cluster, but {first} is on {cluster} and {topic} is on \
                 {other}; migrate one first, for example: {}",
                zmsctl!("topic migrate {} --to {}", topic, cluster)
            )));
        }
    }
    Ok(cluster)
}
