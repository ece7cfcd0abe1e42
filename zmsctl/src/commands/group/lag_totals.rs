//! `zmsctl group lag` with a wildcard: the total lag, the waiting retries and the dead letters of each
//! matching group.

use std::collections::{BTreeSet, HashMap};

use futures_util::{
    future::join,
    stream::{self, StreamExt},
};
use serde_json::{Value, json};
use zms_sdk_client::{ClusterName, GroupName};
use zms_sdk_operator::admin::{Admin, Entry, GroupMeta};

use super::lag::age;
use crate::{
    context::Context,
    error::CommandError,
    ops::{
        backlog::{
            failures::{self, Counter, Figure, Unhandled},
            lag::Lag,
            offset_reader::OffsetReader,
        },
        problem::PROBLEM,
    },
    output::{
        print::note,
        view::{View, list},
    },
    pattern,
    text::plural,
};

const COLUMNS: &[&str] = &["group", "topic", "cluster", "broadcast", "lag"];
/// These are shown if any of the groups has a retry topic or a dead-letter topic.
const UNHANDLED_COLUMNS: [&str; 3] = ["retries", "overdue", "dead letters"];
const CONCURRENT_GROUPS: usize = 16;

/// Returns the groups that match `name`, or `None` if it is the name of one group.
pub(super) async fn matching(
    admin: &Admin,
    name: &GroupName,
) -> Result<Option<Vec<Entry<GroupMeta>>>, CommandError> {
    if !pattern::has_wildcard(name.as_str()) {
        return Ok(None);
    }
    let groups = pattern::matching(name.as_str(), admin.groups().await?);
    match groups.as_slice() {
        [] => Err(CommandError::Missing(format!("no group matches {name}; `zmsctl group list` shows all"))),
        [only] if only.name == name.as_str() => Ok(None),
        _ => Ok(Some(groups)),
    }
}

/// A group whose lag cannot be read gets a problem in its row, and sets the exit code.
pub(crate) async fn run(
    context: &Context,
    groups: Vec<Entry<GroupMeta>>,
    cluster: Option<&ClusterName>,
) -> Result<View, CommandError> {
    let brokers = OffsetReader::new(context.admin().await?, context.timeout());
    let readable = failures::readable(&groups);
    let mut counter = Counter::new(context).await?.hurried();
    let rows = stream::iter(groups).map(|entry| row(&brokers, entry, cluster)).buffered(CONCURRENT_GROUPS);
    let ((mut rows, failures), figures): ((Vec<_>, Vec<_>), _) =
        join(rows.unzip(), counter.count(context, &readable)).await;
    let figures: HashMap<_, _> = readable.iter().map(|(name, _)| name.as_str()).zip(&figures).collect();
    let problems: BTreeSet<_> = figures.values().flat_map(|unhandled| unhandled.problems()).collect();
    for problem in problems {
        note(&format!("warning: {problem}"));
    }
    let mut lines = rows.clone();
    lines.iter_mut().for_each(Lag::mark);
    for (row, line) in rows.iter_mut().zip(&mut lines) {
        if let Some(unhandled) = row["group"].as_str().and_then(|name| figures.get(name)) {
            unhandled.add_to(row);
            add_cells(unhandled, line);
        }
    }
    let has_cells = lines.iter().any(|line| UNHANDLED_COLUMNS.iter().any(|key| line.get(key).is_some()));
    let columns = [COLUMNS, if has_cells { &UNHANDLED_COLUMNS } else { &[] }].concat();
    let failures: Vec<CommandError> = failures.into_iter().flatten().collect();
    let failure = failures.first().map(|first| CommandError::WithCode {
        message: format!(
            "the lag of {} of {} is unknown; see the PROBLEM column",
            failures.len(),
            plural(rows.len(), "group")
        ),
        code: first.code(),
    });
    Ok(View::Report { text: list(&columns, &lines), value: Value::Array(rows), failure })
}

/// Leaves the cells of a topic that the group does not have empty.
fn add_cells(unhandled: &Unhandled, line: &mut Value) {
    let [retries, overdue, dead_letters] = UNHANDLED_COLUMNS;
    let cell = |figure: &Figure, text: fn(u64) -> String| {
        let sign = if figure.is_exact() { "" } else { ">=" };
        json!(figure.value().map(|value| format!("{sign}{}", text(value))))
    };
    if unhandled.may_have_retries() {
        line[retries] = cell(&unhandled.retries.waiting, |count| count.to_string());
        line[overdue] = cell(&unhandled.retries.overdue_ms, age);
    }
    if unhandled.may_have_dead_letters() {
        line[dead_letters] = cell(&unhandled.dead_letters, |count| count.to_string());
    }
}

async fn row(
    brokers: &OffsetReader,
    entry: Entry<GroupMeta>,
    cluster: Option<&ClusterName>,
) -> (Value, Option<CommandError>) {
    let mut row = json!({ "group": entry.name, "topic": null, "cluster": null, "broadcast": null, "lag": null, "lagBound": null });
    if let Ok(Some(group)) = &entry.meta {
        row["topic"] = super::topics_of(group).into();
        row["cluster"] = cluster.map_or_else(|| super::clusters_of(group), ClusterName::to_string).into();
        row["broadcast"] = group.broadcast.into();
        if group.broadcast {
            return (row, None);
        }
    }
    match async { brokers.progress(&GroupName::new(&entry.name)?, cluster).await }.await {
        Ok(progress) => {
            Lag::add_to(Some(progress.lag), &mut row);
            (row, None)
        }
        Err(failure) => {
            row[PROBLEM] = failure.to_string().into();
            (row, Some(failure))
        }
    }
}
