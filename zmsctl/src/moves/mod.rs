//! Moving topics between clusters: `topic migrate`, `cluster drain` and `migrate`.
//!
//! The protocol and whoever runs it are in the SDK ([`zms_sdk::moves`]). Here is what the operator says and sees:
//! [`options`] from the command line, [`mod@follow`] a run on a [`screen`] that shows a [`picture`] of it, [`report`] at
//! the end. [`words`] has what phases mean and what to do about obstacles.

pub(crate) mod begin;
pub(crate) mod checklist;
pub(crate) mod drain;
mod follow;
mod options;
mod picture;
mod plan;
mod report;
mod screen;
mod status;
mod tally;
#[cfg(test)]
mod tests;
mod words;

use clap::{Args, Subcommand};
use zms_sdk::{
    GroupName, TopicName,
    moves::{Moves, Permits},
};

use self::{
    follow::{Wish, follow},
    options::PatienceArgs,
};
use crate::{context::Context, failure::Failure, view::View};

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
        /// Gives the old cluster up: groups go to the new one at once, and order is not kept. What the old one still
        /// has is handled when it is back; until then the move does not end.
        #[arg(long)]
        source_is_dead: bool,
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
    #[command(flatten)]
    patience: PatienceArgs,
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<View, Failure> {
        let permits = Permits::default();
        match self {
            Self::Status { topic: None } => status::all(context).await,
            Self::Status { topic: Some(topic) } => status::one(context, &topic).await,
            Self::History { topic } => status::history(context, &topic).await,
            Self::Abort { of } => {
                let run = async { Ok(of.moves(context).await?.abort(&of.topic)) };
                follow(&of.topic, run, Wish::Stays, context.output()).await
            }
            Self::Resume { of, source_is_dead } => {
                of.resume(context, Permits { source_is_dead, ..permits }).await
            }
            Self::Finish { of, accept_stragglers } => {
                of.resume(context, Permits { accept_stragglers, ..permits }).await
            }
            Self::SkipGroup { of, groups: skip } => of.resume(context, Permits { skip, ..permits }).await,
        }
    }
}

impl RunArgs {
    /// For a topic that the registry knows, or knew when its move began: a misspelt one has no move, which would look well.
    async fn moves(&self, context: &Context) -> Result<Moves, Failure> {
        let moves = context.moves(self.patience.settings()).await?;
        let entry = context.admin().await?.topic(&self.topic).await;
        match entry {
            Err(missing) if moves.status(&self.topic).await?.is_none() => Err(missing.into()),
            _ => Ok(moves),
        }
    }

    async fn resume(&self, context: &Context, permits: Permits) -> Result<View, Failure> {
        let run = async {
            let moves = self.moves(context).await?;
            self.check(&moves, &permits.skip).await?;
            Ok(moves.resume(&self.topic, permits))
        };
        follow(&self.topic, run, Wish::Moves, context.output()).await
    }

    /// A misspelt group would be waited for as before.
    async fn check(&self, moves: &Moves, groups: &[GroupName]) -> Result<(), Failure> {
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
                Err(Failure::Missing(format!(
                    "group {group} is none of {}; its groups: {}",
                    self.topic,
                    names.join(", ")
                )))
            }
        }
    }
}
