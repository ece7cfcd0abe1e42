//! `zmsctl migrate resume`, `finish`, `skip-group` and `abort`.

use std::{collections::BTreeSet, num::NonZeroU64};

use clap::Args;
use serde_json::json;
use zms_core::metadata::name::shell_quoted;
use zms_sdk::{
    GroupName, TopicName,
    migration::{Migrator, Mode, Phase, SafetyOverrides},
};

use crate::{
    context::{Context, Output},
    error::CommandError,
    migration::{
        failure_topics::Runs,
        fence,
        monitor::{Expected, monitor_all},
        options::{self, TimingArgs},
        report,
    },
    ops::migration::failure_topics::{Action, Covered, Selection, Stage, has_same_route, recorded_options},
    output::{print::note, view::View},
    signal::Interrupt,
    text::sanitize,
};

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// The topic.
    topic: TopicName,
    /// Replace the rate limit of a history copy, in bytes per second, such as 20MiB.
    #[arg(long, value_parser = options::copy_rate, value_name = "BYTES")]
    copy_rate: Option<NonZeroU64>,
    #[command(flatten)]
    timing: TimingArgs,
}

#[derive(Debug, Default, Args)]
pub(crate) struct OverrideArgs {
    /// Abandon the old cluster: groups switch immediately, and order is not kept. Its backlog is consumed
    /// when it is back.
    #[arg(long)]
    source_is_dead: bool,
    /// Do not wait for this group's backlog, like `migrate skip-group`. Repeatable.
    #[arg(long, value_name = "GROUP")]
    skip_group: Vec<GroupName>,
    /// Switch this group without committing its start offsets, if the new cluster rejects them. Its consumers
    /// may repeat or miss messages there. Repeatable.
    #[arg(long, value_name = "GROUP")]
    without_offsets: Vec<GroupName>,
}

impl OverrideArgs {
    pub(crate) fn skipping(groups: Vec<GroupName>) -> Self {
        Self { skip_group: groups, ..Self::default() }
    }
}

impl RunArgs {
    pub(crate) async fn resume(
        &self,
        context: &Context,
        overrides: OverrideArgs,
        accept_stragglers: bool,
    ) -> Result<View, CommandError> {
        let OverrideArgs { source_is_dead, skip_group: skip, without_offsets } = overrides;
        let overrides = SafetyOverrides { source_is_dead, accept_stragglers, skip };
        let run = async {
            let migrator = self.migrator(context).await?;
            let selection = Selection::of_last_migration(context, &migrator, &self.topic).await?;
            let named = [&overrides.skip[..], &without_offsets].concat();
            let own = self.check_groups(context, &migrator, &selection, &named).await?;
            selection.announce_staying(context.output());
            self.announce_retries(&selection, &overrides.skip, context.output());
            // A group of the topic itself keeps its backlog in any other topic that it reads.
            let of_others = |groups: &[GroupName]| {
                groups.iter().filter(|it| !own.contains(it)).cloned().collect::<Vec<_>>()
            };
            let for_others = SafetyOverrides { skip: of_others(&overrides.skip), ..overrides.clone() };
            let record = selection.record.clone();
            let action = |covered: &Covered| match &covered.stage {
                Stage::NotStarted => {
                    let copies_history = record.history_copy().is_some() && !source_is_dead;
                    let options = covered.topic.options(recorded_options(&record)?, copies_history);
                    let options = if source_is_dead { options.mode(Mode::Forced) } else { options };
                    Some(Action::Start(record.to.clone()?, Box::new(options.permits(for_others.clone()))))
                }
                // The operator's statements about the source do not apply to another cluster.
                Stage::Running(other) if other.from != record.from => {
                    let overrides =
                        SafetyOverrides { skip: for_others.skip.clone(), ..SafetyOverrides::default() };
                    Some(Action::Resume(overrides, of_others(&without_offsets)))
                }
                _ => Some(Action::Resume(for_others.clone(), of_others(&without_offsets))),
            };
            let others = Runs::begin(context, &migrator, selection, action).await?;
            Ok((migrator.resume_without_offsets(&self.topic, overrides, without_offsets), others))
        };
        let monitored =
            monitor_all(&self.topic, run, Interrupt::install()?, Expected::Migrated, context.output());
        let (mut view, others) = Box::pin(monitored).await?;
        if accept_stragglers {
            report::mark_unchecked(&mut view);
        }
        let view = fence::add_to_report(context, &self.topic, view).await;
        Ok(others.add_to_report(context, &self.topic, view).await)
    }

    pub(crate) async fn abort(&self, context: &Context) -> Result<View, CommandError> {
        let topic = &self.topic;
        let run = async {
            let migrator = self.migrator(context).await?;
            let selection = Selection::of_last_migration(context, &migrator, topic).await?;
            let record = selection.record.clone();
            let follows = |covered: &&Covered| match &covered.stage {
                Stage::Running(other) => has_same_route(other, &record),
                stage => matches!(stage, Stage::NotStarted),
            };
            if let Some(covered) =
                selection.unfinished().find(follows).filter(|_| selection.are_parents_on_target())
            {
                return Err(CommandError::Refused(format!(
                    "{topic} has already migrated, but {}; do: zmsctl migrate resume {topic}",
                    covered.describe()
                )));
            }
            // After the cutover the coordinator refuses, and the other migrations must continue too.
            let is_too_late = matches!(record.phase, Phase::Settle | Phase::Drain)
                || (record.phase == Phase::Closing && record.tail != record.to);
            let is_ahead =
                |it: &&Covered| matches!(it.stage, Stage::OnTarget) && !is_too_late && record.is_running();
            for covered in
                selection.covered.iter().filter(is_ahead).filter(|_| context.output() == Output::Table)
            {
                note(&format!("{}, and stays there", covered.describe()));
            }
            let action = |covered: &Covered| {
                let may_run = matches!(covered.stage, Stage::Running(_) | Stage::Unreadable(_));
                (may_run && !is_too_late).then_some(Action::Abort)
            };
            let others = Runs::begin(context, &migrator, selection, action).await?;
            Ok((migrator.abort(topic), others))
        };
        let monitored = monitor_all(topic, run, Interrupt::install()?, Expected::Aborted, context.output());
        let (view, others) = Box::pin(monitored).await?;
        Ok(others.add_to_report(context, topic, view).await)
    }

    /// Fails unless the topic is registered or has a migration record. A misspelled topic would otherwise
    /// succeed with nothing to do.
    async fn migrator(&self, context: &Context) -> Result<Migrator, CommandError> {
        let migrator = self.timing.migrator(context).await?.copy_rate(self.copy_rate);
        let entry = context.admin().await?.topic(&self.topic).await;
        match entry {
            Err(missing) if migrator.status(&self.topic).await?.is_none() => Err(missing.into()),
            _ => Ok(migrator),
        }
    }

    /// Fails unless all `groups` belong to one of the migrations. A misspelled name would otherwise have no
    /// effect. Returns those of the topic itself.
    async fn check_groups(
        &self,
        context: &Context,
        migrator: &Migrator,
        selection: &Selection,
        groups: &[GroupName],
    ) -> Result<Vec<GroupName>, CommandError> {
        if groups.is_empty() {
            return Ok(Vec::new());
        }
        let own = migrator.status(&self.topic).await?.map(|progress| progress.groups);
        let own: Vec<_> = own.unwrap_or_default().into_iter().map(|group| group.name).collect();
        let mut known: BTreeSet<_> = own.iter().map(ToString::to_string).collect();
        for covered in &selection.covered {
            if groups.iter().any(|group| !known.contains(group.as_str())) {
                known.extend(context.groups_of(&covered.topic.name).await?);
            }
        }
        match groups.iter().find(|group| !known.contains(group.as_str())) {
            None => Ok(own),
            Some(group) => Err(CommandError::Missing(format!(
                "group {group} does not consume {}; its groups are: {}",
                self.topic,
                Vec::from_iter(known).join(", ")
            ))),
        }
    }

    /// Says that skipping a group does not give up its waiting retries.
    fn announce_retries(&self, selection: &Selection, skipped: &[GroupName], output: Output) {
        for Covered { topic, .. } in selection.unfinished() {
            let is_reader_skipped = skipped.iter().any(|group| group.as_str() == topic.name.as_str());
            if !topic.is_retries || !skipped.contains(&topic.group) || is_reader_skipped {
                continue;
            }
            let warning = sanitize(&format!(
                "the waiting retries of {} are not skipped, and the migration waits for any; to leave them unread \
                 too: zmsctl migrate skip-group {} {} {}",
                topic.group,
                self.topic,
                shell_quoted(&topic.group),
                topic.name
            ));
            note(&match output {
                Output::Table => warning,
                Output::Json => json!({ "topic": topic.name.as_str(), "warning": warning }).to_string(),
            });
        }
    }
}
