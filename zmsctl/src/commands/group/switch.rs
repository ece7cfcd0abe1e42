//! Checks that a manual switch of a group leaves no record behind.

use zms_sdk_client::GroupName;
use zms_sdk_operator::admin::{GroupMeta, Safety};

use crate::{
    context::Context,
    error::CommandError,
    ops::{
        backlog::{
            history::{GroupHistory, follows_history},
            stranded::{Query, search},
        },
        edits::group_edit::GroupEdit,
    },
};

/// Refuses `edit` if the group may have unread records on a cluster that it leaves, and its consumers would
/// not finish that cluster after a restart.
pub(super) async fn refuse_losses(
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
    let (mut queries, mut has_other_consumers) = (Vec::new(), false);
    for meta in after.per_topic() {
        let Some(left) = before.for_topic(&meta.topic).map(|it| it.cluster).filter(|it| *it != meta.cluster)
        else {
            continue;
        };
        let history = GroupHistory::read(admin, (name, &meta), admin.migration(&meta.topic).await?).await?;
        let follows = follows_history(admin, (name, &meta), &left, context.timeout()).await;
        has_other_consumers |= !follows;
        if !follows || history.is_none_or(|history| !history.includes(&left)) {
            let topic_cluster = meta.cluster.clone();
            queries.push(Query { cluster: left, group: name.clone(), meta, topic_cluster });
        }
    }
    let report = search(context, queries, context.timeout()).await;
    let unread = report.unread.iter().map(|unread| format!("group {name} {}", unread.summary()));
    let unknown =
        report.unknown.iter().map(|(cluster, it)| format!("on cluster {cluster}, {}", it.summary()));
    let problems: Vec<_> = unread.chain(unknown).collect();
    if problems.is_empty() {
        return Ok(());
    }
    let reason = if has_other_consumers {
        "its consumers may be ZMS's or those of release 0.1, which would leave them there"
    } else {
        "another tool has switched the topic, so a consumer that restarts would leave them there"
    };
    Err(CommandError::Refused(format!(
        "{}; {reason}; nothing was changed. Start its consumers and let them read those records, or add --accept-loss",
        problems.join("; ")
    )))
}
