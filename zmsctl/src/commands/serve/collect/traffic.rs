//! Samples the rows of `zmsctl top`, and adds them to the history.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, atomic::Ordering},
};

use serde_json::{Value, json};
use tokio::time::sleep;
use zms_sdk::ClusterName;

use super::{Collectors, Schedule, catch_panic};
use crate::{
    commands::serve::{
        history::{Sample, Subject},
        store::{
            ClusterState::{self, Down, Failing},
            Totals, Traffic,
        },
    },
    error::CommandError,
    ops::metrics::{Brokers, Kind, Sampler, StatsReader, Unknown, collector::Snapshot, rows::Tables},
    output::print::note,
    time::now_ms,
};

const NO_STATISTICS: &str = "failures and latency need the statistics topics (see zmsctl top --help)";

impl Collectors {
    pub(super) async fn sample_traffic(&self) {
        self.store.clusters.first_round().await;
        let mut sampler = None;
        let round = async || {
            let traffic = self.traffic(&mut sampler).await;
            match &traffic {
                Ok(traffic) => self.store.history.lock().record(now_ms(), samples(traffic)),
                Err(_) => self.store.history.lock().record_gap(now_ms()),
            }
            traffic
        };
        self.repeat(&self.store.traffic, Schedule::TRAFFIC, round).await;
    }

    async fn traffic(&self, sampler: &mut Option<(Sampler, Arc<Brokers>)>) -> Result<Traffic, CommandError> {
        let (registry, admin) = (self.registry().await?, self.admin().await?);
        // The first sample does not wait for a second probe, because the page is empty until then.
        let skipped: &[_] = if sampler.is_none() { &[Down, Failing] } else { &[Down] };
        let (sampler, brokers) = sampler.get_or_insert_with(|| {
            let brokers = Arc::new(Brokers::new(admin, self.context.timeout()));
            (Sampler::new(registry, Arc::clone(&brokers), self.window.window), brokers)
        });
        brokers.skip(self.clusters_in(skipped));
        let snapshot = Snapshot::collect(sampler, "").await?;

        let (stats, problems) = if let Some(reader) = &*self.statistics.lock() {
            (reader.snapshot(), reader.problems())
        } else {
            let missing = |kind| (kind, CommandError::Missing(NO_STATISTICS.to_owned()).into());
            (BTreeMap::new(), [Kind::Topic, Kind::Group].map(missing).into())
        };
        let Tables { topics, mut groups, mut problems, offset_problems, .. } =
            Tables::new(&snapshot, &stats, &problems, "");
        problems.extend(offset_problems.into_values());
        for group in &mut groups {
            let topics = group["group"].as_str().and_then(|name| snapshot.group_topics.get(name));
            group["topics"] = json!(topics.map_or(&[][..], Vec::as_slice));
        }
        let totals = totals(&topics, &groups);
        self.entries.store(totals.values().map(|it| it.topics + it.groups).sum(), Ordering::Relaxed);
        Ok(Traffic { topics, groups, totals, problems })
    }

    pub(super) fn clusters_in(&self, states: &[ClusterState]) -> HashMap<ClusterName, Unknown> {
        let clusters = self.store.clusters.get();
        let down = clusters.iter().filter(|cluster| states.contains(&cluster.state)).filter_map(|cluster| {
            let reason = format!("cluster {} does not answer, so its offsets are unknown", cluster.name);
            Some((ClusterName::new(&cluster.name).ok()?, CommandError::Unavailable(reason).into()))
        });
        down.collect()
    }

    /// Opens the statistics reader, and opens it again whenever a statistics topic is added or removed.
    pub(super) async fn read_statistics(&self) {
        let (mut opened, mut last_error) = (Vec::new(), None);
        loop {
            let update = catch_panic(async {
                let admin = self.admin().await?;
                let registered = StatsReader::registered(&admin).await?;
                if registered != opened {
                    let reader = if registered.is_empty() {
                        None
                    } else {
                        Some(StatsReader::open(&self.context, &admin, note).await?)
                    };
                    self.replace_statistics(reader).await;
                    opened = registered;
                }
                Ok(())
            });
            // The page already shows an outage of the registry.
            let error =
                update.await.err().filter(|_| self.store.is_connected()).map(|error| error.to_string());
            if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                note(&format!("warning: cannot read the clients' statistics: {error}"));
            }
            last_error = error;
            sleep(self.period(Schedule::CLIENTS)).await;
        }
    }

    pub(super) async fn replace_statistics(&self, reader: Option<StatsReader>) {
        let old = std::mem::replace(&mut *self.statistics.lock(), reader);
        if let Some(old) = old {
            old.close(self.context.timeout()).await;
        }
    }
}

/// Adds up the rates of each cluster's topics, and the lags of its groups.
fn totals(topics: &[Value], groups: &[Value]) -> BTreeMap<String, Totals> {
    let add = |sum: &mut Option<f64>, value: &Value| {
        if let Some(value) = value.as_f64() {
            *sum = Some(((sum.unwrap_or(0.0) + value) * 10.0).round() / 10.0);
        }
    };
    let mut totals = BTreeMap::<String, Totals>::new();
    for row in topics.iter().chain(groups) {
        let Some(cluster) = row["cluster"].as_str() else { continue };
        let total = totals.entry(cluster.to_owned()).or_default();
        if row.get("topic").is_some() {
            total.topics += 1;
            add(&mut total.rate, &row["rate"]);
        } else {
            total.groups += 1;
            add(&mut total.lag, &row["lag"]);
        }
    }
    totals
}

/// Leaves out names that are only reported, because anyone can write to the statistics topics.
fn samples(traffic: &Traffic) -> impl Iterator<Item = Sample<'_>> {
    let clusters = traffic.totals.iter().map(|(name, it)| (Subject::Cluster, name.as_str(), it.rate, it.lag));
    let tables = [(Subject::Topic, "topic", &traffic.topics), (Subject::Group, "group", &traffic.groups)];
    clusters.chain(tables.into_iter().flat_map(|(subject, key, rows)| {
        let registered = rows.iter().filter(|row| !row["cluster"].is_null());
        registered.filter_map(move |row| {
            Some((subject, row[key].as_str()?, row["rate"].as_f64(), row["lag"].as_f64()))
        })
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_total_is_unknown_only_if_all_of_its_values_are() {
        let topic = |cluster: Option<&str>, rate: Option<f64>| json!({ "topic": "t", "cluster": cluster, "rate": rate });
        let (a, b) = (Some("a"), Some("b"));
        let topics = [
            topic(a, Some(0.1)),
            topic(a, Some(0.2)),
            topic(a, None),
            topic(b, None),
            topic(None, Some(9.0)),
        ];
        let totals = totals(&topics, &[json!({ "group": "g", "cluster": "b", "rate": 5.0, "lag": 7 })]);
        assert_eq!(totals.len(), 2);
        assert_eq!(totals["a"], Totals { topics: 3, groups: 0, rate: Some(0.3), lag: None });
        assert_eq!(totals["b"], Totals { topics: 1, groups: 1, rate: None, lag: Some(7.0) });
    }
}
