//! `zmsctl dlq list`.

use clap::Args;

use super::{audience, selection::SelectionArgs, source_args::SourceArgs};
use crate::{
    context::Context, error::CommandError, ops::backlog::failures::progress::Progress, output::view::View,
};

pub(super) const ABOUT: &str = "\
Prints the oldest letter first, from every cluster that has the dead-letter topic. The origin is the topic and
cluster/partition@offset of the message that failed. With --output json each line is an object that
`produce --input json` reads. The totals, and the other groups that would receive a replay, follow on stderr.

Examples:
  zmsctl dlq list billing
  zmsctl dlq list billing --since -2h --error timeout
  zmsctl dlq list billing --dead-letter-topic dead-letters --output json
";

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    selection: SelectionArgs,
}

impl ListArgs {
    pub(super) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let source = self.source.find(context).await?;
        let progress = Progress::read(context.registry().await?, &source.topic, &source.group).await?;
        if let Some(scan) =
            self.selection.scan(&source, &progress, Some(context.output()), context.timeout()).await?
        {
            audience::announce(context, &source.group, &scan.origins).await?;
        }
        Ok(View::Printed)
    }
}
