//! `zmsctl topic migrate`.

use std::collections::BTreeSet;

use clap::Args;
use zms_core::migration::Record;
use zms_sdk::{
    TopicName,
    admin::AdminError,
    migration::{
        MigrationError, MigrationHandle, Migrator, Phase, Preflight, SafetyOverrides,
        failure_topics::Selection,
    },
};

use crate::{
    context::{Context, Output},
    error::CommandError,
    migration::{
        failure_topics::{Runs, announce_staying, inspection},
        monitor::{Expected, monitor_all, not_started, refused},
        options::{MigrationArgs, TimingArgs},
        plan::Plan,
        together::Together,
    },
    output::{print::note, view::View},
    signal::Interrupt,
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  zmsctl topic migrate orders --to b --plan         # the steps and the preflight checks; changes nothing
  zmsctl topic migrate orders --to b                # migrates it and shows the progress
  zmsctl topic migrate orders --to b --copy-history # with its retained records
  zmsctl topic migrate orders --to b --mode strict  # keeps order per key with Java producers
  zmsctl topic migrate orders --to b --mode forced  # the source cluster is down
  zmsctl topic migrate orders payments --to b       # topics that share a group migrate together

The retry and dead-letter topics of the topic's groups migrate with it, starting at its cutover.

After Ctrl-C or a lost connection the migration stays in its phase, and nothing is lost. The same command resumes it, and
`zmsctl migrate status orders` shows its progress.
";

#[derive(Debug, Args)]
pub(crate) struct MigrateArgs {
    /// The topic.
    name: TopicName,
    /// Further topics. Topics that share a group must be named in one command.
    #[arg(value_name = "MORE")]
    more: Vec<TopicName>,
    #[command(flatten)]
    options: MigrationArgs,
    /// Only print the steps and the preflight checks, with their remedies.
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    timing: TimingArgs,
}

impl MigrateArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        if self.plan {
            return self.plan(context).await;
        }
        let mut interrupt = Interrupt::install()?;
        let selected = interrupt.cancellable(self.select(context)).await;
        let (migrator, selection) = selected.unwrap_or_else(|| Err(not_started(&self.name)))?;
        if self.is_together(&selection) {
            let together = Together::new(context, self.names(), selection, &self.options);
            return Box::pin(together.migrate(&migrator, interrupt)).await;
        }
        let run = Box::pin(self.start_or_resume(context, &migrator, selection));
        let monitored = monitor_all(&self.name, run, interrupt, Expected::Migrated, context.output());
        let (report, others) = Box::pin(monitored).await?;
        let report = crate::migration::fence::add_to_report(context, &self.name, report).await;
        Ok(others.add_to_report(context, &self.name, report).await)
    }

    fn names(&self) -> Vec<TopicName> {
        Vec::from_iter(self.more.iter().chain([&self.name]).cloned().collect::<BTreeSet<_>>())
    }

    /// Returns whether the output is that for several topics.
    fn is_together(&self, selection: &Selection) -> bool {
        self.names().len() > 1 || selection.has_members_retry_topic()
    }

    /// Fails unless the target cluster is registered.
    async fn select(&self, context: &Context) -> Result<(Migrator, Selection), CommandError> {
        context.admin().await?.cluster(&self.options.to).await?;
        let migrator = self.timing.migrator(context).await?.copy_rate(self.options.flags.copy_rate);
        let selection = Selection::for_target(&migrator, &self.names(), &self.options.to).await?;
        announce_staying(&selection, context.output());
        Ok((migrator, selection))
    }

    async fn plan(self, context: &Context) -> Result<View, CommandError> {
        let (migrator, selection) = self.select(context).await?;
        if self.is_together(&selection) {
            return Together::new(context, self.names(), selection, &self.options).plan(&migrator).await;
        }
        let mut plan = Plan {
            topic: self.name.clone(),
            from: context.admin().await?.topic(&self.name).await?.cluster,
            to: self.options.to.clone(),
            mode: self.options.mode(),
            resumes: None,
            preflight: Preflight::default(),
        };
        match self.to_resume(context, &selection).await? {
            Some(record) => {
                plan.from = record.from.unwrap_or(plan.from);
                plan.resumes = Some(record.phase);
            }
            None => plan.preflight = migrator.preflight(&self.name, &self.options.to_options()).await?,
        }
        let others = inspection::plans(&selection, &migrator, &self.options).await?;
        if let Some(check) = inspection::obstacle(&selection, &others, &self.options) {
            plan.refuse(check);
        }
        Ok(inspection::add_to_plan(&selection, &others, plan.view()))
    }

    async fn start_or_resume(
        &self,
        context: &Context,
        migrator: &Migrator,
        selection: Selection,
    ) -> Result<(MigrationHandle, Runs), CommandError> {
        let is_table = context.output() == Output::Table;
        let resumed = self.to_resume(context, &selection).await?;
        if inspection::holds_parents(&selection, &self.options) {
            let plans = inspection::plans(&selection, migrator, &self.options).await?;
            if let Some(check) = inspection::obstacle(&selection, &plans, &self.options) {
                let blocked = plans.iter().filter(|plan| !plan.can_begin());
                let reasons = blocked.map(|plan| {
                    refused(&plan.topic, MigrationError::Refused(plan.preflight.survey.refusals.clone()))
                        .to_string()
                });
                let reasons: Vec<_> = reasons.collect();
                return Err(CommandError::Refused(format!(
                    "{}: {}\n  {}",
                    self.name,
                    check.detail,
                    reasons.join("\n  ")
                )));
            }
        }
        let others = Runs::begin(context, migrator, selection, |it| Some(self.options.action(it))).await?;
        let Some(record) = resumed else {
            return Ok((migrator.start(&self.name, self.options.to_options()), others));
        };
        if is_table && record.is_running() {
            note(&format!(
                "resuming the migration in phase {}, with its original --fence, --hold-limit and --legacy",
                record.phase
            ));
        }
        Ok((migrator.resume(&self.name, SafetyOverrides::default()), others))
    }

    /// Returns the topic's migration if it is unfinished, or if it has ended before those of the `selection`.
    async fn to_resume(
        &self,
        context: &Context,
        selection: &Selection,
    ) -> Result<Option<Record>, CommandError> {
        if selection.are_parents_on_target() && selection.unfinished().next().is_some() {
            return Ok(Some(selection.record.clone()));
        }
        self.unfinished(context).await
    }

    /// Returns the topic's unfinished migration if it has the requested target and mode.
    async fn unfinished(&self, context: &Context) -> Result<Option<Record>, CommandError> {
        let record = match context.admin().await?.migration(&self.name).await {
            // The coordinator refuses these, with advice.
            Err(AdminError::Missing { .. } | AdminError::Unreadable(_)) => None,
            record => record?,
        };
        let record = record.filter(|record| {
            let is_aborted = record.phase == Phase::Closing && record.tail == record.to;
            let is_requested =
                record.to.as_ref() == Some(&self.options.to) && record.mode == self.options.mode();
            record.is_running() && !matches!(record.phase, Phase::Unknown(_)) && is_requested && !is_aborted
        });
        if record
            .as_ref()
            .is_some_and(|record| record.history_copy().is_some() != self.options.flags.copy_history)
        {
            let (topic, started) =
                (&self.name, if self.options.flags.copy_history { "without" } else { "with" });
            return Err(CommandError::Refused(format!(
                "{topic}: the migration in progress was started {started} --copy-history; do: zmsctl migrate resume {topic}, \
                 or before the cutover zmsctl migrate abort {topic}"
            )));
        }
        Ok(record)
    }
}
