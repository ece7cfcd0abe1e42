//! `zmsctl consume`: joins a group and prints its messages.

use std::time::Duration;

use clap::Args;
use zms_core::zmsctl;
use zms_sdk_client::GroupName;

use crate::{
    context::Context,
    error::CommandError,
    output::{subscription::Printing, view::View},
    signal::Interrupt,
    time::parse_duration,
};

pub(crate) const ABOUT: &str = "\
This command is a member of the group and commits what it prints, so the group's services will not receive those
messages. To inspect a topic without affecting them, use `zmsctl topic tail`.

It starts at the committed offsets, or at the group's consumeFrom if there are none, and stops at --max, --timeout or
Ctrl-C. Each line has cluster/partition@offset, the key, the payload and any headers, separated by tabs; with
--output json it is a JSON object. To consume an exact number of messages use --max, not head: lines that are still
in the pipe are committed too.

Examples:
  zmsctl consume billing --max 10
  zmsctl consume billing --timeout 5s --output json | jq .payload
";

#[derive(Debug, Args)]
#[command(after_help = ABOUT)]
pub(crate) struct ConsumeArgs {
    /// The consumer group.
    group: GroupName,
    /// Exit after this many messages.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    max: Option<u64>,
    /// Exit if no message arrives for this long after joining the group. Also limits the join, unless --wait is longer.
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    timeout: Option<Duration>,
}

impl ConsumeArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let mut interrupt = Interrupt::install()?;
        if context.admin().await?.group(&self.group).await?.suspend {
            let group = &self.group;
            return Err(CommandError::Refused(format!(
                "group {group} is suspended; `{}` resumes it",
                zmsctl!("group set {} --suspend false", group)
            )));
        }
        let subject = format!("group {}", self.group);
        let printing = Printing { subject, is_member: true, max: self.max, timeout: self.timeout };
        printing.run(context, &mut interrupt, |zms| zms.subscribe(self.group.as_str())).await
    }
}
