//! The migration commands: `topic migrate`, `topic grow`, `cluster drain` and `migrate`.
//!
//! The protocol and its coordinator are in [`zms_sdk::migration`]. This module parses the [`options`], runs the
//! coordinator under a [`mod@monitor`] that shows its [`progress`] on a [`display`], and prints the final [`report`].

mod display;
pub(crate) mod drain;
mod drain_display;
mod drain_to_pool;
mod fence;
pub(crate) mod grow;
pub(crate) mod messages;
mod monitor;
pub(crate) mod options;
mod plan;
pub(crate) mod preflight;
pub(crate) mod progress;
mod report;
pub(crate) mod start;
mod status;
#[cfg(test)]
mod tests;
mod together;
mod verify;

use clap::{Args, Subcommand};
use zms_sdk::{
    GroupName, TopicName,
    migration::{Migrator, SafetyOverrides},
};

use self::{
    monitor::{Expected, monitor},
    options::{TimingArgs, VerifyArgs},
};
use crate::{context::Context, error::CommandError, output::view::View, signal::Interrupt};

const STATUS_EXAMPLES: &str = "\
Examples:
  zmsctl migrate status                  # all running migrations
  zmsctl migrate status orders           # each group and client, the blockers and their remedies
  zmsctl migrate status orders -o json
";
const RESUME_EXAMPLES: &str = "\
Examples:
  zmsctl migrate resume orders                    # after Ctrl-C or a crash, from any host
  zmsctl migrate resume orders --source-is-dead   # the old cluster will not come back soon
";
const SKIP_EXAMPLES: &str = "\
Examples:
  zmsctl migrate skip-group orders audit          # audit never starts, so do not wait for its backlog
";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the progress of migrations, their blockers and the remedies.
    #[command(after_help = STATUS_EXAMPLES)]
    Status {
        /// The topic. Default: all running migrations.
        topic: Option<TopicName>,
    },
    /// Resume a migration and show its progress. Safe while another command is running it.
    #[command(after_help = RESUME_EXAMPLES)]
    Resume {
        #[command(flatten)]
        args: RunArgs,
        #[command(flatten)]
        overrides: OverrideArgs,
    },
    /// Abort the migration. Only possible before producers cut over.
    Abort {
        #[command(flatten)]
        args: RunArgs,
    },
    /// Complete a migration whose old cluster cannot be fenced or drained. It ends as soon as the topic and all its
    /// groups are on the new cluster.
    Finish {
        #[command(flatten)]
        args: RunArgs,
        /// Accept that messages which reach the old cluster late may never be consumed.
        #[arg(long, required = true)]
        accept_stragglers: bool,
        #[command(flatten)]
        overrides: OverrideArgs,
    },
    /// Resume a migration without waiting for some groups. They switch to the new cluster, and never consume their
    /// backlog on the old one.
    #[command(after_help = SKIP_EXAMPLES)]
    SkipGroup {
        #[command(flatten)]
        args: RunArgs,
        /// The groups to skip.
        #[arg(required = true)]
        groups: Vec<GroupName>,
    },
    /// Check again that a migrated topic accepts writes and that its consumers have followed.
    Verify {
        /// The topic.
        topic: TopicName,
        #[command(flatten)]
        options: VerifyArgs,
    },
    /// Show the outcomes of a topic's recent migrations.
    History {
        /// The topic.
        topic: TopicName,
    },
}

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// The topic.
    topic: TopicName,
    /// Replace the rate limit of a history copy, in bytes per second, such as 20MiB.
    #[arg(long, value_parser = options::copy_rate, value_name = "BYTES")]
    copy_rate: Option<std::num::NonZeroU64>,
    #[command(flatten)]
    timing: TimingArgs,
}

#[derive(Debug, Default, Args)]
pub(crate) struct OverrideArgs {
    /// Abandon the old cluster: groups switch immediately, and order is not kept. Its backlog is consumed when it is
    /// back.
    #[arg(long)]
    source_is_dead: bool,
    /// Do not wait for this group's backlog, like `migrate skip-group`. Repeatable.
    #[arg(long, value_name = "GROUP")]
    skip_group: Vec<GroupName>,
    /// Switch this group without committing its start offsets, if the new cluster rejects them. Its consumers may
    /// repeat or miss messages there. Repeatable.
    #[arg(long, value_name = "GROUP")]
    without_offsets: Vec<GroupName>,
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        match self {
            Self::Status { topic: None } => status::all(context).await,
            Self::Status { topic: Some(topic) } => status::one(context, &topic).await,
            Self::Verify { topic, options } => verify::run(context, &topic, options.verify_timeout).await,
            Self::History { topic } => status::history(context, &topic).await,
            Self::Abort { args } => {
                let run = async { Ok(args.migrator(context).await?.abort(&args.topic)) };
                monitor(&args.topic, run, Interrupt::install()?, Expected::Aborted, context.output()).await
            }
            Self::Resume { args, overrides } => args.resume(context, overrides, false).await,
            Self::Finish { args, accept_stragglers, overrides } => {
                args.resume(context, overrides, accept_stragglers).await
            }
            Self::SkipGroup { args, groups } => {
                args.resume(context, OverrideArgs { skip_group: groups, ..OverrideArgs::default() }, false)
                    .await
            }
        }
    }
}

impl RunArgs {
    /// Fails unless the topic is registered or has a migration record. A misspelled topic would otherwise succeed with
    /// nothing to do.
    async fn migrator(&self, context: &Context) -> Result<Migrator, CommandError> {
        let migrator = self.timing.migrator(context).await?.copy_rate(self.copy_rate);
        let entry = context.admin().await?.topic(&self.topic).await;
        match entry {
            Err(missing) if migrator.status(&self.topic).await?.is_none() => Err(missing.into()),
            _ => Ok(migrator),
        }
    }

    async fn resume(
        &self,
        context: &Context,
        overrides: OverrideArgs,
        accept_stragglers: bool,
    ) -> Result<View, CommandError> {
        let OverrideArgs { source_is_dead, skip_group: skip, without_offsets } = overrides;
        let overrides = SafetyOverrides { source_is_dead, accept_stragglers, skip };
        let run = async {
            let migrator = self.migrator(context).await?;
            self.check_groups(&migrator, &[&overrides.skip[..], &without_offsets].concat()).await?;
            Ok(migrator.resume_without_offsets(&self.topic, overrides, without_offsets))
        };
        let monitored =
            monitor(&self.topic, run, Interrupt::install()?, Expected::Migrated, context.output());
        let mut view = Box::pin(monitored).await?;
        if accept_stragglers {
            report::mark_unchecked(&mut view);
        }
        Ok(fence::add_to_report(context, &self.topic, view).await)
    }

    /// Fails unless all `groups` belong to the migration. A misspelled name would otherwise have no effect.
    async fn check_groups(&self, migrator: &Migrator, groups: &[GroupName]) -> Result<(), CommandError> {
        if groups.is_empty() {
            return Ok(());
        }
        let status = migrator.status(&self.topic).await?;
        let known = status.map(|progress| progress.groups);
        let known: Vec<_> = known.unwrap_or_default().into_iter().map(|group| group.name).collect();
        match groups.iter().find(|group| !known.contains(group)) {
            None => Ok(()),
            Some(group) => {
                let names: Vec<_> = known.iter().map(GroupName::as_str).collect();
                Err(CommandError::Missing(format!(
                    "group {group} does not consume {}; its groups are: {}",
                    self.topic,
                    names.join(", ")
                )))
            }
        }
    }
}
