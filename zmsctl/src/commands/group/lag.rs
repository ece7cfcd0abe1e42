//! `zmsctl group lag`.

use std::time::Duration;

use zms_core::{migration::Phase, zmsctl};
use zms_sdk_client::{ClusterName, GroupName};

use crate::{
    context::{Context, Output},
    error::CommandError,
    ops::{
        backlog::{
            failures::{Counter, Unhandled},
            lag::{Diagnosis, Lag, LagCause},
            offset_reader::OffsetReader,
            offsets::broadcast_notice,
        },
        migration::coordinators::Coordinators,
    },
    output::{
        print::note,
        view::{View, list},
    },
    text::{first_few, sanitize},
};

const COLUMNS: &[&str] =
    &["partition", "committed", "end", "lag", "age", "instance", "health", "cause", "clientId", "host"];

pub(crate) async fn run(
    context: &Context,
    name: GroupName,
    cluster: Option<ClusterName>,
) -> Result<View, CommandError> {
    let admin = &context.admin().await?;
    let timeout = context.timeout();
    let group = admin.group(&name).await?;
    if group.broadcast {
        note(&broadcast_notice(&name));
    }
    if group.suspend {
        note(&format!(
            "the group is suspended; `{}` resumes it",
            zmsctl!("group set {} --suspend false", name)
        ));
    }
    for topic in group.topic_names() {
        // The members of a secured registry cannot switch their group. The lag is shown even if this read
        // fails.
        let is_draining =
            admin.migration(&topic).await.is_ok_and(|it| it.is_some_and(|it| it.phase == Phase::Drain));
        if is_draining && Coordinators::read(admin.registry(), &topic).await.is_ok_and(|it| it.is_empty()) {
            let resume = zmsctl!("migrate resume {}", topic);
            note(&format!(
                "the migration of {topic} has no coordinator, so the group may wait for `{resume}`"
            ));
        }
    }
    let brokers = OffsetReader::new(admin.clone(), timeout);
    let lags = brokers.group_lags((&name, &group), cluster.as_ref()).await?;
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
    let Diagnosis { mut rows, causes, warnings } = Diagnosis::of(context, &brokers, &name, &lags, true).await;
    for warning in &warnings {
        note(&sanitize(warning));
    }
    let has_several_topics = group.has_several_topics();
    let places = [("topic", has_several_topics), ("cluster", lags.iter().any(|it| it.parts.len() > 1))];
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
    for line in &mut lines {
        Lag::mark(line);
        line["age"] = line["ageMs"].as_u64().map(age).into();
    }
    let mut text = list(&columns, &lines);
    for cause in &causes {
        let explanation = explain(cause, has_several_topics);
        match context.output() {
            Output::Table => text.extend(["\n", &explanation, "\n"]),
            // No row has the problems of a member without partitions.
            Output::Json if cause.partitions.is_empty() => note(&explanation),
            Output::Json => {}
        }
    }
    Ok(View::Report { text, value: rows.into(), failure: None })
}

/// Returns the place of a problem, and on further lines its reason and the command that shows its message.
fn explain(problem: &LagCause, has_several_topics: bool) -> String {
    let LagCause { instance, topic, cause, partitions, offset, last_offset, reason, command, .. } = problem;
    let mut place = vec![format!("instance {instance}")];
    place.extend(has_several_topics.then(|| format!("topic {topic}")));
    let numbers: Vec<String> = partitions.iter().map(i32::to_string).collect();
    let numbers: Vec<&str> = numbers.iter().map(String::as_str).collect();
    let noun = if numbers.len() == 1 { "partition" } else { "partitions" };
    place.extend((!numbers.is_empty()).then(|| format!("{noun} {}", first_few(&numbers))));
    place.extend(offset.map(|offset| match last_offset {
        Some(last) => format!("the batch of offsets {offset} to {last}"),
        None => format!("offset {offset}"),
    }));
    let lines = [format!("{cause}: {}", place.join(", ")), reason.replace('\n', " ")]
        .into_iter()
        .chain(command.clone());
    lines.map(|line| sanitize(&line)).collect::<Vec<_>>().join("\n  ")
}

/// Returns a line for the retries and one for the dead letters, if the group has such topics, and warnings.
fn describe(unhandled: &Unhandled) -> Vec<String> {
    let Unhandled { retries, dead_letter_topics, dead_letters, .. } = unhandled;
    let mut lines = Vec::new();
    if unhandled.may_have_retries() {
        let place = retries.topic.as_ref().map_or_default(|topic| format!(" in {topic}"));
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
