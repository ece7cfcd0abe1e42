//! `zmsctl group list`.

use clap::Args;
use futures_util::{StreamExt, stream};
use zms_sdk_client::{GroupName, TopicName};

use crate::{
    context::{Context, Output},
    error::CommandError,
    listing::ListArgs,
    ops::{
        CONCURRENCY,
        backlog::{
            lag::{Bound, Lag},
            offset_reader::OffsetReader,
            target::Target,
        },
    },
    output::view::View,
};

const COLUMNS: &[&str] =
    &["name", "topic", "cluster", "lag", "consumeFrom", "broadcast", "suspend", "gate", "format"];

pub(super) const EXAMPLES: &str = "\
A broadcast group has no lag. If a cluster does not respond, the lag of its groups is unknown and the command
warns.

Examples:
  zmsctl group list
  zmsctl group list 'billing-*' --cluster a
  zmsctl group list --topic orders --min-lag 1000
";

#[derive(Debug, Args)]
pub(crate) struct GroupListArgs {
    #[command(flatten)]
    list: ListArgs,
    /// Only the groups of this topic.
    #[arg(long)]
    topic: Option<TopicName>,
    /// Only the groups that have at least this lag, or whose lag cannot be read.
    #[arg(long, value_name = "MESSAGES", conflicts_with = "no_broker_checks")]
    min_lag: Option<u32>,
}

impl GroupListArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let admin = context.admin().await?;
        let entries = admin.groups().await?;
        let mut entries =
            self.list.select(entries, |group, cluster| group.topic_clusters().contains(&cluster));
        entries.retain(|entry| {
            let Ok(Some(group)) = &entry.meta else { return true };
            let has_topic = self.topic.as_ref().is_none_or(|topic| group.topic_names().contains(topic));
            has_topic && (self.min_lag.is_none() || !group.broadcast)
        });
        let groups = entries.iter().filter(|_| !self.list.no_broker_checks).filter_map(|entry| {
            let group = entry.meta.as_ref().ok()?.clone().filter(|group| !group.broadcast)?;
            Some(Target::group(&admin, GroupName::new(&entry.name).ok()?, group))
        });
        let targets: Vec<_> = stream::iter(groups.collect::<Vec<_>>()).buffered(CONCURRENCY).concat().await;
        let read = async |brokers: &OffsetReader| {
            brokers.lags(&targets).await.into_iter().map(|lag| Ok(lag?.total())).collect()
        };
        let lags = self.list.count(context, "lags", &targets, read).await?;
        let least = i64::from(self.min_lag.unwrap_or(0));
        let may_reach =
            |lag: &Lag| lag.count >= least || matches!(lag.bound, Some(Bound::AtLeast | Bound::About));
        entries.retain(|entry| lags.get(&entry.name).is_none_or(may_reach));
        Ok(View::entries(COLUMNS, &entries, |name, group| {
            let mut row = super::json(name, group);
            Lag::add_to(lags.get(name).copied(), &mut row);
            if context.output() == Output::Table {
                Lag::mark(&mut row);
            }
            row
        }))
    }
}
