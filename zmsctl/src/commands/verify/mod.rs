//! `zmsctl verify`: an end-to-end check with numbered messages.

mod progress;
mod report;

use std::{sync::Arc, time::Duration};

use clap::Args;
use zms_sdk_client::{GroupName, TopicName};

use self::progress::ProgressLine;
use crate::{
    context::Context,
    error::CommandError,
    ops::monitoring::probes::{Probes, RunState},
    output::{print::note, view::View},
    time::parse_duration,
};

pub(crate) const ABOUT: &str = "\
Use a dedicated topic and group: every group of the topic receives the numbered messages (probes). At the first message
that verify did not send, it stops and leaves that message unread, unless --force is given. The group must have no other
members, because the probes that they handle would look lost. The topic may be migrated during the run.

A message is lost if it was never handled, and the group has committed past it or the topic no longer holds it.
A message that is only late when --timeout expires counts as unfinished.

Exit codes: 0 clean, 10 loss, 11 duplicates, 12 reordering, 13 several of these, 14 unfinished, 9 sends that were not
acknowledged and nothing worse, 5 refused.

Examples:
  zmsctl topic create smoke --cluster a --partitions 6 --register && zmsctl group add smoke --topic smoke
  zmsctl verify --topic smoke --group smoke
  zmsctl verify --topic smoke --group smoke --count 60000 --rate 500 --keys 100 --output json
";

#[derive(Debug, Args)]
#[command(after_help = ABOUT)]
pub(crate) struct VerifyArgs {
    /// The topic to send to.
    #[arg(long)]
    topic: TopicName,
    /// The consumer group, which must be bound to the topic.
    #[arg(long)]
    group: GroupName,
    /// How many messages to send.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    count: u64,
    /// Messages per second. Default: unlimited.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: Option<u32>,
    /// The number of keys. Order is checked per key.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    keys: u64,
    /// How long to wait for the group to join, and after the last message for the rest to be handled.
    #[arg(long, default_value = "60s", value_parser = parse_duration, value_name = "DURATION")]
    timeout: Duration,
    /// Skip and commit messages that verify did not send. The group's services will never receive them.
    #[arg(long)]
    force: bool,
}

impl VerifyArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let Self { topic, group, count, rate, keys, timeout, force } = self;
        let probes = Probes { topic, group, count, rate, keys, timeout, force };
        let show_progress = |state: &Arc<RunState>| ProgressLine::show(state, count);
        let (summary, elapsed) = probes.run(context, note, show_progress).await?;
        Ok(report::view(&probes, &summary, elapsed))
    }
}
