//! `zmsctl migrate resume`, `finish`, `skip-group` and `abort`.

use std::num::NonZeroU64;

use clap::Args;
use serde_json::json;
use zms_core::zmsctl;
use zms_sdk_client::{GroupName, TopicName};
use zms_sdk_operator::migration::{
    Migrator, SafetyOverrides,
    failure_topics::{Action, Covered, Selection},
};

use crate::{
    context::{Context, Output},
    error::CommandError,
    foreground::{
        failure_topics::{Runs, announce_staying},
        fence,
        monitor::{Expected, monitor_all},
        options::{self, TimingArgs},
    },
    ops::migration::continuation::{self, Abort, Resumption},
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
            let selection = Selection::of_last_migration(&migrator, &self.topic).await?;
            let resumption =
                Resumption::plan(context, &migrator, &self.topic, &selection, &overrides, &without_offsets)
                    .await?;
            announce_staying(&selection, context.output());
            self.announce_retries(&selection, &overrides.skip, context.output());
            let own = (&self.topic, Action::Resume(overrides, without_offsets));
            Ok(Runs::begin(context.output(), &migrator, own, selection, |it| resumption.action(it)))
        };
        let monitored =
            monitor_all(&self.topic, run, Interrupt::install()?, Expected::Migrated, context.output());
        let (view, others) = Box::pin(monitored).await?;
        let view = fence::add_to_report(context, &self.topic, accept_stragglers, view).await;
        Ok(others.add_to_report(context, &self.topic, view).await)
    }

    pub(crate) async fn abort(&self, context: &Context) -> Result<View, CommandError> {
        let topic = &self.topic;
        let run = async {
            let migrator = self.migrator(context).await?;
            let selection = Selection::of_last_migration(&migrator, topic).await?;
            let abort = Abort::plan(topic, &selection)?;
            for covered in abort.ahead(&selection).filter(|_| context.output() == Output::Table) {
                note(&format!("{}, and stays there", covered.describe()));
            }
            Ok(Runs::begin(context.output(), &migrator, (topic, Action::Abort), selection, |it| {
                abort.action(it)
            }))
        };
        let monitored = monitor_all(topic, run, Interrupt::install()?, Expected::Aborted, context.output());
        let (view, others) = Box::pin(monitored).await?;
        Ok(others.add_to_report(context, topic, view).await)
    }

    async fn migrator(&self, context: &Context) -> Result<Migrator, CommandError> {
        let migrator = self.timing.migrator(context).await?.copy_rate(self.copy_rate);
        continuation::check_topic(context, &migrator, &self.topic).await?;
        Ok(migrator)
    }

    /// Says that skipping a group does not give up its waiting retries.
    fn announce_retries(&self, selection: &Selection, skipped: &[GroupName], output: Output) {
        for Covered { topic, .. } in selection.unfinished() {
            let is_reader_skipped = skipped.iter().any(|group| group.as_str() == topic.name.as_str());
            if !topic.is_retries || !skipped.contains(&topic.group) || is_reader_skipped {
                continue;
            }
            let warning = sanitize(&format!(
                "the waiting retries of {} are not skipped, and the migration waits for any; to leave them \
                 unread too: {}",
                topic.group,
                zmsctl!("migrate skip-group {} {} {}", self.topic, topic.group, topic.name)
            ));
            note(&match output {
                Output::Table => warning,
                Output::Json => json!({ "topic": topic.name.as_str(), "warning": warning }).to_string(),
            });
        }
    }
}
