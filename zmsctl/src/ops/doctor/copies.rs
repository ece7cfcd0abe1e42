//! Reports what lies on the clusters that a topic does not use: its dead letters, and other teams' topics of
//! its name.

use futures_util::{StreamExt, future::join_all, stream};
use zms_core::{migration::Owner, zmsctl};
use zms_sdk_client::{ClusterName, TopicName};

use super::{
    Request,
    finding::Finding,
    snapshot::{RegistrySnapshot, uses},
    subject::Subject,
};
use crate::{
    context::Context,
    ops::{CONCURRENCY, brokers::endpoint::has_engine, inventory::Inventory, problem::Problem},
};

/// Other checks report a cluster or an entry that cannot be read.
pub(super) async fn check(context: &Context, snapshot: &RegistrySnapshot, args: &Request) -> Vec<Finding> {
    let Ok(inventory) = &Inventory::new(context).await else { return Vec::new() };
    let clusters = snapshot.clusters.names().filter_map(|name| ClusterName::new(name).ok()).filter(|name| {
        args.cluster.as_ref().is_none_or(|only| only == name)
            && snapshot.connectable_cluster(name.as_str()).is_some_and(|meta| has_engine(name, meta))
    });
    let checks = clusters.map(|cluster| async move {
        let is_elsewhere = |topic: &TopicName| {
            args.topic.as_ref().is_none_or(|only| only == topic)
                && snapshot.topic(topic.as_str()).is_some_and(|entry| !uses(entry, cluster.as_str()))
        };
        let topics = snapshot.topics.names().filter_map(|name| name.parse().ok()).filter(is_elsewhere);
        on_cluster(inventory, &cluster, topics.collect()).await.unwrap_or_default()
    });
    join_all(checks).await.into_iter().flatten().collect()
}

async fn on_cluster(
    inventory: &Inventory<'_>,
    cluster: &ClusterName,
    mut topics: Vec<TopicName>,
) -> Result<Vec<Finding>, Problem> {
    if topics.is_empty() {
        return Ok(Vec::new());
    }
    let existing = inventory.cluster(cluster).await?.brokers.topics().await?.names;
    topics.retain(|topic| existing.contains(topic.as_str()));
    let namesakes = stream::iter(&topics).map(|topic| async move {
        namesake(inventory, topic, cluster).await.unwrap_or_else(|problem| {
            let found = format!("the owner of the topic of this name on {cluster} is unknown: {problem}");
            Some(
                Finding::note(Subject::new("topic", &topic), found)
                    .means("it may belong to another application")
                    .action("correct that cause, and run this again"),
            )
        })
    });
    let mut findings: Vec<_> = namesakes.buffered(CONCURRENCY).filter_map(async |it| it).collect().await;
    let users = inventory.users().await?;
    let takes_letters = |topic: &TopicName| topics.contains(topic) && users.dead_letters_in(topic).is_some();
    for left in inventory.left_behind(cluster, takes_letters).await? {
        let finding = Finding::note(Subject::new("cluster", &cluster), left.describe(cluster));
        findings.push(
            finding
                .means("`zmsctl dlq` finds them only while this cluster is registered")
                .action(left.remedy(cluster)),
        );
    }
    Ok(findings)
}

async fn namesake(
    inventory: &Inventory<'_>,
    name: &TopicName,
    cluster: &ClusterName,
) -> Result<Option<Finding>, Problem> {
    let topic = inventory.topic(name).await?;
    let is_standby = topic.has_standby(cluster);
    // The check of fences reports a former copy that has changed.
    if !is_standby && topic.is_expected_on(cluster) {
        return Ok(None);
    }
    let Some((copy, home)) = inventory.copy(&topic, cluster).await?.zip(topic.home()) else {
        return Ok(None);
    };
    if inventory.owner(&copy).await? != Owner::Other
        || inventory.cluster(home).await?.brokers.id == copy.cluster.brokers.id
    {
        return Ok(None);
    }
    let subject = Subject::new("topic", &name);
    let found = format!("a topic of this name on {cluster} is in use, and nothing shows that it is ours");
    let finding = if is_standby {
        Finding::warning(subject, found)
            .means("that cluster is the standby, so a failover would write to that topic")
    } else {
        Finding::note(subject, found).means("the topic can neither migrate there nor have its standby there")
    };
    Ok(Some(
        finding.action(format!("if it is ours: `{}`", zmsctl!("topic set {} --adopt {}", name, cluster))),
    ))
}
