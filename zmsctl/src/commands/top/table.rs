//! Builds and sorts the rows of the topic and group tables.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tokio::time::Instant;

use super::collector::Snapshot;
use crate::ops::metrics::{ClientStats, Kind, Summary, Unknown};

pub(super) const TOPIC_COLUMNS: &[&str] =
    &["topic", "cluster", "instances", "rate", "source", "failures", "p50Ms", "p99Ms", "maxMs"];
pub(super) const GROUP_COLUMNS: &[&str] =
    &["group", "cluster", "instances", "rate", "source", "failures", "p50Ms", "p99Ms", "maxMs", "lag"];

/// The sort order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub(super) enum Sort {
    /// By name.
    Name,
    /// Highest rate first.
    #[default]
    Rate,
    /// Highest failure rate first.
    Failures,
    /// Highest p99 latency first.
    Latency,
    /// Highest lag first.
    Lag,
}

impl Sort {
    pub(super) fn next(self) -> Self {
        match self {
            Self::Name => Self::Rate,
            Self::Rate => Self::Failures,
            Self::Failures => Self::Latency,
            Self::Latency => Self::Lag,
            Self::Lag => Self::Name,
        }
    }

    pub(super) fn column(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::Rate => "rate",
            Self::Failures => "failures",
            Self::Latency => "p99Ms",
            Self::Lag => "lag",
        }
    }
}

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
    pub(super) pending: Option<Instant>,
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

    /// Sorts numbers in descending and names in ascending order, unless `is_reversed`.
    pub(super) fn sorted(mut self, sort: Sort, is_reversed: bool) -> Self {
        let order = |one: &Value, other: &Value| {
            let number = |row: &Value| row.get(sort.column()).and_then(Value::as_f64).unwrap_or(0.0);
            let instances = |row: &Value| row["instances"].as_u64().filter(|_| sort != Sort::Name);
            let order = number(other)
                .total_cmp(&number(one))
                .then_with(|| instances(other).cmp(&instances(one)))
                .then_with(|| name(one).cmp(name(other)));
            if is_reversed { order.reverse() } else { order }
        };
        self.topics.sort_by(order);
        self.groups.sort_by(order);
        self
    }

    pub(super) fn json(self) -> Value {
        json!({ "topics": self.topics, "groups": self.groups })
    }
}

fn name(row: &Value) -> &str {
    row.get("topic").or_else(|| row.get("group")).and_then(Value::as_str).unwrap_or_default()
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ops::metrics::{Observation, OffsetRate};

    fn tables(filter: &str) -> Tables {
        let observed = |kind, name: &str, instances, lag| {
            let (cluster, rate) = ("a".parse().ok(), Ok(OffsetRate::PerSecond(10.0)));
            (
                (kind, name.to_owned()),
                Observation { cluster, instances: Some(instances), broadcasters: 0, lag, rate },
            )
        };
        let observations = [
            observed(Kind::Topic, "orders", 2, None),
            observed(Kind::Group, "billing", 3, Some(7)),
            observed(Kind::Group, "audit", 0, None),
        ];
        let snapshot = Snapshot { observations: observations.into(), ..Snapshot::default() };
        let busy = |rate| ClientStats { instances: 2, rate, ..ClientStats::default() };
        let stats = [
            ((Kind::Topic, "orders".to_owned()), busy(10.04)),
            ((Kind::Topic, "refunds".to_owned()), busy(20.0)),
            ((Kind::Group, "billing".to_owned()), busy(9.0)),
        ];
        Tables::new(&snapshot, &stats.into(), &BTreeMap::new(), filter)
    }

    fn names(rows: &[Value]) -> Vec<&str> {
        rows.iter().map(name).collect()
    }

    #[test]
    fn groups_without_members_are_listed() {
        let all = tables("");
        assert_eq!(names(&all.groups), ["audit", "billing"]);
        assert_eq!((&all.groups[1]["lag"], &all.groups[0]["lag"]), (&json!(7), &Value::Null));
        assert_eq!((&all.topics[0]["rate"], &all.topics[1]["cluster"]), (&json!(10.0), &Value::Null));
        assert_eq!(names(&tables("ord").topics), ["orders"]);
    }

    #[test]
    fn sorts_numbers_descending_and_names_ascending() {
        assert_eq!(names(&tables("").sorted(Sort::Rate, false).topics), ["refunds", "orders"]);
        assert_eq!(names(&tables("").sorted(Sort::Rate, true).topics), ["orders", "refunds"]);
        assert_eq!(names(&tables("").sorted(Sort::Name, false).groups), ["audit", "billing"]);
        assert_eq!(names(&tables("").sorted(Sort::Lag, false).groups), ["billing", "audit"]);
    }

    #[test]
    fn unknown_values_of_a_mixed_group_are_null() {
        let expected = json!({ "group": "billing", "cluster": "a", "instances": 3, "rate": 10.0, "source": "offsets",
            "failures": null, "p50Ms": null, "p99Ms": null, "maxMs": null, "lag": 7 });
        assert_eq!(tables("billing").groups, [expected]);
    }
}
