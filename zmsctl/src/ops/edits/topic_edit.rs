//! Edits the entries of topics, and finds what an edit has changed for their clients.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt, stream};

use zms_core::metadata::path;
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::admin::{Admin, AdminError, Format, Safety, SwitchOffsets, TopicMeta};

use crate::ops::{
    backlog::{
        offset_reader::OffsetReader,
        rate::Offsets,
        stranded::{TopicChange, clusters_of},
        target::Target,
    },
    migration::failover::show_effective_standby,
};

const CONCURRENT_READS: usize = 32;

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
    (safety, timeout): (Safety, Duration),
    edit: impl Fn(&mut TopicMeta),
) -> TopicEdit {
    let offsets = switch_offsets(admin, names, timeout, &edit).await;
    let clusters = |topic: &TopicMeta| clusters_of(&topic.cluster, topic.gate.as_ref());
    let mut before = BTreeMap::new();
    let change = |name: &TopicName, topic: &mut TopicMeta| {
        before.insert(name.clone(), clusters(topic));
        edit(topic);
    };
    let mut results = admin.switch_topics(names, safety, &offsets, change).await;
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

/// Reads the log ends of the topics that `edit` returns to a cluster, or whose gray release it ends. A switch
/// goes ahead without them, and readers then take all records of that cluster for its newer ones.
async fn switch_offsets(
    admin: &Admin,
    names: &[TopicName],
    timeout: Duration,
    edit: &impl Fn(&mut TopicMeta),
) -> SwitchOffsets {
    let target = async |name: &TopicName| {
        let before = admin.topic(name).await.ok()?;
        let mut after = before.clone();
        edit(&mut after);
        let ends_gray_release = before.gate.is_some() && before.gate != after.gate;
        let may_return = before.cluster != after.cluster
            && admin.registry().read(&path::migration_history(name)).await.is_ok_and(|node| node.is_some());
        after.gate = None;
        (ends_gray_release || may_return).then(|| Target::topic(name.clone(), after))
    };
    let targets: Vec<_> = stream::iter(names).map(target).buffered(CONCURRENT_READS).collect().await;
    let targets: Vec<_> = targets.into_iter().flatten().collect();
    let samples = OffsetReader::new(admin.clone(), timeout).sample(&targets).await;
    let ends = targets.iter().zip(samples).filter_map(|(target, mut readings)| {
        match readings.sample.clusters.remove(&target.cluster)? {
            Offsets::LogEnds(ends) => Some((target.topic.clone(), ends)),
            Offsets::Group { .. } => None,
        }
    });
    ends.collect()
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
