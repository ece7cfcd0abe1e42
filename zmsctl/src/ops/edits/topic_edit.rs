//! Edits the entries of topics, and finds what an edit has changed for their clients.

use std::collections::BTreeMap;

use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::admin::{Admin, AdminError, Format, Safety, TopicMeta};

use crate::ops::{
    backlog::stranded::{TopicChange, clusters_of},
    migration::failover::show_effective_standby,
};

/// The outcome of one edit of several topics.
pub(crate) struct TopicEdit {
    /// The new entry of each topic, in the order of the names.
    pub(crate) results: Vec<Result<TopicMeta, AdminError>>,
    /// The topics whose entries were written.
    pub(crate) changes: BTreeMap<TopicName, TopicChange>,
    /// The topics that ZMS's Java clients can read, and that name other clusters now.
    pub(crate) rerouted: Vec<TopicName>,
}

/// Applies `edit` to each topic. A failure of one does not affect the others.
pub(crate) async fn set(
    admin: &Admin,
    names: &[TopicName],
    safety: Safety,
    edit: impl Fn(&mut TopicMeta),
) -> TopicEdit {
    let clusters = |topic: &TopicMeta| clusters_of(&topic.cluster, topic.gate.as_ref());
    let mut before = BTreeMap::new();
    let change = |name: &TopicName, topic: &mut TopicMeta| {
        before.insert(name.clone(), clusters(topic));
        edit(topic);
    };
    let mut results = admin.set_topics(names, safety, change).await;
    let mut changes = BTreeMap::new();
    let mut rerouted = Vec::new();
    for (name, result) in names.iter().zip(&mut results) {
        let (Ok(topic), Some(before)) = (result, before.get(name)) else { continue };
        show_effective_standby(admin, name, topic).await;
        let after = clusters(topic);
        if topic.format() == Format::Properties && *before != after {
            rerouted.push(name.clone());
        }
        changes.insert(name.clone(), TopicChange { meta: topic.clone(), left: before - &after });
    }
    TopicEdit { results, changes, rerouted }
}

/// A group that is not on its topic's cluster.
pub(crate) struct UnswitchedGroup {
    pub(crate) group: String,
    pub(crate) topic: TopicName,
    pub(crate) old: ClusterName,
}

/// Returns the groups of `topics` that are not on `cluster`.
pub(crate) async fn unswitched_groups(
    admin: &Admin,
    topics: &[TopicName],
    cluster: &ClusterName,
) -> Result<Vec<UnswitchedGroup>, AdminError> {
    let groups = admin.groups().await?.into_iter().filter_map(|entry| Some((entry.name, entry.meta.ok()??)));
    let groups =
        groups.flat_map(|(name, group)| group.per_topic().into_iter().map(move |view| (name.clone(), view)));
    let unswitched = groups.filter(|(_, group)| group.cluster != *cluster && topics.contains(&group.topic));
    Ok(unswitched
        .map(|(name, group)| UnswitchedGroup { group: name, topic: group.topic, old: group.cluster })
        .collect())
}
