//! `zmsctl topic list`.

use zms_sdk_client::TopicName;

use crate::{
    context::Context,
    error::CommandError,
    listing::ListArgs,
    ops::{backlog::target::Target, migration::failover::show_effective_standby},
    output::view::View,
};

const COLUMNS: &[&str] = &["name", "cluster", "partitions", "gate", "producer", "format", "standby"];

pub(super) const EXAMPLES: &str = "\
If a cluster does not respond, the partition counts of its topics are unknown and the command warns.

Examples:
  zmsctl topic list
  zmsctl topic list 'orders*' --cluster a
";

pub(crate) async fn run(context: &Context, args: &ListArgs) -> Result<View, CommandError> {
    let admin = context.admin().await?;
    let mut entries = args.select(admin.topics().await?, |topic, cluster| topic.cluster == *cluster);
    let mut targets = Vec::new();
    for entry in &mut entries {
        if let (Ok(name), Ok(Some(topic))) = (TopicName::new(&entry.name), &mut entry.meta) {
            show_effective_standby(&admin, &name, topic).await;
            targets.push(Target::topic(name, topic.clone()));
        }
    }
    let partitions = args
        .count(context, "partition counts", &targets, async |brokers| {
            brokers.partition_counts(&targets).await
        })
        .await?;
    Ok(View::entries(COLUMNS, &entries, |name, topic| {
        let mut row = super::json(name, topic);
        row["partitions"] = partitions.get(name).copied().into();
        row
    }))
}
