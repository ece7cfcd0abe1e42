//! `zmsctl group lag`.

use std::time::Duration;

use zms_sdk::{ClusterName, GroupName};

use crate::{
    context::Context,
    error::CommandError,
    ops::{
        lag::TopicLag,
        offsets::broadcast_notice,
        unhandled::{Counter, Unhandled},
    },
    output::{print::note, view::View},
};

const COLUMNS: &[&str] = &["partition", "committed", "end", "lag", "member", "clientId", "host"];
const TOPIC_COLUMNS: &[&str] =
    &["topic", "partition", "committed", "end", "lag", "member", "clientId", "host"];

pub(crate) async fn run(
    context: &Context,
    name: GroupName,
    cluster: Option<ClusterName>,
) -> Result<View, CommandError> {
    let admin = &context.admin().await?;
    let timeout = context.timeout();
    let group = admin.group_entry(&name).await?;
    if group.broadcast {
        note(&broadcast_notice(&name));
    }
    let mut rows = Vec::new();
    for view in group.per_topic() {
        let cluster = cluster.clone().unwrap_or(view.cluster);
        let lag = TopicLag::read(admin, name.clone(), view.topic.clone(), cluster.clone(), timeout).await?;
        lag.warning.iter().for_each(|warning| note(warning));
        note(&format!("topic {} on cluster {cluster}: total lag {}", view.topic, lag.total));
        rows.extend(lag.rows);
    }
    let columns = if group.has_several_topics() { TOPIC_COLUMNS } else { COLUMNS };
    for unhandled in Counter::new(context).await?.hurried().count(context, &[(name, group)]).await {
        for line in describe(&unhandled) {
            note(&line);
        }
        // The released output is an array of partitions, so each of them carries the group's figures.
        for row in &mut rows {
            unhandled.add_to(row);
        }
    }
    Ok(View::Many { columns, rows })
}

/// Returns a line for the retries and one for the dead letters, if the group has such topics, and warnings.
fn describe(unhandled: &Unhandled) -> Vec<String> {
    let Unhandled { retries, dead_letter_topics, dead_letters, .. } = unhandled;
    let mut lines = Vec::new();
    if unhandled.may_have_retries() {
        let place = retries.topic.as_ref().map(|topic| format!(" in {topic}")).unwrap_or_default();
        let overdue = match retries.overdue_ms.value() {
            _ if retries.waiting.is_zero() || retries.waiting.value().is_none() => String::new(),
            _ if retries.overdue_ms.is_zero() => ", none overdue".to_owned(),
            Some(ms) if retries.overdue_ms.is_exact() => format!(", overdue by up to {}", age(ms)),
            Some(0) => ", none overdue among those that were read".to_owned(),
            Some(ms) => format!(", one overdue by at least {}", age(ms)),
            None => ", with unknown due times".to_owned(),
        };
        let state = if retries.is_suspended { " (suspended)" } else { "" };
        lines.push(format!("waiting retries{place}: {}{overdue}{state}", retries.waiting));
    }
    if unhandled.may_have_dead_letters() {
        let topics: Vec<_> = dead_letter_topics.iter().map(|topic| format!(" in {topic}")).collect();
        lines.push(format!("unreplayed dead letters{}: {dead_letters}", topics.join(" and")));
    }
    lines.extend(unhandled.problems().iter().map(|problem| format!("warning: {problem}")));
    lines
}

/// Formats an age as `2h 5m 7s`, or in milliseconds if it is below a second.
pub(super) fn age(ms: u64) -> String {
    humantime::format_duration(Duration::from_millis(if ms < 1000 { ms } else { ms - ms % 1000 })).to_string()
}
