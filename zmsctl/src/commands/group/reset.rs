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
        edits::{
            reset::{OffsetReset, ResetPlan, ResetTarget},
            reset_history::ResetRequest,
        },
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

const COLUMNS: [&str; 5] = ["partition", "committed", "reset", "end", "lag"];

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
    /// Reset only the offsets on this cluster. Without it, a time or `earliest` reaches back to the clusters
    /// that the topic was on before.
    #[arg(long)]
    cluster: Option<ClusterName>,
    /// Print the new offsets without committing them.
    #[arg(long = "plan", visible_alias = "dry-run")]
    dry_run: bool,
}

impl ResetArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let admin = &context.admin().await?;
        let group = admin.group(&self.name).await?;
        if group.broadcast {
            return Err(CommandError::Refused(broadcast_notice(&self.name)));
        }
        let target = self.to.unwrap_or(ResetTarget::Shift(self.shift_by.unwrap_or_default()));
        let (mut resets, mut positions, mut has_several_clusters) = (Vec::new(), Vec::new(), false);
        for meta in &self.selected(&group)? {
            let is_partial = !self.partitions.is_empty();
            let request = ResetRequest { context, group: &self.name, meta, target, is_partial };
            let reset = Box::pin(request.plan(self.cluster.as_ref())).await?;
            for warning in reset.warnings {
                note(&format!("warning: {warning}"));
            }
            has_several_clusters |= reset.resets.len() > 1;
            resets.extend(reset.resets);
            positions.extend(reset.position.map(|position| (meta.topic.clone(), position)));
        }
        self.note_retries(context, &group).await?;
        let clusters: BTreeSet<_> = resets.iter().map(|reset| reset.cluster.to_string()).collect();
        let (partitions, dry_run) = (self.partitions, self.dry_run);
        // Every topic is checked before any is changed.
        let (resets, plans, rows) = run_blocking(move || {
            let plans = resets.iter().map(|reset| reset.prepare(target, &partitions, dry_run, note));
            let (plans, rows): (Vec<_>, Vec<_>) = plans.collect::<Result<_, _>>()?;
            Ok((resets, plans, rows.concat()))
        })
        .await?;
        if !dry_run {
            for (topic, position) in &positions {
                admin.set_position(topic, &self.name, position).await?;
            }
            run_blocking(move || commit(&resets, &plans)).await?;
        }
        let count = plural(rows.len() as u64, "partition");
        let result = if dry_run {
            format!("Dry run: nothing was changed. Without --plan, {count} would be reset.")
        } else {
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
        let keys = [group.has_several_topics().then_some("topic"), has_several_clusters.then_some("cluster")];
        let columns: Vec<_> = keys.into_iter().flatten().chain(COLUMNS).collect();
        let text = format!("{}{skipped}{result}\n", table(&columns, &rows));
        Ok(View::Report { value: Value::Array(rows), text, failure: None })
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

/// Reports each commit if there are several, because a later one may fail.
fn commit(resets: &[OffsetReset], plans: &[ResetPlan]) -> Result<(), CommandError> {
    for (reset, plan) in resets.iter().zip(plans) {
        reset.commit(plan)?;
        if resets.len() > 1 {
            note(&format!("the offsets of topic {} are reset on cluster {}", reset.topic, reset.cluster));
        }
    }
    Ok(())
}
