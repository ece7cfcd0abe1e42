//! `zmsctl topic migrate`.

use std::collections::BTreeSet;

use clap::Args;
use zms_sdk_client::TopicName;
use zms_sdk_operator::migration::{
    MigrationError, MigrationHandle, Migrator, Preflight,
    failure_topics::{Action, Selection},
};

use crate::{
    context::{Context, Output},
    error::CommandError,
    foreground::{
        failure_topics::{Runs, announce_staying, inspection},
        monitor::{Expected, monitor_all, not_started, refused},
        next_command,
        options::{MigrationArgs, TimingArgs},
        plan::Plan,
        together::Together,
    },
    ops::migration::coordinators::Coordinators,
    output::{print::note, view::View},
    signal::Interrupt,
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  zmsctl topic migrate orders --to b --plan         # the groups and the preflight checks; changes nothing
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
    /// Only print whether the migration can start, its effect on each group, and the checks that need attention.
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    timing: TimingArgs,
}

impl MigrateArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        self.options.flags.validate()?;
        if self.plan {
            return self.plan(context).await;
        }
        let mut interrupt = Interrupt::install()?;
        let selected = interrupt.cancellable(self.select(context)).await;
        let (migrator, selection) = selected.unwrap_or_else(|| Err(not_started(&self.name)))?;
        if self.names().len() > 1 {
            let together = Together::new(context, self.names(), selection, self.options.to_request());
            return Box::pin(together.migrate(&migrator, interrupt)).await;
        }
        let run = Box::pin(self.start_or_resume(context, &migrator, selection));
        let monitored = monitor_all(&self.name, run, interrupt, Expected::Migrated, context.output());
        let (report, others) = match Box::pin(monitored).await {
            Err(CommandError::Refused(reason)) => return Err(self.refusal(context, reason).await),
            result => result?,
        };
        let report = crate::foreground::fence::add_to_report(context, &self.name, false, report).await;
        Ok(others.add_to_report(context, &self.name, report).await)
    }

    /// Names the colleague whose migration is in the way.
    async fn refusal(&self, context: &Context, reason: String) -> CommandError {
        let others = async { Coordinators::read(&context.registry().await.ok()?, &self.name).await.ok() };
        let mut others = others.await.unwrap_or_default();
        others.0.retain(|process| !process.is_this_process());
        if others.is_empty() {
            return CommandError::Refused(reason);
        }
        CommandError::Refused(format!("{reason}\n  ask first, because it is {}", others.describe()))
    }

    fn names(&self) -> Vec<TopicName> {
        Vec::from_iter(self.more.iter().chain([&self.name]).cloned().collect::<BTreeSet<_>>())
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
        if self.names().len() > 1 {
            return Together::new(context, self.names(), selection, self.options.to_request())
                .plan(&migrator)
                .await;
        }
        let mut plan = Plan {
            topic: self.name.clone(),
            from: context.admin().await?.topic(&self.name).await?.cluster,
            to: self.options.to.clone(),
            mode: self.options.mode(),
            resumes: None,
            preflight: Preflight::default(),
        };
        let request = self.options.to_request();
        match request.migration_to_resume(&context.admin().await?, &self.name, &selection).await? {
            Some(record) => {
                plan.from = record.from.unwrap_or(plan.from);
                plan.resumes = Some(record.phase);
            }
            None => plan.preflight = migrator.preflight_alone(&self.name, &request.options).await?,
        }
        let others =
            selection.preflight(&migrator, &request.options).await?.into_iter().zip(selection.unfinished());
        let others: Vec<_> =
            others.map(|(plan, covered)| Plan::of(plan, &covered.cluster, &request)).collect();
        if let Some(check) = selection.obstacle(&request.options, Plan::blocked(&others)) {
            plan.refuse(check);
        }
        Ok(next_command::add(
            inspection::add_to_plan(&selection, &others, plan.view()),
            others.iter().chain([&plan]),
        ))
    }

    async fn start_or_resume(
        &self,
        context: &Context,
        migrator: &Migrator,
        selection: Selection,
    ) -> Result<(MigrationHandle, Runs), CommandError> {
        let request = self.options.to_request();
        let resumed = request.migration_to_resume(&context.admin().await?, &self.name, &selection).await?;
        if let Some((check, blocked)) = selection.refusal(migrator, &request.options).await? {
            let reasons = blocked
                .into_iter()
                .map(|plan| refused(&plan.topic, MigrationError::Refused(plan.survey.refusals)).to_string());
            let reasons = reasons.collect::<Vec<_>>().join("\n  ");
            return Err(CommandError::Refused(format!("{}: {}\n  {reasons}", self.name, check.detail)));
        }
        if let Some(record) =
            resumed.as_ref().filter(|it| it.is_running() && context.output() == Output::Table)
        {
            note(&format!(
                "resuming the migration in phase {}, with its original --fence, --hold-limit and --legacy",
                record.phase
            ));
        }
        let action = if resumed.is_some() {
            migrator.update_wait(&self.name, &request.options).await?;
            Action::resume()
        } else {
            Action::Start(Box::new(request.options.clone()))
        };
        Ok(Runs::begin(context.output(), migrator, (&self.name, action), selection, |it| {
            Some(it.following(&request.options))
        }))
    }
}
