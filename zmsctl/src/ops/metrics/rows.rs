//! Joins the samples and the clients' statistics into one row for each topic and group.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tokio::time::Instant;

use super::collector::Snapshot;
use crate::ops::metrics::{ClientStats, Kind, Summary, Unknown};

/// The topics and groups that are registered or reported.
#[derive(Debug, Default)]
pub(crate) struct Tables {
    pub(crate) topics: Vec<Value>,
    pub(crate) groups: Vec<Value>,
    /// The reasons why some values are unknown.
    pub(crate) problems: Vec<String>,
    /// For each cluster, the first reason why offsets are unknown.
    pub(crate) offset_problems: BTreeMap<String, String>,
    /// Some rates need another sample, at this time.
    pub(crate) pending: Option<Instant>,
}

impl Tables {
    /// Includes only names that contain `filter`. `problems` has the kinds whose reports may be missing.
    pub(crate) fn new(
        snapshot: &Snapshot,
        stats: &BTreeMap<(Kind, String), ClientStats>,
        problems: &BTreeMap<Kind, Unknown>,
        filter: &str,
    ) -> Self {
        let mut tables = Self::default();
        tables.problems.extend(snapshot.error.iter().chain(problems.values().map(|it| &it.reason)).cloned());
        tables.problems.dedup();
        let keys: BTreeSet<_> = snapshot.observations.keys().chain(stats.keys()).collect();
        for key @ (kind, name) in keys.into_iter().filter(|(_, name)| name.contains(filter)) {
            let observed = snapshot.observations.get(key);
            let reported = stats.get(key).copied().unwrap_or_default();
            let reports = problems.get(kind).cloned().map_or(Ok(reported), Err);
            let summary = Summary::new(*kind, observed, &reports);
            tables.pending = tables.pending.max(summary.pending);
            let cluster = observed.and_then(|it| it.cluster.as_ref()).map(ToString::to_string);
            if let (Some(cluster), Some(Err(unknown)), None) =
                (&cluster, observed.map(|it| &it.rate), &snapshot.error)
            {
                tables.offset_problems.entry(cluster.clone()).or_insert_with(|| unknown.reason.clone());
            }
            let row = |names| row(names, summary, &reports.unwrap_or_default());
            match kind {
                Kind::Topic => tables.topics.push(row(json!({ "topic": name, "cluster": cluster }))),
                Kind::Group => {
                    let mut row = row(json!({ "group": name, "cluster": cluster }));
                    row["lag"] = json!(observed.and_then(|it| it.lag));
                    tables.groups.push(row);
                }
            }
        }
        tables
    }
}

/// Adds the measurements to a row.
fn row(mut row: Value, summary: Summary, reported: &ClientStats) -> Value {
    row["instances"] = json!(summary.instances);
    // A zero from some of the clients says nothing about the others.
    let [rate, failures] = [summary.rate, summary.failures]
        .map(|rate| rate.ok().filter(|it| !it.is_partial || it.per_second >= 0.05));
    let timed = |ms: f64| (ms > 0.0).then_some(ms);
    let numbers = [
        ("rate", rate.map(|rate| rate.per_second)),
        ("failures", failures.map(|failures| failures.per_second)),
        ("p50Ms", timed(reported.median_ms)),
        ("p99Ms", timed(reported.p99_ms)),
        ("maxMs", timed(reported.max_ms)),
    ];
    for (column, number) in numbers {
        row[column] = json!(number.map(|number| (number * 10.0).round() / 10.0));
    }
    row["source"] = json!(rate.map(|rate| rate.source));
    row
}
