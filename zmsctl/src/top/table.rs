//! The two tables, as people and programs get them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::estate::Estate;
use crate::live::{Figures, Kind};

pub(super) const TOPIC_COLUMNS: &[&str] =
    &["topic", "cluster", "instances", "rate", "failures", "p50Ms", "p99Ms", "maxMs"];
pub(super) const GROUP_COLUMNS: &[&str] =
    &["group", "cluster", "instances", "rate", "failures", "p50Ms", "p99Ms", "maxMs", "lag"];

/// What comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub(super) enum Sort {
    /// By name.
    Name,
    /// The busiest.
    #[default]
    Rate,
    /// The most failures.
    Failures,
    /// The slowest, by the 99th percentile.
    Latency,
    /// The groups that are behind the most.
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

    /// The column that decides.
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
pub(super) struct Tables {
    pub(super) topics: Vec<Value>,
    pub(super) groups: Vec<Value>,
    /// The reasons why some values are unknown.
    pub(super) problems: Vec<String>,
}

impl Tables {
    /// Includes only names that contain `filter`. `problems` has the kinds whose reports may be missing.
    pub(super) fn new(
        estate: &Estate,
        figures: &BTreeMap<(Kind, String), Figures>,
        problems: &BTreeMap<Kind, String>,
        filter: &str,
    ) -> Self {
        let mut tables = Self::default();
        tables.problems.extend(estate.trouble.iter().chain(problems.values()).cloned());
        tables.problems.dedup();
        let topics = estate.topics.keys().map(|name| (Kind::Topic, name.clone()));
        let groups = estate.groups.keys().map(|name| (Kind::Group, name.clone()));
        let keys: BTreeSet<_> = topics.chain(groups).chain(figures.keys().cloned()).collect();
        for key @ (kind, name) in keys.iter().filter(|(_, name)| name.contains(filter)) {
            let registered = estate.instances.get(key).copied();
            let is_idle = registered == Some(0) && !problems.contains_key(kind);
            let row = |names| row(names, figures.get(key), registered, is_idle);
            match kind {
                Kind::Topic => {
                    tables.topics.push(row(json!({ "topic": name, "cluster": estate.topics.get(name) })));
                }
                Kind::Group => {
                    let group = estate.groups.get(name);
                    let mut row = row(json!({ "group": name, "cluster": group.map(|it| &it.cluster) }));
                    row["lag"] = json!(group.and_then(|group| group.lag));
                    tables.groups.push(row);
                }
            }
        }
        tables
    }

    /// Largest first, names from A to Z; the other way round when `reversed`.
    pub(super) fn sorted(mut self, sort: Sort, reversed: Direction) -> Self {
        let order = |one: &Value, other: &Value| {
            let number = |row: &Value| row.get(sort.column()).and_then(Value::as_f64).unwrap_or(0.0);
            let instances = |row: &Value| row["instances"].as_u64().filter(|_| sort != Sort::Name);
            let order = number(other)
                .total_cmp(&number(one))
                .then_with(|| instances(other).cmp(&instances(one)))
                .then_with(|| name(one).cmp(name(other)));
            if reversed == Direction::Reversed { order.reverse() } else { order }
        };
        self.topics.sort_by(order);
        self.groups.sort_by(order);
        self
    }

    pub(super) fn json(self) -> Value {
        json!({ "topics": self.topics, "groups": self.groups })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Direction {
    #[default]
    Usual,
    Reversed,
}

impl Direction {
    pub(super) fn other(self) -> Self {
        match self {
            Self::Usual => Self::Reversed,
            Self::Reversed => Self::Usual,
        }
    }
}

fn name(row: &Value) -> &str {
    row.get("topic").or_else(|| row.get("group")).and_then(Value::as_str).unwrap_or_default()
}

/// Adds the measurements to a row. Without a report they are unknown, except that idle rates are zero.
fn row(mut row: Value, reported: Option<&Figures>, registered: Option<usize>, is_idle: bool) -> Value {
    // A client may register without reporting, or report without registering.
    row["instances"] = json!(registered.max(reported.map(|figures| figures.instances)));
    let idle_rate = is_idle.then_some(0.0);
    let numbers = [
        ("rate", reported.map(|figures| figures.rate).or(idle_rate)),
        ("failures", reported.map(|figures| figures.failures).or(idle_rate)),
        ("p50Ms", reported.map(|figures| figures.median_ms)),
        ("p99Ms", reported.map(|figures| figures.p99_ms)),
        ("maxMs", reported.map(|figures| figures.max_ms)),
    ];
    for (column, number) in numbers {
        row[column] = json!(number.map(|number| (number * 10.0).round() / 10.0));
    }
    row
}

#[cfg(test)]
mod tests {
    use super::{super::estate::Group, *};

    fn tables(filter: &str) -> Tables {
        let group = |lag| Group { cluster: "a".to_owned(), lag };
        let estate = Estate {
            topics: [("orders".to_owned(), "a".to_owned())].into(),
            groups: [("billing".to_owned(), group(Some(7))), ("audit".to_owned(), group(None))].into(),
            ..Estate::default()
        };
        let busy = |rate| Figures { instances: 2, rate, ..Figures::default() };
        let figures = [
            ((Kind::Topic, "orders".to_owned()), busy(10.04)),
            ((Kind::Topic, "refunds".to_owned()), busy(20.0)),
            ((Kind::Group, "billing".to_owned()), busy(9.0)),
        ];
        Tables::new(&estate, &figures.into(), &BTreeMap::new(), filter)
    }

    fn names(rows: &[Value]) -> Vec<&str> {
        rows.iter().map(name).collect()
    }

    #[test]
    fn groups_without_members_are_there_for_their_lag() {
        let all = tables("");
        assert_eq!(names(&all.groups), ["audit", "billing"]);
        assert_eq!((&all.groups[1]["lag"], &all.groups[0]["lag"]), (&json!(7), &Value::Null));
        assert_eq!((&all.topics[0]["rate"], &all.topics[1]["cluster"]), (&json!(10.0), &Value::Null));
        assert_eq!(names(&tables("ord").topics), ["orders"]);
    }

    #[test]
    fn the_largest_come_first_and_names_in_order() {
        assert_eq!(names(&tables("").sorted(Sort::Rate, Direction::Usual).topics), ["refunds", "orders"]);
        assert_eq!(names(&tables("").sorted(Sort::Rate, Direction::Reversed).topics), ["orders", "refunds"]);
        assert_eq!(names(&tables("").sorted(Sort::Name, Direction::Usual).groups), ["audit", "billing"]);
        assert_eq!(names(&tables("").sorted(Sort::Lag, Direction::Usual).groups), ["billing", "audit"]);
    }

    #[test]
    fn a_rate_without_a_report_is_zero_only_if_nothing_could_have_reported() {
        let rate = |registered, problems: &[(Kind, String)]| {
            let estate = Estate {
                topics: [("orders".to_owned(), "a".to_owned())].into(),
                instances: [((Kind::Topic, "orders".to_owned()), registered)].into(),
                ..Estate::default()
            };
            let tables = Tables::new(&estate, &BTreeMap::new(), &problems.iter().cloned().collect(), "");
            assert_eq!(
                (&tables.topics[0]["instances"], tables.problems.len()),
                (&json!(registered), problems.len())
            );
            tables.topics[0]["rate"].clone()
        };
        assert_eq!(rate(0, &[]), json!(0.0));
        assert_eq!(rate(2, &[]), Value::Null);
        assert_eq!(rate(0, &[(Kind::Topic, "no statistics".to_owned())]), Value::Null);
    }
}
