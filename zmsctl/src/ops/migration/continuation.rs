//! Decides what `migrate resume` and `migrate abort` do with a topic and its failure topics.

use std::collections::BTreeSet;

use zms_core::{migration::Record, zmsctl};
use zms_sdk_client::{GroupName, TopicName};
use zms_sdk_operator::migration::{
    Migrator, Phase, SafetyOverrides,
    failure_topics::{Action, Covered, Selection, Stage, has_same_route},
};

use crate::{context::Context, error::CommandError};

/// The operator's statements about a migration that is resumed.
pub(crate) struct Resumption {
    record: Record,
    overrides: SafetyOverrides,
    without_offsets: Vec<GroupName>,
}

/// The abort of a topic's migration.
pub(crate) struct Abort {
    /// After the cutover the coordinator refuses, and the other migrations must continue too.
    is_too_late: bool,
}

/// Fails unless the topic is registered or has a migration record. A misspelled topic would otherwise succeed
/// with nothing to do.
pub(crate) async fn check_topic(
    context: &Context,
    migrator: &Migrator,
    topic: &TopicName,
) -> Result<(), CommandError> {
    match context.admin().await?.topic(topic).await {
        Err(missing) if migrator.status(topic).await?.is_none() => Err(missing.into()),
        _ => Ok(()),
    }
}

impl Resumption {
    /// Fails if the operator has named a group that belongs to none of the migrations.
    pub(crate) async fn plan(
        context: &Context,
        migrator: &Migrator,
        topic: &TopicName,
        selection: &Selection,
        overrides: &SafetyOverrides,
        without_offsets: &[GroupName],
    ) -> Result<Self, CommandError> {
        let named = [&overrides.skip[..], without_offsets].concat();
        check_groups(context, migrator, topic, selection, &named).await?;
        Ok(Self {
            record: selection.record.clone(),
            overrides: overrides.clone(),
            without_offsets: without_offsets.to_vec(),
        })
    }

    pub(crate) fn action(&self, covered: &Covered) -> Option<Action> {
        covered.resuming(&self.record, &self.overrides, &self.without_offsets)
    }
}

impl Abort {
    /// Fails if only the failure topics have yet to follow `topic`.
    pub(crate) fn plan(topic: &TopicName, selection: &Selection) -> Result<Self, CommandError> {
        let record = &selection.record;
        let follows = |covered: &&Covered| match &covered.stage {
            Stage::Running(other) => has_same_route(other, record),
            stage => matches!(stage, Stage::NotStarted),
        };
        if let Some(covered) =
            selection.unfinished().find(follows).filter(|_| selection.are_parents_on_target())
        {
            return Err(CommandError::Refused(format!(
                "{topic} has already migrated, but {}; do: {}",
                covered.describe(),
                zmsctl!("migrate resume {}", topic)
            )));
        }
        let is_too_late = matches!(record.phase, Phase::Settle | Phase::Drain)
            || (record.phase == Phase::Closing && record.tail != record.to);
        Ok(Self { is_too_late })
    }

    /// Returns the failure topics that the abort leaves on the target.
    pub(crate) fn ahead<'a>(&self, selection: &'a Selection) -> impl Iterator<Item = &'a Covered> {
        let is_aborted = !self.is_too_late && selection.record.is_running();
        selection.covered.iter().filter(move |it| is_aborted && matches!(it.stage, Stage::OnTarget))
    }

    pub(crate) fn action(&self, covered: &Covered) -> Option<Action> {
        let may_run = matches!(covered.stage, Stage::Running(_) | Stage::Unreadable(_));
        (may_run && !self.is_too_late).then_some(Action::Abort)
    }
}

/// Fails unless all `groups` belong to one of the migrations. A misspelled name would otherwise have no
/// effect.
async fn check_groups(
    context: &Context,
    migrator: &Migrator,
    topic: &TopicName,
    selection: &Selection,
    groups: &[GroupName],
) -> Result<(), CommandError> {
    if groups.is_empty() {
        return Ok(());
    }
    let own = migrator.status(topic).await?.map(|progress| progress.groups);
    let mut known: BTreeSet<_> = own.iter().flatten().map(|group| group.name.to_string()).collect();
    for covered in &selection.covered {
        if groups.iter().any(|group| !known.contains(group.as_str())) {
            known.extend(context.groups_of(&covered.topic.name).await?);
        }
    }
    match groups.iter().find(|group| !known.contains(group.as_str())) {
        None => Ok(()),
        Some(group) => Err(CommandError::Missing(format!(
            "group {group} does not consume {topic}; its groups are: {}",
            Vec::from_iter(known).join(", ")
        ))),
    }
}
