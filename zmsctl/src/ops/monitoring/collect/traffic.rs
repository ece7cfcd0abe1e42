//! Samples the rows of `zmsctl top`, and adds them to the history.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, atomic::Ordering},
};

use tokio::time::sleep;
use zms_sdk_client::ClusterName;

use super::{Collectors, Schedule, catch_panic};
use crate::{
    error::CommandError,
    ops::{
        backlog::{offset_reader::OffsetReader, target::Kind},
        monitoring::{
            history::{Sample, Subject},
            store::{
                ClusterState::{self, Down, Failing},
                Totals, Traffic,
            },
            traffic::{
                Sampler, StatsReader,
                collector::Snapshot,
                rows::{GroupRow, Rows, TopicRow},
            },
        },
        problem::Problem,
    },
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

    async fn traffic(
        &self,
        sampler: &mut Option<(Sampler, Arc<OffsetReader>)>,
    ) -> Result<Traffic, CommandError> {
        let (registry, admin) = (self.registry().await?, self.admin().await?);
        // The first sample does not wait for a second probe, because the page is empty until then.
        let skipped: &[_] = if sampler.is_none() { &[Down, Failing] } else { &[Down] };
        let (sampler, brokers) = sampler.get_or_insert_with(|| {
            let brokers = Arc::new(OffsetReader::new(admin, self.context.timeout()));
            (Sampler::new(registry, Arc::clone(&brokers), self.window), brokers)
        });
        brokers.skip(self.clusters_in(skipped));
        let snapshot = Snapshot::collect(sampler, "").await?;

        let (stats, problems) = if let Some(reader) = &*self.statistics.lock() {
            (reader.snapshot(), reader.problems())
        } else {
            let missing = |kind| (kind, CommandError::Missing(NO_STATISTICS.to_owned()).into());
            (BTreeMap::new(), [Kind::Topic, Kind::Group].map(missing).into())
        };
        let Rows { topics, mut groups, mut problems, offset_problems, .. } =
            Rows::new(&snapshot, &stats, &problems, "");
        problems.extend(offset_problems.into_values());
        for group in &mut groups {
            group.topics = Some(snapshot.group_topics.get(&group.group).cloned().unwrap_or_default());
        }
        let totals = totals(&topics, &groups);
        self.entries.store(totals.values().map(|it| it.topics + it.groups).sum(), Ordering::Relaxed);
        Ok(Traffic { topics: topics.into(), groups: groups.into(), totals, problems })
    }

    pub(super) fn clusters_in(&self, states: &[ClusterState]) -> HashMap<ClusterName, Problem> {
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
                        Some(StatsReader::open(&self.context, &admin, self.note).await?)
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
                (self.note)(&format!("warning: cannot read the clients' statistics: {error}"));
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
fn totals(topics: &[TopicRow], groups: &[GroupRow]) -> BTreeMap<String, Totals> {
    let add = |sum: &mut Option<f64>, value: Option<f64>| {
        if let Some(value) = value {
            *sum = Some(((sum.unwrap_or(0.0) + value) * 10.0).round() / 10.0);
        }
    };
    let mut totals = BTreeMap::<String, Totals>::new();
    for TopicRow { figures, .. } in topics {
        let Some(cluster) = &figures.cluster else { continue };
        let total = totals.entry(cluster.clone()).or_default();
        total.topics += 1;
        add(&mut total.rate, figures.rate);
        total.is_rate_partial |= figures.rate.is_none();
    }
    for row in groups {
        let Some(cluster) = &row.figures.cluster else { continue };
        let total = totals.entry(cluster.clone()).or_default();
        total.groups += 1;
        add(&mut total.lag, row.lag_as_f64());
        total.is_lag_partial |= row.is_lag_partial();
    }
    totals
}

/// Leaves out names that are only reported, because anyone can write to the statistics topics. An incomplete
/// sum is unknown here, because a chart would show it as a drop.
fn samples(traffic: &Traffic) -> impl Iterator<Item = Sample<'_>> {
    let clusters = traffic.totals.iter().map(|(name, total)| {
        let (rate, lag) =
            (total.rate.filter(|_| !total.is_rate_partial), total.lag.filter(|_| !total.is_lag_partial));
        (Subject::Cluster, name.as_str(), rate, lag)
    });
    let topics = traffic.topics.iter().filter(|row| row.figures.cluster.is_some());
    let topics = topics.map(|row| (Subject::Topic, row.topic.as_str(), row.figures.rate, None));
    let groups = traffic.groups.iter().filter(|row| row.figures.cluster.is_some());
    let groups = groups.map(|row| {
        (
            Subject::Group,
            row.group.as_str(),
            row.figures.rate,
            row.lag_as_f64().filter(|_| !row.is_lag_partial()),
        )
    });
    clusters.chain(topics).chain(groups)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ops::{backlog::lag::Bound, monitoring::traffic::rows::Figures};

    #[test]
    fn a_total_is_unknown_only_if_all_of_its_values_are() {
        let figures = |cluster: Option<&str>, rate| Figures {
            cluster: cluster.map(str::to_owned),
            rate,
            ..Figures::default()
        };
        let topics = [
            (Some("a"), Some(0.1)),
            (Some("a"), Some(0.2)),
            (Some("a"), None),
            (Some("b"), None),
            (None, Some(9.0)),
        ]
        .map(|(cluster, rate)| TopicRow { topic: "t".to_owned(), figures: figures(cluster, rate) });
        let group = GroupRow { figures: figures(Some("b"), Some(5.0)), lag: Some(7), ..GroupRow::default() };
        let totals = totals(&topics, &[group]);
        assert_eq!(totals.len(), 2);
        let partial = Totals { is_rate_partial: true, ..Totals::default() };
        assert_eq!(totals["a"], Totals { topics: 3, rate: Some(0.3), ..partial });
        assert_eq!(totals["b"], Totals { topics: 1, groups: 1, lag: Some(7.0), ..partial });
    }

    #[test]
    fn the_chart_has_a_gap_where_a_sum_of_lags_is_incomplete() {
        let group = |lag, lag_bound, is_broadcast| {
            let figures = Figures { cluster: Some("a".to_owned()), ..Figures::default() };
            GroupRow { figures, lag, lag_bound, is_broadcast, ..GroupRow::default() }
        };
        let charted = |other: GroupRow| {
            let groups = vec![group(Some(7), None, false), other];
            let totals = totals(&[], &groups);
            let traffic =
                Traffic { topics: Vec::new().into(), groups: groups.into(), totals, problems: Vec::new() };
            samples(&traffic).next().unwrap().3
        };
        assert_eq!(charted(group(Some(1), Some(Bound::AtMost), false)), Some(8.0));
        assert_eq!(charted(group(None, None, true)), Some(7.0));
        assert_eq!(charted(group(None, None, false)), None);
        assert_eq!(charted(group(Some(1), Some(Bound::AtLeast), false)), None);
    }
}
