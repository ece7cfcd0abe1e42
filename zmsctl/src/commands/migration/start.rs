//! `zmsctl topic migrate`.

use clap::Args;
use zms_core::migration::Record;
use zms_sdk::{
    TopicName,
    admin::AdminError,
    migration::{MigrationHandle, Migrator, Phase, Preflight, SafetyOverrides},
};

use super::{
    monitor::{Wish, follow},
    options::{MoveArgs, PatienceArgs},
    plan::Plan,
};
use crate::{
    context::Context,
    error::CommandError,
    output::{
        print::note,
        view::{Output, View},
    },
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  zmsctl topic migrate orders --to b --plan         # the steps and the preflight checks; changes nothing
  zmsctl topic migrate orders --to b                # moves it, and shows how far it is
  zmsctl topic migrate orders --to b --copy-history # with its retained records
  zmsctl topic migrate orders --to b --mode strict  # order by key although Java services send, too
  zmsctl topic migrate orders --to b --mode forced  # cluster a is dead

After Ctrl-C or a lost connection the migration stays in its phase, and nothing is lost. The same command resumes it, and
`zmsctl migrate status orders` shows its progress.
";

#[derive(Debug, Args)]
pub(crate) struct MigrateArgs {
    /// The topic.
    name: TopicName,
    #[command(flatten)]
    how: MoveArgs,
    /// Only prints the steps and the preflight checks, with their remedies.
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    patience: PatienceArgs,
}

impl MigrateArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        if !self.plan {
            let report =
                follow(&self.name, self.start_or_resume(context), Wish::Moves, context.output()).await?;
            return Ok(super::fence::add_to_report(context, &self.name, report).await);
        }
        let moves = self.moves(context).await?;
        let current = context.admin().await?.topic(&self.name).await?.cluster;
        let (from, resumes, preflight) = match self.unfinished(context).await? {
            Some(record) => (record.from.unwrap_or(current), Some(record.phase), Preflight::default()),
            None => (current, None, moves.preflight(&self.name, &self.how.options()).await?),
        };
        let (to, mode) = (self.how.to.clone(), self.how.mode());
        Ok(Plan { topic: self.name, from, to, mode, resumes, preflight }.view())
    }

    async fn start_or_resume(&self, context: &Context) -> Result<MigrationHandle, CommandError> {
        let moves = self.moves(context).await?;
        let Some(record) = self.unfinished(context).await? else {
            return Ok(moves.start(&self.name, self.how.options()));
        };
        if context.output() == Output::Table {
            note(&format!(
                "resuming the migration in phase {}, with its original --fence, --hold-limit and --legacy",
                record.phase
            ));
        }
        Ok(moves.resume(&self.name, SafetyOverrides::default()))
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
            let is_requested = record.to.as_ref() == Some(&self.how.to) && record.mode == self.how.mode();
            record.is_running() && !matches!(record.phase, Phase::Unknown(_)) && is_requested && !is_aborted
        });
        if record.as_ref().is_some_and(|record| record.history_copy().is_some() != self.how.copy_history) {
            let (topic, started) = (&self.name, if self.how.copy_history { "without" } else { "with" });
            return Err(CommandError::Refused(format!(
                "{topic}: the migration in progress was started {started} --copy-history; do: zmsctl migrate resume {topic}, \
                 or before the cutover zmsctl migrate abort {topic}"
            )));
        }
        Ok(record)
    }

    /// For a target that the registry knows.
    async fn moves(&self, context: &Context) -> Result<Migrator, CommandError> {
        context.admin().await?.cluster(&self.how.to).await?;
        Ok(self.patience.moves(context).await?.copy_rate(self.how.copy_rate))
    }
}
