//! Reports unread records on clusters that neither a topic nor its group points to.

use std::collections::BTreeSet;

use zms_sdk_client::{ClusterName, GroupName};

use super::{Request, finding::Finding, snapshot::RegistrySnapshot, subject::Subject};
use crate::{
    context::Context,
    ops::backlog::stranded::{Query, clusters_of, search},
};

/// Filters by `args` because the snapshot's scope holds only the clusters that routes name.
pub(super) async fn check(context: &Context, snapshot: &RegistrySnapshot, args: &Request) -> Vec<Finding> {
    let clusters: BTreeSet<_> = match &args.cluster {
        Some(cluster) => [cluster.clone()].into(),
        None => snapshot.clusters.names().filter_map(|name| ClusterName::new(name).ok()).collect(),
    };
    let groups = snapshot
        .groups
        .names()
        .flat_map(|name| snapshot.group_per_topic(name).into_iter().map(move |group| (name, group)));
    let groups = groups.filter(|(_, group)| args.topic.as_ref().is_none_or(|only| *only == group.topic));
    let queries = groups.filter_map(|(name, group)| {
        let topic = snapshot.topic(group.topic.as_str())?;
        let others = &clusters - &clusters_of(&topic.cluster, topic.gate.as_ref());
        Some(Query::for_clusters(&GroupName::new(name).ok()?, &group, topic, &others))
    });
    let report = search(context, queries.flatten().collect(), context.timeout()).await;
    let unread = report.unread.iter().map(|unread| {
        let finding = if unread.is_stranded() { Finding::warning } else { Finding::note };
        finding(Subject::new("group", &unread.query.group), unread.summary())
            .means(unread.meaning())
            .action(unread.action())
    });
    let unknown = report.unknown.iter().map(|(cluster, unknown)| {
        Finding::warning(Subject::new("cluster", &cluster), unknown.summary())
            .without_reading(cluster.as_str())
            .means("a manual switch may have left records there")
            .action("fix the cause and run this again; after a timeout, use a longer --wait or one --topic")
    });
    unread.chain(unknown).collect()
}
