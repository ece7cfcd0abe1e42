//! Moving topics between clusters: `topic migrate`, `cluster drain` and `migrate`.
//!
//! The protocol and whoever runs it are in the SDK ([`zms_sdk::migration`]). Here is what the operator says and sees:
//! [`options`] from the command line, [`mod@follow`] a run on a [`screen`] that shows a [`picture`] of it, [`report`] at
//! the end. [`words`] has what phases mean and what to do about obstacles.

mod display;
pub(crate) mod drain;
mod drain_display;
mod fence;
mod messages;
mod monitor;
mod options;
mod plan;
pub(crate) mod preflight;
mod progress;
mod report;
pub(crate) mod start;
mod status;
#[cfg(test)]
mod tests;
mod verify;

use clap::{Args, Subcommand};
use zms_sdk::{
    GroupName, TopicName,
    migration::{Migrator, SafetyOverrides},
};

use self::{
    monitor::{Wish, follow},
    options::{PatienceArgs, VerifyArgs},
};
use crate::{context::Context, error::CommandError, output::view::View};

const STATUS_EXAMPLES: &str = "\
Examples:
  zmsctl migrate status                  # all moves under way
  zmsctl migrate status orders           # how far each group and client is, what is waited for, and what to do
  zmsctl migrate status orders -o json
";
const RESUME_EXAMPLES: &str = "\
Examples:
  zmsctl migrate resume orders                    # after Ctrl-C or a crash, from any host
  zmsctl migrate resume orders --source-is-dead   # the old cluster will not come back soon
";
const SKIP_EXAMPLES: &str = "\
Examples:
  zmsctl migrate skip-group orders audit          # audit never starts, and the move need not wait for it
";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Shows how far moves are, what they wait for, and what to do. Changes nothing.
    #[command(after_help = STATUS_EXAMPLES)]
    Status {
        /// The topic; without it, all moves under way.
        topic: Option<TopicName>,
    },
    /// Resumes a migration and shows its progress. Safe while another command is running it.
    #[command(after_help = RESUME_EXAMPLES)]
    Resume {
        #[command(flatten)]
        of: RunArgs,
        #[command(flatten)]
        overrides: OverrideArgs,
    },
    /// Aborts the migration. Only possible before producers cut over.
    Abort {
        #[command(flatten)]
        of: RunArgs,
    },
    /// Ends a move although its old cluster cannot be closed, or was not handled to its end: at once when the topic and all of its
    /// groups are on the new one, else as soon as they are.
    Finish {
        #[command(flatten)]
        of: RunArgs,
        /// Messages that came, or will come, to the old cluster late may never be handled.
        #[arg(long, required = true)]
        accept_stragglers: bool,
        #[command(flatten)]
        overrides: OverrideArgs,
    },
    /// Goes on with a move without waiting for some of its groups. They go to the new cluster, and never handle what they
    /// had left on the old one.
    #[command(after_help = SKIP_EXAMPLES)]
    SkipGroup {
        #[command(flatten)]
        of: RunArgs,
        /// The groups.
        #[arg(required = true)]
        groups: Vec<GroupName>,
    },
    /// Checks again that a migrated topic accepts writes and that its consumers have followed.
    Verify {
        /// The topic.
        topic: TopicName,
        #[command(flatten)]
        options: VerifyArgs,
    },
    /// Shows how the last moves of a topic ended.
    History {
        /// The topic.
        topic: TopicName,
    },
}

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// The topic.
    topic: TopicName,
    /// Replaces the rate limit of a history copy, in bytes per second, such as 20MiB.
    #[arg(long, value_parser = options::copy_rate, value_name = "BYTES")]
    copy_rate: Option<std::num::NonZeroU64>,
    #[command(flatten)]
    patience: PatienceArgs,
}

#[derive(Debug, Default, Args)]
pub(crate) struct OverrideArgs {
    /// Gives the old cluster up: groups switch at once, and order is not kept. Its backlog is consumed when it is back.
    #[arg(long)]
    source_is_dead: bool,
    /// Does not wait for this group's backlog, like `migrate skip-group`. Repeatable.
    #[arg(long, value_name = "GROUP")]
    skip_group: Vec<GroupName>,
    /// Switches this group without committing its start offsets, when the new cluster refuses that. Its consumers may repeat
    /// or miss messages there. Repeatable.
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
            Self::Abort { of } => {
                let run = async { Ok(of.moves(context).await?.abort(&of.topic)) };
                follow(&of.topic, run, Wish::Stays, context.output()).await
            }
            Self::Resume { of, overrides } => of.resume(context, overrides, false).await,
            Self::Finish { of, accept_stragglers, overrides } => {
                of.resume(context, overrides, accept_stragglers).await
            }
            Self::SkipGroup { of, groups } => {
                of.resume(context, OverrideArgs { skip_group: groups, ..OverrideArgs::default() }, false)
                    .await
            }
        }
    }
}

impl RunArgs {
    /// For a topic that the registry knows, or knew when its move began: a misspelt one has no move, which would look well.
    async fn moves(&self, context: &Context) -> Result<Migrator, CommandError> {
        let moves = self.patience.moves(context).await?.copy_rate(self.copy_rate);
        let entry = context.admin().await?.topic(&self.topic).await;
        match entry {
            Err(missing) if moves.status(&self.topic).await?.is_none() => Err(missing.into()),
            _ => Ok(moves),
        }
    }

    async fn resume(
        &self,
        context: &Context,
        overrides: OverrideArgs,
        accept_stragglers: bool,
    ) -> Result<View, CommandError> {
        let OverrideArgs { source_is_dead, skip_group: skip, without_offsets } = overrides;
        let permits = SafetyOverrides { source_is_dead, accept_stragglers, skip };
        let run = async {
            let moves = self.moves(context).await?;
            self.check(&moves, &[&permits.skip[..], &without_offsets].concat()).await?;
            Ok(moves.resume_without_offsets(&self.topic, permits, without_offsets))
        };
        let report = follow(&self.topic, run, Wish::Moves, context.output()).await?;
        Ok(fence::add_to_report(context, &self.topic, report).await)
    }

    /// A misspelt group would be waited for as before.
    async fn check(&self, moves: &Migrator, groups: &[GroupName]) -> Result<(), CommandError> {
        if groups.is_empty() {
            return Ok(());
        }
        let status = moves.status(&self.topic).await?;
        let known = status.map(|progress| progress.groups);
        let known: Vec<_> = known.unwrap_or_default().into_iter().map(|group| group.name).collect();
        match groups.iter().find(|group| !known.contains(group)) {
            None => Ok(()),
            Some(group) => {
                let names: Vec<_> = known.iter().map(GroupName::as_str).collect();
                Err(CommandError::Missing(format!(
                    "group {group} is none of {}; its groups: {}",
                    self.topic,
                    names.join(", ")
                )))
            }
        }
    }
}
