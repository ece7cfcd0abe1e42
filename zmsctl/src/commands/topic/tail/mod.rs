//! `zmsctl topic tail`: prints a topic's messages without a group.

use std::time::Duration;

use clap::Args;
use zms_sdk::{TopicName, consumer::ConsumeFrom};

use crate::{
    context::Context,
    error::CommandError,
    output::{print::note, subscription::Printing, view::View},
    signal::Interrupt,
    time::{self, parse_duration},
};

pub(super) const ABOUT: &str = "\
Joins no group and commits nothing, so it affects neither services nor migrations. It follows the topic to another
cluster, and stops at --max, --timeout or Ctrl-C. The output is that of `consume`.

Examples:
  zmsctl topic tail orders
  zmsctl topic tail orders --from earliest --max 10
  zmsctl topic tail orders --from -15m --timeout 5s --output json
";

#[derive(Debug, Args)]
pub(crate) struct TailArgs {
    /// The topic name.
    name: TopicName,
    /// Where to start: latest, earliest, a date (UTC), a time such as 2024-05-01T12:00Z, or -15m (15 minutes ago).
    #[arg(long, default_value = "latest", allow_hyphen_values = true, value_parser = time::position)]
    #[arg(value_name = "earliest|latest|TIME")]
    from: ConsumeFrom,
    /// Exit after this many messages.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    max: Option<u64>,
    /// Exit if no message arrives for this long.
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    timeout: Option<Duration>,
}

impl TailArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let mut interrupt = Interrupt::install()?;
        let topic = &self.name;
        context.admin().await?.topic(topic).await?;
        if self.from != ConsumeFrom::Latest
            && let Some(last) =
                context.migration_history(topic).await?.moves.iter().rfind(|it| it.from != it.to)
        {
            note(&format!(
                "topic {topic} was migrated from cluster {}; messages from before then are shown only if they were copied",
                last.from
            ));
        }
        let printing = Printing {
            subject: format!("topic {topic}"),
            is_member: false,
            max: self.max,
            timeout: self.timeout,
        };
        printing
            .run(context, &mut interrupt, |zms| zms.standalone(topic.as_str()).consume_from(self.from))
            .await
    }
}
