//! Lists the topics that stay on a cluster when the registered ones have left it.

use futures_util::{StreamExt, stream};
use serde::Serialize;
use zms_core::zmsctl;
use zms_sdk_client::{ClusterName, TopicName};

use super::{Inventory, internal_names::has_internal_name};
use crate::{
    ops::{CONCURRENCY, brokers::Brokers, problem::Problem, registry::snapshot::Snapshot},
    text::plural,
};

/// The topics of a cluster, apart from the brokers' own.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Remainder {
    /// The topics that have no entry, unless they are known to be empty.
    pub(crate) unregistered: Vec<Staying>,
    /// Likewise, those whose entry names another cluster, although no migration has taken them there.
    pub(crate) namesakes: Vec<Staying>,
    /// The names of the topics whose entry names this cluster.
    pub(crate) registered: Vec<String>,
    /// The names of the topics that a migration has taken away.
    pub(crate) former_copies: Vec<String>,
    /// Whether the brokers have listed every topic.
    pub(crate) is_complete: bool,
}

#[derive(Debug, Serialize)]
pub(crate) struct Staying {
    pub(crate) name: String,
    /// The retained offsets, or `None` if they cannot be read.
    records: Option<u64>,
}

impl Inventory<'_> {
    pub(crate) async fn remainder(&self, cluster: &ClusterName) -> Result<Remainder, Problem> {
        let brokers = &self.cluster(cluster).await?.brokers;
        let listing = brokers.topics().await?;
        let snapshot = Snapshot::read(self.admin.registry()).await?;
        let mut remainder = Remainder { is_complete: listing.is_complete, ..Remainder::default() };
        let mut others = Vec::new();
        for name in listing.names {
            let has_left =
                snapshot.migrations.usable(&name).is_some_and(|nodes| nodes.is_leaving_or_has_left(cluster));
            if snapshot.topics.usable(&name).is_some_and(|entry| entry.cluster == *cluster) {
                remainder.registered.push(name);
            } else if has_left {
                remainder.former_copies.push(name);
            } else {
                others.push(name);
            }
        }
        let counted = stream::iter(others).map(|name| Staying::read(brokers, name)).buffered(CONCURRENCY);
        let mut others: Vec<_> = counted.collect().await;
        others.retain(|topic| topic.records != Some(0));
        (remainder.namesakes, remainder.unregistered) =
            others.into_iter().partition(|topic| snapshot.topics.contains(&topic.name));
        Ok(remainder)
    }
}

impl Staying {
    async fn read(brokers: &Brokers, name: String) -> Self {
        let Ok(topic) = TopicName::new(&name) else { return Self { name, records: None } };
        let logs =
            brokers.request("cannot read the offsets", move |it| it.admin.log_ranges(&topic, it.timeout));
        let records = logs.await.ok().map(|logs| logs.iter().map(|log| log.high.abs_diff(log.low)).sum());
        Self { name, records }
    }
}

impl Remainder {
    /// Names every topic whose records no migration has covered.
    pub(crate) fn describe(&self, cluster: &ClusterName) -> Vec<String> {
        let mut lines = Vec::new();
        for (topics, reason) in
            [(&self.unregistered, "not in the registry"), (&self.namesakes, "registered on another cluster")]
        {
            let describe = |Staying { name, records }: &Staying| match records {
                Some(count) => format!("{name} ({})", plural(*count, "record")),
                None => format!("{name} (not counted)"),
            };
            let names: Vec<_> = topics.iter().map(describe).collect();
            if !names.is_empty() {
                let count = plural(names.len(), "topic");
                lines.push(format!("{reason}, and left on {cluster}: {count}: {}", names.join(", ")));
            }
        }
        if !self.is_complete {
            lines.push(format!("{cluster} may have further topics, which this principal may not describe"));
        }
        lines
    }
}

/// Returns the command that registers these topics of a cluster. The import takes a topic with an internal
/// name only if a pattern spells it out.
pub(crate) fn import_command<'a>(cluster: &ClusterName, topics: impl IntoIterator<Item = &'a str>) -> String {
    let (internal, ordinary): (Vec<_>, Vec<_>) = topics.into_iter().partition(|name| has_internal_name(name));
    let all = (!internal.is_empty() && !ordinary.is_empty()).then_some("*");
    zmsctl!("cluster import {}", cluster).each("--match {}", all.into_iter().chain(internal)).into()
}
