//! Joins the samples and the clients' statistics into one row for each topic and group.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use tokio::time::Instant;

use super::collector::Snapshot;
use crate::ops::{
    backlog::{lag::Bound, target::Kind},
    monitoring::traffic::{ClientStats, Summary},
    problem::Problem,
};

/// The topics and groups that are registered or reported.
#[derive(Debug, Default)]
pub(crate) struct Rows {
    pub(crate) topics: Vec<TopicRow>,
    pub(crate) groups: Vec<GroupRow>,
    /// The reasons why some values are unknown.
    pub(crate) problems: Vec<String>,
    /// For each cluster, the first reason why offsets are unknown.
    pub(crate) offset_problems: BTreeMap<String, String>,
    /// Some rates need another sample, at this time.
    pub(crate) pending: Option<Instant>,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct TopicRow {
    pub(crate) topic: String,
    #[serde(flatten)]
    pub(crate) figures: Figures,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct GroupRow {
    pub(crate) group: String,
    #[serde(flatten)]
    pub(crate) figures: Figures,
    pub(crate) lag: Option<i64>,
    #[serde(rename = "lagBound")]
    pub(crate) lag_bound: Option<Bound>,
    #[serde(skip)]
    pub(crate) is_broadcast: bool,
    /// Only `serve` lists them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) topics: Option<Vec<String>>,
}

/// The measurements of a topic or group. An unknown one is `None`.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Figures {
    /// `None` for a name that clients report, and that is not registered.
    pub(crate) cluster: Option<String>,
    pub(crate) instances: Option<usize>,
    pub(crate) rate: Option<f64>,
    pub(crate) failures: Option<f64>,
    pub(crate) p50_ms: Option<f64>,
    pub(crate) p99_ms: Option<f64>,
    pub(crate) max_ms: Option<f64>,
    pub(crate) source: Option<&'static str>,
}

impl Rows {
    /// Includes only names that contain `filter`. `problems` has the kinds whose reports may be missing.
    pub(crate) fn new(
        snapshot: &Snapshot,
        stats: &BTreeMap<(Kind, String), ClientStats>,
        problems: &BTreeMap<Kind, Problem>,
        filter: &str,
    ) -> Self {
        let mut tables = Self::default();
        tables.problems.extend(snapshot.error.iter().chain(problems.values().map(|it| &it.message)).cloned());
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
                tables.offset_problems.entry(cluster.clone()).or_insert_with(|| unknown.message.clone());
            }
            let figures = Figures::new(cluster, summary, &reports.unwrap_or_default());
            match kind {
                Kind::Topic => tables.topics.push(TopicRow { topic: name.clone(), figures }),
                Kind::Group => {
                    let lag = observed.and_then(|it| it.lag);
                    tables.groups.push(GroupRow {
                        group: name.clone(),
                        figures,
                        lag: lag.map(|it| it.count),
                        lag_bound: lag.and_then(|it| it.bound),
                        is_broadcast: observed.is_some_and(|it| it.is_broadcast),
                        topics: None,
                    });
                }
            }
        }
        tables
    }
}

impl GroupRow {
    /// Returns whether some or all of the group's lag could not be read.
    pub(crate) fn is_lag_partial(&self) -> bool {
        let lacks_a_cluster = matches!(self.lag_bound, Some(Bound::AtLeast | Bound::About));
        lacks_a_cluster || (self.lag.is_none() && !self.is_broadcast)
    }

    #[expect(clippy::cast_precision_loss, reason = "a lag is far below 2^53")]
    pub(crate) fn lag_as_f64(&self) -> Option<f64> {
        self.lag.map(|lag| lag as f64)
    }
}

impl Figures {
    fn new(cluster: Option<String>, summary: Summary, reported: &ClientStats) -> Self {
        // A zero from some of the clients says nothing about the others.
        let [rate, failures] = [summary.rate, summary.failures]
            .map(|rate| rate.ok().filter(|it| !it.is_partial || it.per_second >= 0.05));
        let rounded = |number: f64| (number * 10.0).round() / 10.0;
        let timed = |ms: f64| (ms > 0.0).then(|| rounded(ms));
        Self {
            cluster,
            instances: summary.instances,
            rate: rate.map(|rate| rounded(rate.per_second)),
            failures: failures.map(|failures| rounded(failures.per_second)),
            p50_ms: timed(reported.median_ms),
            p99_ms: timed(reported.p99_ms),
            max_ms: timed(reported.max_ms),
            source: rate.map(|rate| rate.source),
        }
    }
}
