//! `zmsctl dlq`: lists and replays a group's dead letters, without a consumer group.

mod audience;
mod display;
mod list;
mod replay;
mod selection;
mod source_args;

use clap::Subcommand;

use crate::{context::Context, error::CommandError, output::view::View};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print the dead letters of a group that have not been replayed. Changes nothing.
    #[command(after_help = list::ABOUT)]
    List(list::ListArgs),
    /// Send the dead letters of a group to their original topics again.
    #[command(after_help = replay::ABOUT)]
    Replay(replay::ReplayArgs),
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        match self {
            Self::List(args) => args.run(context).await,
            Self::Replay(args) => args.run(context).await,
        }
    }
}
