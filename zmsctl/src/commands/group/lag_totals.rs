//! `zmsctl group lag` with a wildcard: the total lag of each matching group.

use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use serde_json::{Value, json};
use zms_sdk::{
    ClusterName, GroupName,
    admin::{Admin, Entry, GroupMeta},
};

use crate::{
    error::CommandError,
    metrics::Brokers,
    output::view::{PROBLEM, View, list},
    pattern,
};

const COLUMNS: &[&str] = &["group", "topic", "cluster", "broadcast", "lag"];
const CONCURRENT_GROUPS: usize = 16;

/// Returns the groups that match `name`, or `None` if it is the name of one group.
pub(super) async fn matching(
    admin: &Admin,
    name: &GroupName,
) -> Result<Option<Vec<Entry<GroupMeta>>>, CommandError> {
    if !pattern::has_wildcard(name.as_str()) {
        return Ok(None);
    }
    let groups = pattern::matching(name.as_str(), admin.group_entries().await?);
    match groups.as_slice() {
        [] => Err(CommandError::Missing(format!("no group matches {name}; `zmsctl group list` shows all"))),
        [only] if only.name == name.as_str() => Ok(None),
        _ => Ok(Some(groups)),
    }
}

/// A group whose lag cannot be read gets a problem in its row, and sets the exit code.
pub(super) async fn run(
    admin: Admin,
    groups: Vec<Entry<GroupMeta>>,
    cluster: Option<&ClusterName>,
    timeout: Duration,
) -> View {
    let brokers = Brokers::new(admin, timeout);
    let rows = stream::iter(groups).map(|entry| row(&brokers, entry, cluster)).buffered(CONCURRENT_GROUPS);
    let (rows, failures): (Vec<_>, Vec<_>) = rows.unzip().await;
    let failures: Vec<CommandError> = failures.into_iter().flatten().collect();
    let failure = failures.first().map(|first| CommandError::WithCode {
        message: format!(
            "the lag of {} of {} groups is unknown; see the PROBLEM column",
            failures.len(),
            rows.len()
        ),
        code: first.code(),
    });
    View::Report { text: list(COLUMNS, &rows), value: Value::Array(rows), failure }
}

async fn row(
    brokers: &Brokers,
    entry: Entry<GroupMeta>,
    cluster: Option<&ClusterName>,
) -> (Value, Option<CommandError>) {
    let mut row =
        json!({ "group": entry.name, "topic": null, "cluster": null, "broadcast": null, "lag": null });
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
            row["lag"] = progress.lag.into();
            (row, None)
        }
        Err(failure) => {
            row[PROBLEM] = failure.to_string().into();
            (row, Some(failure))
        }
    }
}
