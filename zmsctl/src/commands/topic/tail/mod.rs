//! `zmsctl topic tail`: prints a topic's messages without a group.

mod excerpt;

use std::time::Duration;

use clap::Args;
use zms_sdk_client::{TopicName, consumer::ConsumeFrom};

use self::excerpt::{Excerpt, Location};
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

With --to-end, it prints what the topic's cluster holds now, and exits. With a location such as a/3@17, which
`group lag` and `produce` print, it does the same for partition 3 on cluster a from offset 17.

Examples:
  zmsctl topic tail orders
  zmsctl topic tail orders --from earliest --max 10
  zmsctl topic tail orders --from -15m --timeout 5s --output json
  zmsctl topic tail orders --to-end
  zmsctl topic tail orders --from a/3@17 --max 1
";

#[derive(Debug, Args)]
pub(crate) struct TailArgs {
    /// The topic name.
    name: TopicName,
    /// Where to start: latest, earliest, a date (UTC), a time such as 2024-05-01T12:00Z, -15m (15 minutes
    /// ago), or CLUSTER/PARTITION@OFFSET. With --to-end the default is earliest.
    #[arg(long, default_value = "latest", default_value_if("to_end", "true", "earliest"))]
    #[arg(allow_hyphen_values = true, value_parser = start, value_name = "earliest|latest|TIME|LOCATION")]
    from: Start,
    /// Exit at the end offsets that the partitions have when the command starts.
    #[arg(long)]
    to_end: bool,
    /// Exit after this many messages.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    max: Option<u64>,
    /// Exit if no message arrives for this long.
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    timeout: Option<Duration>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Start {
    /// All partitions, on the topic's cluster.
    All(ConsumeFrom),
    At(Location),
}

fn start(text: &str) -> Result<Start, String> {
    if text.contains('@') { text.parse().map(Start::At) } else { time::position(text).map(Start::All) }
}

impl TailArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let mut interrupt = Interrupt::install()?;
        let topic = &self.name;
        let entry = context.admin().await?.topic(topic).await?;
        let excerpt = Excerpt { topic, max: self.max, timeout: self.timeout };
        let from = match self.from {
            Start::At(location) => return excerpt.print_partition(context, &mut interrupt, &location).await,
            Start::All(from) => from,
        };
        if from != ConsumeFrom::Latest
            && self.to_end
            && let Some(last) =
                context.migration_history(topic).await?.moves.iter().rfind(|it| it.from != it.to)
        {
            note(&format!(
                "topic {topic} was migrated from cluster {}; --to-end shows messages from before then only if they were copied",
                last.from
            ));
        }
        if self.to_end {
            return excerpt.print_topic(context, &mut interrupt, &entry.cluster, from).await;
        }
        let printing = Printing {
            subject: format!("topic {topic}"),
            is_member: false,
            max: self.max,
            timeout: self.timeout,
        };
        printing.run(context, &mut interrupt, |zms| zms.standalone(topic.as_str()).consume_from(from)).await
    }
}
