//! `zmsctl group lag`.

use std::time::Duration;

use zms_sdk::{ClusterName, GroupName};

use crate::{
    context::Context,
    error::CommandError,
    ops::backlog::{
        failures::{Counter, Unhandled},
        lag::{Lag, TopicLag},
        offset_reader::OffsetReader,
        offsets::broadcast_notice,
    },
    output::{
        print::note,
        view::{View, list},
    },
};

const COLUMNS: &[&str] = &["partition", "committed", "end", "lag", "member", "clientId", "host"];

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
    let lags =
        OffsetReader::new(admin.clone(), timeout).group_lags((&name, &group), cluster.as_ref()).await?;
    for (view, lag) in group.per_topic().iter().zip(&lags) {
        lag.warnings().for_each(|warning| note(&warning));
        let clusters: Vec<_> = lag.parts.iter().map(|part| part.cluster.as_str()).collect();
        let noun = if clusters.len() == 1 { "cluster" } else { "clusters" };
        note(&format!(
            "topic {} on {noun} {}: total lag {}",
            view.topic,
            clusters.join(" and "),
            lag.total()
        ));
    }
    let mut rows: Vec<_> = lags.iter().flat_map(TopicLag::rows).collect();
    let places =
        [("topic", group.has_several_topics()), ("cluster", lags.iter().any(|it| it.parts.len() > 1))];
    let places = places.into_iter().filter_map(|(column, differs)| differs.then_some(column));
    let columns: Vec<_> = places.chain(COLUMNS.iter().copied()).collect();
    for unhandled in Counter::new(context).await?.hurried().count(context, &[(name, group)]).await {
        for line in describe(&unhandled) {
            note(&line);
        }
        // The released output is an array of partitions, so each of them carries the group's figures.
        for row in &mut rows {
            unhandled.add_to(row);
        }
    }
    let mut lines = rows.clone();
    lines.iter_mut().for_each(Lag::mark);
    Ok(View::Report { text: list(&columns, &lines), value: rows.into(), failure: None })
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
