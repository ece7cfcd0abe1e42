//! `zmsctl migrate`.

mod dismiss;
mod resume;
mod status;
mod verify;
mod wait;

use clap::Subcommand;
use zms_sdk_client::{GroupName, TopicName};

use self::resume::{OverrideArgs, RunArgs};
use crate::{context::Context, error::CommandError, foreground::options::VerifyArgs, output::view::View};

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
  zmsctl migrate skip-group orders audit                   # audit never starts, so do not wait for its backlog
  zmsctl migrate skip-group orders billing retry.billing   # nor for the waiting retries of billing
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
    /// Wait until the groups without the SDK can restart on the topic's new cluster, and print where.
    #[command(after_help = wait::WAIT_HELP)]
    Wait(wait::WaitArgs),
    /// Give up the records that groups without the SDK have not read, because they are gone for good or do not
    /// need them. Such a group no longer holds up any command, until it runs on the topic's cluster again.
    #[command(after_help = dismiss::HELP)]
    Dismiss(dismiss::DismissArgs),
    /// Show the outcomes of a topic's recent migrations.
    History {
        /// The topic.
        topic: TopicName,
    },
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        match self {
            Self::Status { topic: None } => status::all(context).await,
            Self::Status { topic: Some(topic) } => status::one(context, &topic).await,
            Self::Verify { topic, options } => verify::run(context, &topic, options.verify_timeout).await,
            Self::History { topic } => status::history(context, &topic).await,
            Self::Wait(args) => args.run(context).await,
            Self::Dismiss(args) => Box::pin(args.run(context)).await,
            Self::Abort { args } => args.abort(context).await,
            Self::Resume { args, overrides } => args.resume(context, overrides, false).await,
            Self::Finish { args, accept_stragglers, overrides } => {
                args.resume(context, overrides, accept_stragglers).await
            }
            Self::SkipGroup { args, groups } => {
                args.resume(context, OverrideArgs::skipping(groups), false).await
            }
        }
    }
}
