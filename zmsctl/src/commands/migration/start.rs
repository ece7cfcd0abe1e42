//! `zmsctl topic migrate`.

use std::collections::BTreeSet;

use clap::Args;
use zms_core::migration::Record;
use zms_sdk::{
    TopicName,
    admin::AdminError,
    migration::{MigrationHandle, Migrator, Phase, Preflight, SafetyOverrides},
};

use super::{
    monitor::{Expected, monitor, not_started},
    options::{MigrationArgs, TimingArgs},
    plan::Plan,
    together::Together,
};
use crate::{
    context::Context,
    error::CommandError,
    output::{
        print::note,
        view::{Output, View},
    },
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

The retry topics of the topic's running groups migrate with it, as if they were named too.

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
        let together = interrupt.cancellable(self.together(context)).await;
        if let Some((together, migrator)) = together.unwrap_or_else(|| Err(not_started(&self.name)))? {
            return together.migrate(&migrator, interrupt).await;
        }
        let run = self.start_or_resume(context);
        let report = monitor(&self.name, run, interrupt, Expected::Migrated, context.output()).await?;
        Ok(super::fence::add_to_report(context, &self.name, report).await)
    }

    /// Returns `None` if only one topic migrates.
    async fn together<'a>(
        &'a self,
        context: &'a Context,
    ) -> Result<Option<(Together<'a>, Migrator)>, CommandError> {
        let names = Vec::from_iter(self.with_retry_topics(context).await?);
        if names.len() == 1 {
            return Ok(None);
        }
        let migrator = self.migrator(context).await?;
        Ok(Some((Together::new(context, &names, &self.options).await?, migrator)))
    }

    async fn plan(self, context: &Context) -> Result<View, CommandError> {
        if let Some((together, migrator)) = self.together(context).await? {
            return together.plan(&migrator).await;
        }
        let migrator = self.migrator(context).await?;
        let current = context.admin().await?.topic(&self.name).await?.cluster;
        let (from, resumes, preflight) = match self.unfinished(context).await? {
            Some(record) => (record.from.unwrap_or(current), Some(record.phase), Preflight::default()),
            None => (current, None, migrator.preflight(&self.name, &self.options.to_options()).await?),
        };
        let (to, mode) = (self.options.to.clone(), self.options.mode());
        Ok(Plan { topic: self.name, from, to, mode, resumes, preflight }.view())
    }

    /// Returns the named topics, and their groups' retry topics unless those are on an unrelated cluster.
    async fn with_retry_topics(&self, context: &Context) -> Result<BTreeSet<TopicName>, CommandError> {
        let admin = context.admin().await?;
        let migrator = context.migrator().await?;
        let mut names = BTreeSet::new();
        let mut unconfirmed = BTreeSet::new();
        for topic in self.more.iter().chain([&self.name]) {
            names.insert(topic.clone());
            let found = migrator.failure_topics(topic).await?;
            unconfirmed.extend(found.unconfirmed_retries);
            for retries in found.retries {
                // The topic may have reached the target in an earlier run of this command.
                let source = admin.migration(topic).await?.and_then(|record| record.from);
                let related =
                    [Some(admin.topic(topic).await?.cluster), source, Some(self.options.to.clone())];
                if related.contains(&Some(admin.topic(&retries).await?.cluster)) {
                    names.insert(retries);
                }
            }
        }
        for retries in unconfirmed.difference(&names) {
            let cluster = admin.topic(retries).await?.cluster;
            let to = &self.options.to;
            if cluster != *to && context.output() == Output::Table {
                note(&format!(
                    "{retries} stays on {cluster}, because no running member names it as its retry topic. It \
                     works from there; `zmsctl topic migrate {retries} --to {to}` moves it too"
                ));
            }
        }
        Ok(names)
    }

    async fn start_or_resume(&self, context: &Context) -> Result<MigrationHandle, CommandError> {
        let migrator = self.migrator(context).await?;
        let Some(record) = self.unfinished(context).await? else {
            return Ok(migrator.start(&self.name, self.options.to_options()));
        };
        if context.output() == Output::Table {
            note(&format!(
                "resuming the migration in phase {}, with its original --fence, --hold-limit and --legacy",
                record.phase
            ));
        }
        Ok(migrator.resume(&self.name, SafetyOverrides::default()))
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

    /// Fails unless the target cluster is registered.
    async fn migrator(&self, context: &Context) -> Result<Migrator, CommandError> {
        context.admin().await?.cluster(&self.options.to).await?;
        Ok(self.timing.migrator(context).await?.copy_rate(self.options.flags.copy_rate))
    }
}
