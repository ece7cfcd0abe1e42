//! Keeps the topics of a group together: topics that share a group are *linked*, and migrate in one command.
//!
//! Each topic still has its own migration. A group whose topics are on different clusters consumes all of them, so an
//! interruption or an abort is safe, and these checks need not be atomic with the start.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use zms_core::{
    metadata::{
        TopicMeta,
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::{Check, Mode, Phase, Record},
};

use super::{DrainCache, Preflight, context::Context};
use crate::{
    migration::{
        error::MigrationError,
        groups::Binding,
        migrator::Migrator,
        options::{MigrationOptions, PreflightScope},
        shared::Shared,
        text::first_few,
    },
    registry::port::RegistryError,
};

const NAME: &str = "linked-topics";

/// The topics that have to migrate together, and the groups that link them.
struct Linked {
    /// Includes the topic itself.
    topics: BTreeSet<TopicName>,
    groups: BTreeSet<GroupName>,
}

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let is_linked = context.state.groups.values().any(|entry| entry.value.has_several_topics());
    if !is_linked || context.options.checks != PreflightScope::All {
        return Vec::new();
    }
    let Context { topic, target, .. } = *context;
    let Linked { topics, groups } = match linked(context.shared, topic, target).await {
        Ok(linked) => linked,
        Err(error) => {
            let detail = format!("the other topics of its groups cannot be read: {error}");
            return vec![Check::block(NAME, detail, "run the command again")];
        }
    };
    let is_left = |other: &&TopicName| *other != topic && !context.batch.topics.contains_key(*other);
    let left: Vec<_> = topics.iter().filter(is_left).map(TopicName::as_str).collect();
    if left.is_empty() {
        let detail = format!("the other topics of its groups migrate with it, or are on {target}");
        return vec![Check::pass(NAME, detail)];
    }
    let detail = format!(
        "{topic} must migrate together with {}, because groups consume several of them: {}",
        left.join(", "),
        first_few(groups.iter().map(GroupName::to_string))
    );
    vec![Check::block(NAME, detail, command(&topics, context.options))]
}

fn command(topics: &BTreeSet<TopicName>, options: &MigrationOptions) -> String {
    let names: Vec<_> = topics.iter().map(TopicName::as_str).collect();
    let mode =
        if options.mode == Mode::Ordered { String::new() } else { format!(" --mode {}", options.mode) };
    let legacy = if options.accepts_legacy { " --legacy" } else { "" };
    let history = if options.copies_history { " --copy-history" } else { "" };
    format!("zmsctl topic migrate {} --to {}{mode}{legacy}{history}", names.join(" "), options.to)
}

/// Checks a topic of `batch` and the topics that are linked to it, each once, so that none starts unless all can. Returns
/// `None` if it has no linked topic in the batch.
pub(in crate::migration) async fn preflight_linked(
    migrator: &Migrator,
    topic: &TopicName,
    options: &MigrationOptions,
    batch: &DrainCache,
) -> Result<Option<Preflight>, MigrationError> {
    let Linked { topics, .. } = linked(&migrator.shared, topic, &options.to).await?;
    let together: Vec<_> = topics.iter().filter_map(|topic| batch.topics.get_key_value(topic)).collect();
    if together.len() < 2 || !batch.contains(topic) {
        return Ok(None);
    }
    let results = try_join_all(together.into_iter().map(|(topic, result)| async move {
        let result = result.get_or_try_init(|| Box::pin(migrator.preflight_in(topic, options, batch))).await;
        result.map(|result| (topic, result))
    }));
    let (own, others): (Vec<_>, Vec<_>) = results.await?.into_iter().partition(|(name, _)| *name == topic);
    let mut own = own.first().map(|(_, result)| Preflight::clone(result)).unwrap_or_default();
    let blocked = others.iter().filter(|(_, result)| !result.can_begin());
    let blocked: Vec<_> = blocked.map(|(name, _)| name.as_str()).collect();
    if own.can_begin() && !blocked.is_empty() {
        let names = blocked.join(", ");
        let detail = format!("{topic} must migrate together with {names}, which cannot start");
        own.checks.retain(|check| check.name != NAME);
        own.push(Check::block(NAME, detail, format!("resolve the blocking checks of {names}")), options);
    }
    Ok(Some(own))
}

/// Follows groups from topic to topic, but not through a topic that needs no migration to `target`.
async fn linked(shared: &Shared, topic: &TopicName, target: &ClusterName) -> Result<Linked, RegistryError> {
    let bindings = shared.groups.read().await?;
    let mut linked = Linked { topics: [topic.clone()].into(), groups: BTreeSet::new() };
    let (mut seen, mut pending) = (BTreeSet::from([topic]), vec![topic]);
    while let Some(current) = pending.pop() {
        for binding in bindings.values() {
            let Binding::To(group, topics, _) = binding else { continue };
            if topics.len() < 2 || !topics.contains(current) {
                continue;
            }
            linked.groups.insert(group.clone());
            for other in topics {
                if seen.insert(other) && needs_migration(shared, other, target).await? {
                    linked.topics.insert(other.clone());
                    pending.push(other);
                }
            }
        }
    }
    Ok(linked)
}

/// Returns `false` if the topic is on `target`, is migrating there, or is not in the registry.
async fn needs_migration(
    shared: &Shared,
    topic: &TopicName,
    target: &ClusterName,
) -> Result<bool, RegistryError> {
    let path = path::migration(topic);
    let record = shared.registry.read(&path).await?.and_then(|node| Record::parse(&path, &node.data).ok()?);
    if let Some(record) = record.filter(Record::is_running) {
        let destination = if record.phase == Phase::Closing { record.kept() } else { record.to.as_ref() };
        return Ok(destination != Some(target));
    }
    let path = path::topic(topic);
    let Some(node) = shared.registry.read(&path).await? else { return Ok(false) };
    Ok(TopicMeta::parse(&path, &node.data)
        .map_or(true, |entry| entry.is_some_and(|entry| entry.cluster != *target)))
}
