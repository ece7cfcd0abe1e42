//! Checks that a manual change of cluster leaves no record behind.

use std::collections::BTreeSet;

use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::admin::{AdminError, GroupMeta, Safety, TopicMeta};

use super::group_edit::GroupEdit;
use crate::{
    context::Context,
    error::CommandError,
    ops::backlog::{
        history::{GroupHistory, follows_history},
        stranded::{Query, clusters_of, search},
    },
};

const OTHER_CONSUMERS: &str =
    "its consumers may be ZMS's or those of release 0.1, which would leave them there";

/// Refuses `edit` if the group may have unread records on a cluster that it leaves or passes, and its
/// consumers would not finish that cluster after a restart.
pub(crate) async fn of_group(
    context: &Context,
    name: &GroupName,
    edit: impl Fn(&mut GroupMeta),
) -> Result<(), CommandError> {
    let admin = &context.admin().await?;
    let GroupEdit { before: Some(before), after } =
        GroupEdit::preview(admin, name, Safety::Checked, edit).await?
    else {
        return Ok(());
    };
    let (mut queries, mut reason) = (Vec::new(), OTHER_CONSUMERS);
    for meta in after.per_topic() {
        let Some(before) = before.for_topic(&meta.topic) else { continue };
        let mut left = clusters_of(&before.cluster, before.gate.as_ref());
        let history = GroupHistory::read(admin, (name, &meta), admin.migration(&meta.topic).await?).await?;
        left.extend(history.iter().flat_map(|history| history.clusters_after(&before.cluster)).cloned());
        for cluster in &left - &clusters_of(&meta.cluster, meta.gate.as_ref()) {
            if follows_history(admin, (name, &meta), &cluster, context.timeout()).await {
                // The cluster of a gray release enters the history when the topic's gray release ends.
                if cluster != before.cluster || history.as_ref().is_some_and(|it| it.includes(&cluster)) {
                    continue;
                }
                reason = "the topic's history lacks this switch, so a consumer that restarts would leave them there";
            }
            let topic_cluster = meta.cluster.clone();
            queries.push(Query { cluster, group: name.clone(), meta: meta.clone(), topic_cluster });
        }
    }
    let remedy = "Start its consumers and let them read those records, or add --accept-loss";
    refuse_unread(context, queries, reason, remedy).await
}

/// Refuses `edit` if it ends the gray release of one of the topics, and a group would not read the records
/// of that release.
pub(crate) async fn of_gray_releases(
    context: &Context,
    names: &[TopicName],
    edit: impl Fn(&mut TopicMeta),
) -> Result<(), CommandError> {
    let (admin, mut queries) = (&context.admin().await?, Vec::new());
    for name in names {
        // The edit itself reports an entry that cannot be read.
        let Ok(mut topic) = admin.topic(name).await else { continue };
        let gray: BTreeSet<ClusterName> = topic.gate.iter().map(|gate| gate.cluster.clone()).collect();
        edit(&mut topic);
        let left = &gray - &clusters_of(&topic.cluster, topic.gate.as_ref());
        if left.is_empty() {
            continue;
        }
        for entry in admin.groups().await? {
            let meta = entry.meta.map_err(AdminError::Unreadable)?.and_then(|meta| meta.for_topic(name));
            let Some((group, meta)) = GroupName::new(&entry.name).ok().zip(meta) else { continue };
            for query in Query::for_clusters(&group, &meta, &topic, &left) {
                if !follows_history(admin, (&group, &meta), &query.cluster, context.timeout()).await {
                    queries.push(query);
                }
            }
        }
    }
    let remedy = "Add --force to end the gray release, and run the commands that it prints";
    refuse_unread(context, queries, OTHER_CONSUMERS, remedy).await
}

async fn refuse_unread(
    context: &Context,
    queries: Vec<Query>,
    reason: &str,
    remedy: &str,
) -> Result<(), CommandError> {
    let report = search(context, queries, context.timeout()).await;
    let unread = report.unread.iter().map(|it| format!("group {} {}", it.query.group, it.summary()));
    let unknown =
        report.unknown.iter().map(|(cluster, it)| format!("on cluster {cluster}, {}", it.summary()));
    let problems: Vec<_> = unread.chain(unknown).collect();
    if problems.is_empty() {
        return Ok(());
    }
    Err(CommandError::Refused(format!("{}; {reason}; nothing was changed. {remedy}", problems.join("; "))))
}
