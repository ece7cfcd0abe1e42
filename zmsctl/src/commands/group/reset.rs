//! `zmsctl group reset-offsets`.

use std::collections::BTreeSet;

use clap::{ArgGroup, Args};
use serde_json::Value;
use zms_core::zmsctl;
use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::admin::GroupMeta;

use crate::{
    context::{Context, run_blocking},
    error::CommandError,
    ops::{
        backlog::{failures, offsets::broadcast_notice},
        brokers::endpoint::Endpoint,
        edits::reset::{OffsetReset, ResetTarget},
        failure_topics::links::{Role, loss::amount},
    },
    output::{
        print::note,
        view::{View, table},
    },
    text::plural,
};

pub(super) const EXAMPLES: &str = "\
Examples:
  zmsctl group reset-offsets billing --to earliest --plan
  zmsctl group reset-offsets billing --to 2024-05-01T12:00:00Z
  zmsctl group reset-offsets billing --to -2h                      # two hours ago
  zmsctl group reset-offsets billing --to 1234 --partition 3
  zmsctl group reset-offsets billing --shift-by 1 --partition 3    # skip one message
  zmsctl group reset-offsets ledger --to earliest --topic payments
";

const COLUMNS: &[&str] = &["partition", "committed", "reset", "end", "lag"];
const TOPIC_COLUMNS: &[&str] = &["topic", "partition", "committed", "reset", "end", "lag"];

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("target").required(true).args(["to", "shift_by"])))]
pub(crate) struct ResetArgs {
    /// The group name.
    name: GroupName,
    /// The new offset: earliest, latest, an offset, or the first message at or after a time. A time is a date (UTC),
    /// 2024-05-01T12:00Z, -2h (two hours ago) or timestamp:MILLISECONDS; a bare number is an offset.
    #[arg(long, allow_hyphen_values = true, value_name = "earliest|latest|TIME|OFFSET")]
    to: Option<ResetTarget>,
    /// Add this number to each committed offset, within the log. A negative number repeats messages, and a positive one
    /// skips them.
    #[arg(long, allow_negative_numbers = true, value_name = "NUMBER")]
    shift_by: Option<i64>,
    /// Reset only this topic of a group that has several. Such a group needs it with --partition or an offset.
    #[arg(long)]
    topic: Option<TopicName>,
    /// Reset only this partition. Repeatable.
    #[arg(long = "partition", value_name = "PARTITION")]
    partitions: Vec<i32>,
    /// Reset the offsets on this cluster instead of the group's.
    #[arg(long)]
    cluster: Option<ClusterName>,
    /// Print the new offsets without committing them.
    #[arg(long = "plan", visible_alias = "dry-run")]
    dry_run: bool,
}

impl ResetArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let admin = &context.admin().await?;
        let timeout = context.timeout();
        let group = admin.group(&self.name).await?;
        if group.broadcast {
            return Err(CommandError::Refused(broadcast_notice(&self.name)));
        }
        let mut resets = Vec::new();
        for view in self.selected(&group)? {
            let cluster = self.cluster.clone().unwrap_or(view.cluster);
            let client = Endpoint::read(admin, &cluster).await?.admin()?;
            resets.push(OffsetReset {
                client,
                group: self.name.clone(),
                topic: view.topic,
                cluster,
                timeout,
            });
        }
        self.note_retries(context, &group).await?;
        let columns = if group.has_several_topics() { TOPIC_COLUMNS } else { COLUMNS };
        let target = self.to.unwrap_or(ResetTarget::Shift(self.shift_by.unwrap_or_default()));
        run_blocking(move || {
            // Every topic is checked before any is changed.
            let plans =
                resets.iter().map(|reset| reset.prepare(target, &self.partitions, self.dry_run, note));
            let (plans, rows): (Vec<_>, Vec<_>) = plans.collect::<Result<_, _>>()?;
            for (reset, plan) in resets.iter().zip(&plans).filter(|_| !self.dry_run) {
                reset.commit(plan)?;
                if resets.len() > 1 {
                    note(&format!("the offsets of topic {} are reset", reset.topic));
                }
            }
            let rows = rows.concat();
            let count = plural(rows.len() as u64, "partition");
            let result = if self.dry_run {
                format!("Dry run: nothing was changed. Without --plan, {count} would be reset.")
            } else {
                let clusters: BTreeSet<_> = resets.iter().map(|reset| reset.cluster.as_str()).collect();
                format!(
                    "Reset {count} of group {} on cluster {}.",
                    self.name,
                    Vec::from_iter(clusters).join(" and ")
                )
            };
            let skipped = match rows.iter().filter_map(|row| row["skipped"].as_u64()).sum() {
                0 => String::new(),
                count => format!("The reset skips {}.\n", plural(count, "unread record")),
            };
            let text = format!("{}{skipped}{result}\n", table(columns, &rows));
            Ok(View::Report { value: Value::Array(rows), text, failure: None })
        })
        .await
    }

    /// Waiting retries have offsets of their own, so they reach the handler whatever the reset skips or
    /// repeats.
    async fn note_retries(&self, context: &Context, group: &GroupMeta) -> Result<(), CommandError> {
        let name = &self.name;
        let Some(link) = context.admin().await?.group_links(name, group).await?.retries else {
            return Ok(());
        };
        let waiting = Box::pin(failures::of_group(context, name, group)).await?.retries.waiting;
        if !waiting.is_zero() {
            note(&format!(
                "warning: group {name} also has {}, which a reset does not affect; to discard them: {}",
                amount(Role::Retries, &waiting),
                zmsctl!("group reset-offsets {} --to latest", link.topic)
            ));
        }
        Ok(())
    }

    /// Returns the entry as it applies to each topic to reset.
    fn selected(&self, group: &GroupMeta) -> Result<Vec<GroupMeta>, CommandError> {
        let name = &self.name;
        let topics = crate::ops::failure_topics::links::topics_of(group);
        let names_a_position = !self.partitions.is_empty() || matches!(self.to, Some(ResetTarget::Offset(_)));
        match &self.topic {
            Some(topic) => group.for_topic(topic).map(|view| vec![view]).ok_or_else(|| {
                CommandError::Missing(format!(
                    "group {name} does not consume {topic}; its topics are: {topics}"
                ))
            }),
            None if names_a_position && group.has_several_topics() => Err(CommandError::Refused(format!(
                "group {name} has several topics ({topics}), and a partition or an offset belongs to one; add --topic"
            ))),
            None => Ok(group.per_topic()),
        }
    }
}
