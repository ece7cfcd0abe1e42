//! Sorts the rows of the topic and group tables.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tokio::time::Instant;

use crate::ops::{backlog::lag::Lag, monitoring::traffic::rows::Rows};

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

    pub(crate) fn column(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::Rate => "rate",
            Self::Failures => "failures",
            Self::Latency => "p99Ms",
            Self::Lag => "lag",
        }
    }
}

/// The [`Rows`] by column name, which is how the screen sorts and lays them out.
#[derive(Debug, Default)]
pub(super) struct Tables {
    pub(super) topics: Vec<Value>,
    pub(super) groups: Vec<Value>,
    pub(super) problems: Vec<String>,
    pub(super) offset_problems: BTreeMap<String, String>,
    pub(super) pending: Option<Instant>,
}

impl From<Rows> for Tables {
    fn from(Rows { topics, groups, problems, offset_problems, pending }: Rows) -> Self {
        let topics = topics.iter().map(|row| json!(row)).collect();
        let groups = groups.iter().map(|row| json!(row)).collect();
        Self { topics, groups, problems, offset_problems, pending }
    }
}

impl Tables {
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

    /// Marks the lags that are inexact. They can no longer be sorted afterwards.
    pub(super) fn marked(mut self) -> Self {
        self.groups.iter_mut().for_each(Lag::mark);
        self
    }

    pub(crate) fn json(&self) -> Value {
        json!({ "topics": self.topics, "groups": self.groups })
    }
}

fn name(row: &Value) -> &str {
    row.get("topic").or_else(|| row.get("group")).and_then(Value::as_str).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ops::{
        backlog::{rate::OffsetRate, target::Kind},
        monitoring::traffic::{ClientStats, Observation, collector::Snapshot},
    };

    fn tables(filter: &str) -> Tables {
        let observed = |kind, name: &str, instances, lag| {
            let (cluster, rate) = ("a".parse().ok(), Ok(OffsetRate::PerSecond(10.0)));
            (
                (kind, name.to_owned()),
                Observation {
                    cluster,
                    instances: Some(instances),
                    broadcasters: 0,
                    is_broadcast: false,
                    lag: Option::map(lag, Lag::exact),
                    rate,
                },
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
        Rows::new(&snapshot, &stats.into(), &BTreeMap::new(), filter).into()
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
            "failures": null, "p50Ms": null, "p99Ms": null, "maxMs": null, "lag": 7, "lagBound": null });
        assert_eq!(tables("billing").groups, [expected]);
    }
}
