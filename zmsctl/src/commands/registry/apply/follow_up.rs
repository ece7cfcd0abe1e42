//! Does for the entries that `apply` has written what `add` and `set` do afterwards.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use zms_sdk_operator::admin::{Admin, EntryName};

use crate::{
    context::Context,
    error::CommandError,
    java_entries,
    ops::{
        backlog::stranded::{TopicChange, clusters_of},
        failure_topics::links::setup::GroupChange,
        registry_file::apply::{
            plan::Plan,
            step::{Change, Edit},
        },
    },
    output::warnings,
};

/// Prints the warnings that `add` and `set` print.
pub(super) async fn warn(plan: &Plan<'_>, context: &Context) {
    let (mut written, mut topics) = (Vec::new(), BTreeMap::new());
    for edit in plan.steps.iter().filter(|step| step.problem.is_none()).filter_map(|step| step.edit.as_ref())
    {
        match edit {
            Edit::Cluster(name, _) => written.push(EntryName::Cluster(name.clone())),
            Edit::Topic(name, Change { before, after }) => {
                written.push(EntryName::Topic(name.clone()));
                if let Some(before) = before {
                    let [old, new] = [before, after].map(|it| clusters_of(&it.cluster, it.gate.as_ref()));
                    topics.insert(name.clone(), TopicChange { meta: after.clone(), left: &old - &new });
                }
            }
            Edit::Group(name, Change { before, after }) => {
                written.push(EntryName::Group(name.clone()));
                if let Some(before) = before {
                    warnings::warn_after_group_change(context, name, before, after).await;
                    let change = GroupChange { name, before: Some(before), after };
                    warnings::advise_restart(&Admin::new(plan.registry.clone()), change).await;
                }
            }
        }
    }
    java_entries::warn(&Admin::new(plan.registry.clone()), written).await;
    warnings::warn_after_topic_change(context, &topics).await;
}

/// Creates the groups that were written on the brokers that need that.
pub(super) async fn create_groups(plan: &Plan<'_>, context: &Context) -> Result<(), CommandError> {
    let admin = context.admin().await?;
    let edits = plan.steps.iter().filter(|step| step.problem.is_none()).filter_map(|step| step.edit.as_ref());
    let create = async |edit: &Edit| {
        if let Edit::Group(name, Change { after, .. }) = edit {
            warnings::create_group_on_brokers(&admin, name, after, context.timeout()).await;
        }
    };
    stream::iter(edits).for_each_concurrent(java_entries::CONCURRENCY, &create).await;
    Ok(())
}
